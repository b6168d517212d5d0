"""Tracks the Nodes and Runtime Pods whose resource usage exceeds their capacity, and counts how often that happens.

Berth's own decisions never cause an overcommit. One can still occur if capacity shrinks, another scheduler assigns
work, or a former leader's write lands late. An overcommit may last under a second, so polling would miss it. Only
`ClusterState` changes this data.
"""

from collections.abc import Iterator, Mapping

from berth_server.objects.candidate import Candidate
from berth_server.objects.item import SLOTS


class Overcommits:
    """The UIDs of the overcommitted candidates.

    During a relist, a candidate can look overcommitted because Berth has not yet seen that some of its work has
    finished. A new overcommit is therefore counted only if it still exists when `confirm` is called.
    """

    __slots__ = ("_counted", "_current", "_new")

    def __init__(self) -> None:
        self._current: dict[str, None] = {}
        """The UIDs of the candidates that are overcommitted now, as an ordered set."""
        self._new: set[str] = set()
        """The overcommitted candidates that are not counted yet."""
        self._counted = 0

    def check(self, candidate: Candidate, use: Mapping[str, int]) -> None:
        """Check a candidate whose usage or capacity may have changed."""
        if not is_overcommitted(candidate, use):
            self.forget(candidate.uid)
        elif candidate.uid not in self._current:
            self._current[candidate.uid] = None
            self._new.add(candidate.uid)

    def forget(self, uid: str) -> None:
        """Record that a candidate was removed or is no longer overcommitted."""
        if self._current:  # nearly always empty
            self._current.pop(uid, None)
            self._new.discard(uid)

    def confirm(self) -> None:
        """Count the new overcommits. Call this when the state is consistent with the cluster."""
        if self._new:
            self._counted += len(self._new)
            self._new.clear()

    def take_count(self) -> int:
        """Return and reset the count of overcommits."""
        count = self._counted
        self._counted = 0
        return count

    def __iter__(self) -> Iterator[str]:
        return iter(self._current)

    def __len__(self) -> int:
        return len(self._current)


def is_overcommitted(candidate: Candidate, use: Mapping[str, int]) -> bool:
    """Whether the use of an advertised resource exceeds its capacity. A draining Runtime Pod has 0 slots on purpose."""
    for resource, amount in (candidate.capacity or {}).items():
        if use.get(resource, 0) > amount and (amount or resource != SLOTS):
            return True
    return False
