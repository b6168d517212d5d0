"""Keeps the place of a driver's Run while its target, a Run that it requires, is reserved but not bound yet.

For example, a controller holds a slot for a cache, and a worker requires that cache. The worker must not be bound yet,
so its reservation ends. Without a kept place, a later Run would take the only slot beside the cache.

The worker backs off, and each retry renews its kept place. It is tried at once when the target's reservation ends.

A controller may need a second slot before it binds the cache, and the two must not wait for each other. So the worker
gives up its place when that controller asks for it, and at each retry while the controller waits in line.
"""

from collections.abc import Sequence

from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.placement.binding.retries import KEEP_SECONDS
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.validity import unsent_targets
from berth_server.state.kept_places import KeepCause, KeptPlace
from berth_server.state.reservation_records import End, Reservation


class AwaitedTargets:
    """Call `reservation_ended` for every reservation."""

    def __init__(self, context: ContextParts) -> None:
        self._context = context
        self._waiters: dict[str, dict[str, list[RelatedKey]]] = {}
        """The kept places, by the ID of their target's reservation, and then by the UID of their entry."""

    def keep_places(self, hold: Sequence[Reservation], entry_uid: str) -> None:
        """Keep the places of reservations that have just ended, because their targets are not bound yet."""
        places = [KeptPlace(each.candidate.name, KeepCause.TARGET).related(each.item) for each in hold]
        targets = unsent_targets(self._context.reader, self._context.reservations, hold)
        must_yield = self._is_a_holder_in_line(targets)
        for place in places:
            if must_yield:
                self._context.state.remove_related(place.key)
            else:
                self._context.ingest.put_own(place, KEEP_SECONDS)
        self._context.ingest.flush_events()

        for target in targets:
            self._waiters.setdefault(target.id, {})[entry_uid] = [place.key for place in places]

    def _is_a_holder_in_line(self, targets: Sequence[Reservation]) -> bool:
        """Whether a caller that holds one of these reservations waits for more of the same pool."""
        holders = {(target.owner, target.item.pool) for target in targets}
        turns = self._context.reader.waiters.with_open_call.values()
        return any((turn.owner, item.pool) in holders for turn in turns for item in turn.items)

    def yield_to(self, owner: str, item: Item, candidate_name: str = "") -> bool:
        """Free the places that await this owner's reservations, in the item's pool or on one of its candidates.

        Return whether there are any. Their Runs are tried again at once, and keep what the owner has left.
        """
        context = self._context
        targets = filter(None, map(context.reservations.get, self._waiters))
        own = [each for each in targets if each.owner == owner and each.item.pool == item.pool]
        in_the_way = [each for each in own if candidate_name in ("", each.candidate.name)]
        if not in_the_way or context.reservations.of_item(item.uid):  # a renewal needs no further slot
            return False
        for target in in_the_way:
            for entry_uid, places in self._waiters[target.id].items():
                self._wake(entry_uid)
                self._free_places(places)
        return True

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """End the backoff of those that await this reservation.

        Unless it is bound, free their places too. They keep those again at once if they have another target.
        """
        for entry_uid, places in self._waiters.pop(reservation.id, {}).items():
            self._wake(entry_uid)
            if end is not End.HANDED_OVER:
                self._free_places(places)

    def _wake(self, entry_uid: str) -> None:
        self._context.queue.activate(entry_uid, self._context.reader.clock.monotonic(), reset=True)

    def _free_places(self, places: Sequence[RelatedKey]) -> None:
        for place in places:
            self._context.state.remove_related(place)
        self._context.ingest.flush_events()
