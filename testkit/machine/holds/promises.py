"""The invariant ONCE: what Berth has freed or kept for a Pod or gang stays its own.

A preemption, a failed write and a standing reservation each make a promise. Unless a higher priority intervenes, its
owner does not evict again, and runs in the end. The machine's cluster never shrinks.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from berth_server.api.decisions import Result
from berth_server.framework.cycle import Cycle
from berth_server.objects.item import Item
from testkit.builders import Json
from testkit.machine.cluster import uid_of
from testkit.machine.preemption.pods import group_of, node_of, priority_of
from testkit.machine.replica import Replica

STANDING: Final = "a standing reservation"
"""Its owner has not evicted yet, so it still may."""


@dataclass(frozen=True)
class Promise:
    """`pods` has the UIDs of the Pods that are to run."""

    cause: str
    priority: int
    pods: frozenset[str]


class Promises:
    """Watches one replica. It takes the place of `Safety`."""

    def __init__(self, replica: Replica, coverage: Counter[str], preemptions: list[tuple[float, int]]) -> None:
        self._replica = replica
        self._coverage = coverage
        self._open: list[Promise] = []
        self._planned: dict[str, Promise] = {}
        """By the UID of each victim. A preemption may be called off until it has evicted one."""
        self._preemptions = preemptions
        self._record = replica.service.decisions.record
        replica.service.decisions.record = self._recorded

    def make(self, cause: str, pods: Iterable[Json]) -> None:
        """Expect these Pods to run."""
        pods = list(pods)
        if pods:
            self._open.append(Promise(cause, priority_of(pods[0]), frozenset(map(uid_of, pods))))

    def excuse(self, below: int) -> None:
        """Cancel the promises below a priority."""
        self._open = [promise for promise in self._open if promise.priority >= below]
        self._planned = {uid: promise for uid, promise in self._planned.items() if promise.priority >= below}

    def lose(self, pod: Json) -> None:
        """Cancel the promises to a gang that loses a running member, because it then needs more than before."""
        pods = self._replica.cluster.now("Pod").values()
        peers = {uid_of(peer) for peer in pods if group_of(pod) and group_of(peer) == group_of(pod)}
        self._open = [promise for promise in self._open if not promise.pods & peers]
        self._planned = {uid: promise for uid, promise in self._planned.items() if not promise.pods & peers}

    def broken(self) -> Iterator[str]:
        """Describe the promises that are still open."""
        self.check()
        return (f"ONCE: {sorted(promise.pods)} never run after {promise.cause}" for promise in self._open)

    def check(self) -> None:
        """Close the promises that have been kept, or that a standing reservation of a higher priority overrides."""
        for standing in self._replica.service.state.kept_places.standings:
            self.excuse(standing.priority)
        waiting = {uid_of(pod) for pod in self._replica.cluster.now("Pod").values() if not node_of(pod)}
        self._coverage.update(f"promises kept after {kept.cause}" for kept in self._open if not kept.pods & waiting)
        self._open = [promise for promise in self._open if promise.pods & waiting]

    def deleted(self, pod: Json) -> None:
        """Called when the cluster applies a deletion."""
        self._coverage["victims evicted"] += 1
        self.lose(pod)
        promise = self._planned.pop(uid_of(pod), None)
        if promise is not None and promise not in self._open:
            self._open.append(promise)

    def _check_not_steered_away(self, item: Item) -> None:
        """The invariant STEER: a Pod that has found no place would find none without steering either."""
        service = self._replica.service
        if not any(standing.only_steers for standing in service.state.kept_places.all_standings):
            return
        self._coverage["Pods rejected beside a steering reservation"] += 1
        view = service.state.view(item)
        hard = tuple(standing for standing in view.standings if not standing.only_steers)
        if not Cycle(service.reader.profile_of(item), item, view.blocked_by(hard)).filter().all():
            self._replica.loop.fail(AssertionError(f"STEER: {item.name} fits, and is left unplaced"))

    def _recorded(self, subject: Any, result: Result, *more: Any) -> str:
        self.check()
        preemption = result.preemption
        if isinstance(subject, Item) and not result.placements and preemption is None:
            self._check_not_steered_away(subject)
        if preemption is not None or result.placements:
            self.excuse(subject.priority)
        if preemption is not None:
            self._preemptions.append((self._replica.loop.time(), subject.priority))
            members = {nomination.uid for nomination in preemption.nominations}
            for promise in self._open if preemption.victims else ():
                if promise.pods & members and promise.cause != STANDING:
                    self._replica.loop.fail(AssertionError(f"ONCE: {subject.name} evicts after {promise.cause}"))
            self._coverage[f"preemptions by {subject.kind}s"] += 1
            promise = Promise("a preemption", subject.priority, frozenset(members))
            self._planned |= {victim.uid: promise for victim in preemption.victims}
        return self._record(subject, result, *more)
