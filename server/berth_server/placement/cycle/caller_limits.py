"""Limits the capacity that one caller may reserve without binding it, so that the caller cannot starve others.

The hold of an item or a tree counts only until its bind begins. There are two limits: on the number of holds, and on
their fraction of each resource of a pool. For example, with a limit of 50 % and 8 GPUs, a caller that holds 4 GPUs must
bind or release some before it gets more. This has nothing to do with a ResourceQuota.

The limits apply to the caller's identity, across all its owner tokens. A driver's attempts have no limits: the queue
chose them, and their holds end with their lease. The callers on an unauthenticated listener (a Unix socket or a port)
have no limits either, because they all share one identity.

A wait in line (WaitForReservation) counts like a hold. The limits are checked at two moments: see `_Moment`.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from itertools import chain
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError, Reason
from berth_server.config.file import ReservationsConfig
from berth_server.framework.extension_points import FEASIBLE, PluginError
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.waiters import Waiter
from berth_server.state.reservation_records import Reservation, State
from berth_server.state.reservations import Reservations
from berth_server.state.view import View

TRUSTED: Final = frozenset({"driver", "unix", "local"})
"""The identities without a quota."""


class _Moment(Enum):
    """When the quota is checked. That decides which of the caller's other waits count."""

    NEW_CALL = auto()
    """A call arrives, to reserve or to wait. All waits with an open call count."""
    SERVING_WAIT = auto()
    """Something is about to be evicted, kept or reserved for a wait. Only the waits with kept places count."""


class CallerLimits(Frozen):
    """Counts a caller's holds, and what it waits for in the queue. Changes nothing."""

    _reader: Reader
    _reservations: Reservations
    _limits: ReservationsConfig

    def check(self, items: Sequence[Item], owner: str, *, replaced: str) -> None:
        """Raise PlacementError TOO_MANY_HELD if reserving `items` would exceed the caller's quota.

        `replaced` is the UID of the item or root whose wait or hold they take over. A caller's first hold in a pool is
        exempt from the limit on its share.
        """
        waiter = self._reader.waiters.get(replaced)
        serves_own_wait = waiter is not None and waiter.owner == owner
        moment = _Moment.SERVING_WAIT if serves_own_wait else _Moment.NEW_CALL
        if error := self._refusal(items, owner, moment, except_entry_uid=replaced):
            raise error

    def counts_against_share(self, waiter: Waiter) -> bool:
        """Whether the items that a caller waits for count against its share, judging each item alone.

        Items that need new candidates take no share of the existing ones. Refusing them would keep their Pods from
        asking an autoscaler for Nodes, for example when a pool of GPUs is scaled to zero.
        """
        if identity_of(waiter.owner) in TRUSTED:
            return False
        return not _needs_new_candidates(self._reader, waiter.items)

    def check_wait(self, waiter: Waiter, entry_uid: str, *, continues_turn: bool = False) -> None:
        """Raise PlacementError TOO_MANY_HELD if a caller may not wait for the items of `waiter`.

        With `continues_turn`, the call repeats a wait that was admitted earlier, so the share is not checked again.
        """
        needs_share_check = waiter.is_counted and not continues_turn
        items = waiter.items if needs_share_check else ()
        if error := self._refusal(items, waiter.owner, _Moment.NEW_CALL, except_entry_uid=entry_uid):
            raise error

    def refusal_in_line(self, entry_uid: str, items: Sequence[Item]) -> PlacementError | None:
        """Return TOO_MANY_HELD if a caller waits for this entry, and may not be given places for `items` now."""
        waiter = self._reader.waiters.get(entry_uid)
        if waiter is None or not waiter.owner:  # a new leader does not know the owner until the caller is back
            return None
        return self._refusal(items, waiter.owner, _Moment.SERVING_WAIT, except_entry_uid=entry_uid)

    def _refusal(
        self, items: Sequence[Item], owner: str, moment: _Moment, *, except_entry_uid: str
    ) -> PlacementError | None:
        """Return the error if the owner may not add `items` to its holds and waits, apart from `except_entry_uid`."""
        identity = identity_of(owner)
        if identity in TRUSTED:
            return None

        reservations = self._counted_reservations(identity)
        waits = self._open_waits(identity) if moment is _Moment.NEW_CALL else self._waits_with_kept_places(identity)
        holds = waits | _items_by_hold(reservations)  # a wait counts like a hold
        holds.pop(except_entry_uid, None)

        excess = self._excess_of_count(len(holds)) or self._excess_of_share(holds.values(), items)
        if excess is None:
            return None
        # The error has the short default delay of its reason. The holds' TTL says nothing, because they are renewed.
        fix = "try again once a hold or a wait has ended, or ask Berth's administrator to raise that setting"
        return PlacementError(Reason.TOO_MANY_HELD, f"{identity} {excess}: {fix}.", metadata={"subject": identity})

    def _counted_reservations(self, identity: str) -> list[Reservation]:
        counted = []
        for held in self._reservations:
            if held.state is not State.HELD or held.attempt_id:
                continue
            if held.is_inherited:
                continue  # the owner in a Pod's status can be forged, so this reservation counts only after a renewal
            if identity_of(held.owner) == identity:
                counted.append(held)
        return counted

    def _open_waits(self, identity: str) -> dict[str, list[Item]]:
        """Return the items that count for each wait of a caller that has a call open, by the UID of the entry.

        A turn between two calls is left out. The caller's wait may have run out, and it may turn to something else.
        """
        with_open_call = self._reader.waiters.with_open_call
        waits = {}
        for uid, waiter in with_open_call.items():
            if identity_of(waiter.owner) == identity:
                waits[uid] = self._items_in_share(waiter)  # even without items, a wait adds to the number of holds
        return waits

    def _items_in_share(self, waiter: Waiter) -> list[Item]:
        """Return the items of an open wait that count against the caller's share."""
        if waiter.is_counted:
            return list(waiter.items)
        # The wait needs new candidates, so it takes of the existing ones only what is kept for it.
        return self._items_with_kept_place(waiter)

    def _waits_with_kept_places(self, identity: str) -> dict[str, list[Item]]:
        """Return the items for which places are freed or kept, for each wait of a caller that has such items.

        The other waits are left out. Otherwise two waits that exceed the limit together would block each other for
        ever.
        """
        with_open_call = self._reader.waiters.with_open_call
        between_two_calls = self._reader.waiters.between_calls
        all_turns = with_open_call | between_two_calls
        waits = {}
        for uid, waiter in all_turns.items():
            if identity_of(waiter.owner) != identity:
                continue
            kept_items = self._items_with_kept_place(waiter)
            if kept_items:
                waits[uid] = kept_items
        return waits

    def _items_with_kept_place(self, waiter: Waiter) -> list[Item]:
        """Return the items of a wait for which the queue keeps a candidate, for example after a preemption."""
        kept_places = self._reader.state.kept_places
        return [item for item in waiter.items if kept_places.is_nominee(item.uid)]

    def _excess_of_count(self, hold_count: int) -> str | None:
        """Describe the excess if a caller with this many holds may not get another."""
        limit = self._limits.max_per_caller
        if hold_count < limit:
            return None
        return f"holds {hold_count} reservations, and {limit} is the limit (reservations.maxPerCaller)"

    def _excess_of_share(self, holds: Iterable[Sequence[Item]], new_items: Sequence[Item]) -> str | None:
        """Describe the excess if `new_items` and the `holds` together would take too much of a pool's resource."""
        percent = self._limits.max_percent_of_pool
        if percent == 100:
            return None  # so that a caller can wait for more than the pool has until an autoscaler adds it

        held_items = list(chain.from_iterable(holds))
        held_amounts = _total_requests(held_items)
        # Only pools in which the caller holds something count. A first hold may have any size, so that one large item
        # can be placed.
        used_pools = {item.pool for item in held_items}
        limited_items = [item for item in new_items if item.pool in used_pools]

        for (pool, resource), new_amount in _total_requests(limited_items).items():
            any_item_of_pool = next(item for item in limited_items if item.pool == pool)
            capacity = _total_capacity(self._reader.state.view(any_item_of_pool), resource)
            total = new_amount + held_amounts[pool, resource]
            if new_amount and total * 100 > capacity * percent:
                limit = f"{percent} % is the limit (reservations.maxPercentOfPool)"
                return f"would hold {total} of {capacity} {resource} of this pool, and {limit}"
        return None


def identity_of(owner: str) -> str:
    """Return the identity of an owner, without the token that the caller chose."""
    identity, _, _token = owner.partition("/")
    return identity


def _items_by_hold(reservations: Iterable[Reservation]) -> dict[str, list[Item]]:
    """Return the items of each hold, by the UID of the single item or of the tree's root."""
    holds: dict[str, list[Item]] = {}
    for held in reservations:
        holds.setdefault(held.group or held.item.uid, []).append(held.item)
    return holds


def _needs_new_candidates(reader: Reader, items: Sequence[Item]) -> bool:
    """Whether the items could not be placed even if all existing candidates were empty."""
    # One item stands for all that have the same pool and requests.
    examples = {(item.pool, item.requests): item for item in items}.values()
    view_by_pool = {item.pool: reader.state.view(item) for item in examples}
    for (pool, resource), amount in _total_requests(items).items():
        if amount > _total_capacity(view_by_pool[pool], resource):
            return True
    return any(_fits_no_candidate(reader, item) for item in examples)


def _fits_no_candidate(reader: Reader, item: Item) -> bool:
    """Whether each candidate is too small for the item, or rejects it for a reason that no eviction lifts."""
    cycle = reader.new_cycle(item)
    columns = cycle.view.columns
    try:
        codes = cycle.filter()
    except PluginError:
        return False  # its attempt reports that

    codes_that_evictions_lift = cycle.profile.resolvable
    is_possible = np.isin(codes, [FEASIBLE, *codes_that_evictions_lift])
    for resource, amount in item.requests:
        index = columns.resources.get(resource)
        if index is not None:
            is_possible &= columns.capacity[index] >= amount
    return not is_possible.any()


def _total_capacity(view: View, resource: str) -> int:
    """Return how much of a resource all candidates of the view's pool have together."""
    # Sum as Python integers, because the total can exceed 64 bits. A negative capacity means "not advertised".
    capacities = view.pool.open_capacity(resource).tolist()
    return sum(max(amount, 0) for amount in capacities)


def _total_requests(items: Iterable[Item]) -> Counter[tuple[PoolKey, str]]:
    """Return the sum of the items' requests, by pool and resource."""
    total = Counter[tuple[PoolKey, str]]()
    for item in items:
        total.update({(item.pool, resource): amount for resource, amount in item.requests})
    return total
