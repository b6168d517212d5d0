"""Remembers the order in which waiting items and groups of one second arrived.

`creationTimestamp` has whole seconds, and a controller creates dozens of Pods in one. Their UIDs are random, so only
the order of the watch tells which came first. What already exists at the start is taken in the order of the list.
"""

from berth_server.objects.item import is_waiting
from berth_server.placement.context.updates import Update
from berth_server.state.cluster import ClusterState


class Arrivals:
    """Numbers the waiting items and the groups that have the same creation time, from 0."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._arrival_of: dict[str, int] = {}
        """UID -> its `arrival`, which is the creation time."""
        self._ordinals: dict[int, dict[str, int]] = {}
        """Creation time -> UID -> its number within that second. The inner dicts are in the order of arrival."""

    def ordinal(self, uid: str) -> int:
        """Return the number of an item or a group among those of its second, or 0 if it is not known."""
        arrival = self._arrival_of.get(uid)
        return 0 if arrival is None else self._ordinals[arrival][uid]

    def updated(self, change: Update) -> None:
        """Follow a change of the state. Subscribe this to `Ingest`, before whatever builds the entries of the queue."""
        item = change.after or change.before
        if item is not None:
            if is_waiting(change.after):
                self._add(item.uid, item.arrival)
            else:
                self._remove(item.uid)

        if change.group:  # the UID of a group that was added, updated or deleted
            group = self._state.groups.get(change.group)
            if group is not None:
                self._add(change.group, group.arrival)
            else:
                self._remove(change.group)

    def _add(self, uid: str, arrival: int) -> None:
        """Give a UID the next number of its second, unless it has one."""
        if uid in self._arrival_of:
            if self._arrival_of[uid] == arrival:
                return
            self._remove(uid)
        self._arrival_of[uid] = arrival

        same_second = self._ordinals.setdefault(arrival, {})
        if same_second:
            newest_uid = next(reversed(same_second))
            same_second[uid] = same_second[newest_uid] + 1
        else:
            same_second[uid] = 0

    def _remove(self, uid: str) -> None:
        arrival = self._arrival_of.pop(uid, None)
        if arrival is None:
            return
        same_second = self._ordinals[arrival]
        del same_second[uid]
        if not same_second:
            del self._ordinals[arrival]
