"""Remembers items whose writes were refused because the view is older than the API server.

Trying those again on the same view would be refused again, and again. The view's next step is what they wait for.
"""

from dataclasses import dataclass

from berth_server.objects.item import Item


@dataclass(frozen=True, slots=True)
class _Refused:
    """A write was refused because its version is old, and the view has no newer one. `times`: how often in a row."""

    version: int
    times: int


class StaleViewTracker:
    """Item UID -> the version that was refused. An entry lasts until the view has passed that version."""

    def __init__(self) -> None:
        self._refused: dict[str, _Refused] = {}

    def __len__(self) -> int:
        return len(self._refused)

    def refused(self, uid: str, version: int) -> int:
        """Note a refusal, and return how often in a row the item was refused."""
        times = self._refused[uid].times + 1 if uid in self._refused else 1
        self._refused[uid] = _Refused(version, times)
        return times

    def caught_up(self, item: Item) -> bool:
        """Whether the item was behind and is not any more."""
        known = self._refused.get(item.uid)
        if known is None or item.version <= known.version:
            return False
        del self._refused[item.uid]
        return True

    def forget(self, uid: str) -> None:
        """The item is no longer behind, or is gone."""
        self._refused.pop(uid, None)

    def clear(self) -> None:
        """The store was restored to an older version: versions seen before mean nothing."""
        self._refused.clear()
