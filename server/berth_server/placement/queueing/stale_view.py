"""Tracks items whose writes conflicted because the view (our cached copy of the cluster) lags behind the API server.

A retry on the same view would conflict again, so these items wait for their next update.
"""

from dataclasses import dataclass

from berth_server.objects.item import Item


@dataclass(frozen=True, slots=True)
class _Refused:
    """The outdated version that a write carried, and the number of consecutive conflicts."""

    version: int
    times: int


class StaleViewTracker:
    """Maps item UIDs to the version that was refused, until the view has a newer one."""

    def __init__(self) -> None:
        self._refused: dict[str, _Refused] = {}

    def __len__(self) -> int:
        return len(self._refused)

    def refused(self, uid: str, version: int) -> int:
        """Record a conflict, and return the item's number of consecutive conflicts."""
        times = self._refused[uid].times + 1 if uid in self._refused else 1
        self._refused[uid] = _Refused(version, times)
        return times

    def caught_up(self, item: Item) -> bool:
        """Forget the item and return True if it is tracked and now has a newer version."""
        known = self._refused.get(item.uid)
        if known is None or item.version <= known.version:
            return False
        del self._refused[item.uid]
        return True

    def forget(self, uid: str) -> None:
        """Stop tracking an item."""
        self._refused.pop(uid, None)

    def clear(self) -> None:
        """Forget all items, because a restore of the store has invalidated their versions."""
        self._refused.clear()
