"""Keeps the place of a driver's Run while its target, a Run that it requires, is reserved but not bound yet.

For example, a controller holds a slot for a cache, and a worker requires that cache. The worker must not be bound yet,
so its reservation ends. Without a kept place, a later Run would take the only slot beside the cache.

The worker backs off, and each retry renews its kept place. It is tried at once when the target's reservation ends.

A controller may wait in line for a second slot before it binds the cache. A retry then frees the worker's place, or the
two could wait for each other.
"""

from collections.abc import Sequence

from berth_server.objects.frozen import Frozen
from berth_server.objects.related import RelatedKey
from berth_server.placement.binding.retries import KEEP_SECONDS
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.validity import unsent_of_others
from berth_server.state.kept_places import KeptPlace
from berth_server.state.reservation_records import End, Reservation


class _Waiter(Frozen):
    """A Run or a gang that awaits its target."""

    places: list[RelatedKey]
    target_ids: list[str]
    """The IDs of the reservations that may be its target."""


class AwaitedTargets:
    """Call `reservation_ended` for every reservation."""

    def __init__(self, context: ContextParts) -> None:
        self._context = context
        self._waiters: dict[str, dict[str, _Waiter]] = {}
        """By the ID of the target's reservation, and then by the UID of the waiter's entry."""

    def keep_places(self, hold: Sequence[Reservation], entry_uid: str) -> None:
        """Keep the places of reservations that have just ended, because their targets are not bound yet."""
        places = [KeptPlace(reservation.candidate.name).related(reservation.item) for reservation in hold]
        targets = unsent_of_others(self._context.reservations, hold)
        must_yield = self._is_a_holder_in_line(targets)
        for place in places:
            if must_yield:
                self._context.state.remove_related(place.key)
            else:
                self._context.ingest.put_own(place, KEEP_SECONDS)
        self._context.ingest.flush_events()

        target_ids = [target.id for target in targets]
        waiter = _Waiter([place.key for place in places], target_ids)
        for target_id in target_ids:
            self._waiters.setdefault(target_id, {})[entry_uid] = waiter

    def _is_a_holder_in_line(self, targets: Sequence[Reservation]) -> bool:
        """Whether a caller that holds one of these reservations waits for more of the same pool."""
        holders = {(target.owner, target.item.pool) for target in targets}
        turns = self._context.reader.waiters.with_open_call.values()
        return any((turn.owner, item.pool) in holders for turn in turns for item in turn.items)

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """End the backoff of those that await this reservation. If no target will come, free their places too."""
        context = self._context
        for entry_uid, waiter in self._waiters.pop(reservation.id, {}).items():
            context.queue.activate(entry_uid, context.reader.clock.monotonic(), reset=True)
            if end is not End.HANDED_OVER and not any(map(context.reservations.get, waiter.target_ids)):
                for place in waiter.places:
                    context.state.remove_related(place)
                context.ingest.flush_events()
