"""Remembers the order in which waiting items and groups of one second arrived.

`creationTimestamp` has whole seconds, and a controller creates dozens of Pods in one. Their UIDs are random, so only
the order of the watch tells which came first. What already exists at the start is taken in the order of the list.
"""

from berth_server.objects.item import is_waiting
from berth_server.placement.context.ingest import Update
from berth_server.state.cluster import ClusterState


class Arrivals:
    """Numbers the waiting items and the groups that have the same creation time, from 0."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._arrival_of: dict[str, int] = {}
        """UID -> creation time."""
        self._ordinals: dict[int, dict[str, int]] = {}
        """Creation time -> UID -> its number within that second. The inner dicts are in the order of arrival."""

    def ordinal(self, uid: str) -> int:
        """Return the number of an item or a group among those of its second, or 0 if it is not known."""
        arrival = self._arrival_of.get(uid)
        return 0 if arrival is None else self._ordinals[arrival][uid]

    def updated(self, change: Update) -> None:
        """Follow a change of the state. Subscribe this to `Ingest`, before whatever builds the keys of the queue."""
        if item := change.after or change.before:
            self._follow(item.uid, item.arrival if is_waiting(change.after) else None)
        if change.group:  # the UID of a group that was added, updated or deleted
            group = self._state.groups.get(change.group)
            self._follow(change.group, None if group is None else group.arrival)

    def _follow(self, uid: str, arrival: int | None) -> None:
        """Give a UID the next number of its second, unless it has one. If `arrival` is None, forget the UID."""
        known = self._arrival_of.get(uid)
        if known == arrival:
            return
        if known is not None:
            del self._arrival_of[uid]
            del self._ordinals[known][uid]
            if not self._ordinals[known]:
                del self._ordinals[known]
        if arrival is not None:
            self._arrival_of[uid] = arrival
            same_second = self._ordinals.setdefault(arrival, {})
            last_ordinal = next(reversed(same_second.values()), -1)
            same_second[uid] = last_ordinal + 1
