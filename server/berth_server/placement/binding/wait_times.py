"""Measures how long an item has waited for its assignment.

Kubernetes cuts a creationTimestamp to whole seconds, which would add up to a second to each wait. So a wait begins when
Berth first sees the item, and at the latest at the end of the second in which the item was created.
"""

from berth_server.objects.clock import SECOND, Clock
from berth_server.objects.item import Item
from berth_server.placement.context.updates import Update


class WaitTimes:
    """Subscribe `updated` to the changes of the state."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first_seen: dict[str, int] = {}
        """In wall microseconds, by UID. It has only the items that were seen within the second of their creation."""

    def updated(self, change: Update) -> None:
        """Note a new item, or forget a deleted one."""
        if change.before is None and change.after is not None:
            now = self._clock.wall()
            if now < change.after.arrival + SECOND:
                self._first_seen[change.after.uid] = now
        elif change.before is not None and change.after is None:
            self._first_seen.pop(change.before.uid, None)

    def end_wait(self, item: Item) -> float:
        """Return the seconds for which the item has waited until now."""
        began = self._first_seen.pop(item.uid, item.arrival + SECOND)
        return max(self._clock.wall() - began, 0) / SECOND
