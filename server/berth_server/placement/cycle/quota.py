"""Limits the capacity that one caller may reserve without binding it, so that the caller cannot starve others.

Here a *hold* is the reservation of an item or a tree whose bind has not begun. There are two limits: on the number of
holds, and on their share of each resource of a pool. For example, with a share of 50 % and 8 GPUs, a caller that holds
4 GPUs must bind or release some before it gets more. This has nothing to do with a ResourceQuota.

The quota applies to the caller's identity, across all its owner tokens. A driver's attempts have no quota: the queue
chose them, and their holds end with their lease. Neither has an unauthenticated listener (a Unix socket or a port),
because all its callers share one identity.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError, Reason
from berth_server.config.reservations import ReservationsConfig
from berth_server.framework.contracts import PluginError
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.waiters import Waiter
from berth_server.state.reservations import Reservations, State
from berth_server.state.view import View

TRUSTED: Final = frozenset({"driver", "unix", "local"})
"""The identities without a quota."""
_SOON: Final = 0.1
"""The shortest retry delay that a refusal suggests, in seconds."""


class Quota(Frozen):
    """Counts a caller's holds, and what it waits for in the queue.

    A wait is checked when it begins, and again before anything is evicted, kept or reserved for it.
    """

    _reader: Reader
    _reservations: Reservations
    _limits: ReservationsConfig

    def check(self, items: Sequence[Item], owner: str, *, replaced: str) -> None:
        """Raise PlacementError TOO_MANY_HELD if reserving `items` would exceed the caller's quota.

        `replaced` is the UID of the item or root whose wait or hold they take over. A caller's first hold in a pool is
        exempt from the limit on capacity.
        """
        waiter = self._reader.waiters.get(replaced)
        is_in_line = waiter is not None and waiter.owner == owner
        if error := self._refusal(items, owner, replaced, is_in_line=is_in_line):
            raise error

    def admit(self, waiter: Waiter, key: str, *, continues_turn: bool = False) -> None:
        """Raise PlacementError TOO_MANY_HELD if a caller may not wait for the items of `waiter`. Set its `is_counted`.

        Items that need new candidates take no share of the present ones. Refusing them would keep their Pods from
        asking an autoscaler for Nodes, for example when a pool of GPUs is scaled to zero. With `continues_turn`, the
        call repeats a wait that was admitted earlier, so the share is not checked again.
        """
        if identity_of(waiter.owner) in TRUSTED:
            return
        waiter.is_counted = not _needs_new_candidates(self._reader, waiter.items)
        counted = waiter.items if waiter.is_counted and not continues_turn else ()
        if error := self._refusal(counted, waiter.owner, key, is_in_line=False):
            raise error

    def refusal_in_line(self, key: str, items: Sequence[Item]) -> PlacementError | None:
        """Return TOO_MANY_HELD if a caller waits for this key, and may not be given places for `items` now."""
        waiter = self._reader.waiters.get(key)
        if waiter is None or not waiter.owner:  # a new leader does not know the owner until the caller is back
            return None
        return self._refusal(items, waiter.owner, key, is_in_line=True)

    def _refusal(self, items: Sequence[Item], owner: str, replaced: str, *, is_in_line: bool) -> PlacementError | None:
        """Return the error if the owner may not add `items` to its holds and waits, leaving out that of `replaced`.

        With `is_in_line`, the items are about to be served in the queue. See `_waits_of` for the difference.
        """
        identity = identity_of(owner)
        if identity in TRUSTED:
            return None
        reserved, first_end = self._holds_of(identity)
        holds = self._waits_of(identity, only_served=is_in_line) | reserved  # a wait counts like a hold
        holds.pop(replaced, None)
        excess = self._excess(list(holds.values()), items)
        if not excess:
            return None
        return PlacementError(
            Reason.TOO_MANY_HELD,
            f"{identity} {excess}: bind or release some reservations, or wait until one expires.",
            metadata={"subject": identity},
            # The time until the first hold expires, or None if the caller has only waits.
            retry_after=first_end and max(first_end - self._reader.clock.monotonic(), _SOON),
        )

    def _holds_of(self, identity: str) -> tuple[dict[str, list[Item]], float | None]:
        """Return the items of each hold by the UID of its item or root, and when the first hold expires."""
        holds: dict[str, list[Item]] = {}
        ends = []
        for held in self._reservations:
            # The owner in a Pod's status can be forged, so an inherited reservation counts only after a renewal.
            is_counted = held.state is State.HELD and not held.attempt_id and not held.is_inherited
            if is_counted and identity_of(held.owner) == identity:
                holds.setdefault(held.group or held.item.uid, []).append(held.item)
                ends.append(held.held_until)
        return holds, min(ends, default=None)

    def _waits_of(self, identity: str, *, only_served: bool) -> dict[str, list[Item]]:
        """Return the items that count for each of a caller's waits, by the UID of its key.

        With `only_served`, a wait counts only once places are freed or kept for it. Otherwise two waits that exceed
        the limit together would block each other for ever.
        """
        waiters = self._reader.waiters
        has_kept_place = self._reader.state.holds.is_nominee
        # A caller whose wait has run out may turn to something else at once, so its turn does not hinder a new call.
        # The turns in `present` have an open call, and those in `expected` are between two calls.
        turns = (waiters.present | waiters.expected) if only_served else waiters.present
        waits = {}
        for uid, waiter in turns.items():
            if identity_of(waiter.owner) != identity:
                continue
            if waiter.is_counted and not only_served:
                waits[uid] = list(waiter.items)
                continue
            served = [item for item in waiter.items if has_kept_place(item.uid)]
            # Even with no items to count, a wait adds to the number of holds.
            if served or not only_served:
                waits[uid] = served
        return waits

    def _excess(self, holds: Sequence[Sequence[Item]], items: Sequence[Item]) -> str:
        """Describe the limit that `items` would exceed beside the `holds`, or return ""."""
        most = self._limits.max_per_caller
        percent = self._limits.max_percent_of_pool
        if len(holds) >= most:
            return f"holds {len(holds)} reservations, and {most} is the limit (reservations.maxPerCaller)"
        if percent == 100:
            return ""  # so that a caller can wait for more than the pool has until an autoscaler adds it
        held = [item for hold in holds for item in hold]
        pools = {item.pool for item in held}
        before = _requested(held)
        # Only pools in which the caller holds something count. A first hold may have any size, so that one large item
        # can be placed.
        for (pool, resource), asked in _requested(item for item in items if item.pool in pools).items():
            example = next(item for item in items if item.pool == pool)  # a view of a pool is taken for an item
            capacity = _capacity(self._reader.state.view(example), resource)
            together = asked + before[pool, resource]
            if asked and together * 100 > capacity * percent:
                limit = f"{percent} % is the limit (reservations.maxPercentOfPool)"
                return f"would hold {together} of {capacity} {resource} of this pool, and {limit}"
        return ""


def identity_of(owner: str) -> str:
    """Return the identity of an owner, without the token that the caller chose."""
    identity, _, _token = owner.partition("/")
    return identity


def _needs_new_candidates(reader: Reader, items: Sequence[Item]) -> bool:
    """Whether the items could not be placed even if all present candidates were empty."""
    # One item for each pool and set of requests.
    examples = {(item.pool, item.requests): item for item in items}.values()
    views = {item.pool: reader.state.view(item) for item in examples}
    if any(asked > _capacity(views[pool], resource) for (pool, resource), asked in _requested(items).items()):
        return True
    return any(_fits_no_candidate(reader, item) for item in examples)


def _fits_no_candidate(reader: Reader, item: Item) -> bool:
    """Whether each candidate is too small for the item, or rejects it for a reason that no eviction lifts."""
    cycle = reader.new_cycle(item)
    columns = cycle.view.columns
    try:
        # The filters give each candidate a code: 0 if it is feasible, and `resolvable` if an eviction can help.
        is_possible = np.isin(cycle.filter(), [0, *cycle.profile.resolvable])
    except PluginError:
        return False  # its attempt reports that
    for resource, amount in item.requests:
        if (index := columns.resources.get(resource)) is not None:
            is_possible &= columns.capacity[index] >= amount
    return not is_possible.any()


def _capacity(view: View, resource: str) -> int:
    columns = view.columns
    index = columns.resources.get(resource)
    # Sum as Python integers, because the total can exceed 64 bits. A negative capacity means "not advertised".
    return 0 if index is None else sum(max(amount, 0) for amount in columns.capacity[index].tolist())


def _requested(items: Iterable[Item]) -> Counter[tuple[PoolKey, str]]:
    total = Counter[tuple[PoolKey, str]]()
    for item in items:
        total.update({(item.pool, resource): amount for resource, amount in item.requests})
    return total
