"""Limits the capacity that one caller may reserve without binding it, so that the caller cannot starve others.

A hold is a reservation that is not being bound yet. The quota applies to the caller's identity, across all its owner
tokens. A driver's attempts have no quota: the queue chose them, and their holds end with their lease. Neither has an
unauthenticated listener (a Unix socket or a port), because all its callers share one identity.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.config.reservations import ReservationsConfig
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.state.reservations import Reservations, State
from berth_server.state.view import View

TRUSTED: Final = frozenset({"driver", "unix", "local"})
_SOON: Final = 0.1


class Quota(Frozen):
    """Counts a caller's holds, and what it waits for in the queue, so that nothing is evicted beyond the limits."""

    _reader: Reader
    _reservations: Reservations
    _limits: ReservationsConfig

    def check(self, items: Sequence[Item], owner: str, *, replaced: str) -> None:
        """Raise PlacementError TOO_MANY_HELD if reserving `items` would exceed the caller's quota.

        `replaced` is the UID of the item or root whose wait or hold they take over. A caller's first hold in a pool is
        exempt from the limit on capacity.
        """
        identity = identity_of(owner)
        if identity in TRUSTED:
            return
        holds, first_end = self._holds_of(identity)
        holds.pop(replaced, None)
        if excess := self._excess(list(holds.values()), items):
            raise PlacementError(
                Reason.TOO_MANY_HELD,
                f"{identity} {excess}: bind or release some reservations, or wait until one expires.",
                metadata={"subject": identity},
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
        for uid, waiter in self._reader.waiters.present.items():
            if identity_of(waiter.owner) == identity:
                holds.setdefault(uid, list(waiter.items))
        return holds, min(ends, default=None)

    def _excess(self, holds: Sequence[Sequence[Item]], items: Sequence[Item]) -> str:
        """Describe the limit that `items` would exceed, or return ""."""
        most = self._limits.max_per_caller
        percent = self._limits.max_percent_of_pool
        if len(holds) >= most:
            return f"holds {len(holds)} reservations, and {most} is the limit (reservations.maxPerCaller)"
        if percent == 100:
            return ""  # so that a caller can wait for more than the pool has until an autoscaler adds it
        held = [item for hold in holds for item in hold]
        pools = {item.pool for item in held}
        before = _requested(held)
        for (pool, resource), asked in _requested(item for item in items if item.pool in pools).items():
            capacity = _capacity(self._reader.state.view(next(item for item in items if item.pool == pool)), resource)
            together = asked + before[pool, resource]
            if asked and together * 100 > capacity * percent:
                limit = f"{percent} % is the limit (reservations.maxPercentOfPool)"
                return f"would hold {together} of {capacity} {resource} of this pool, and {limit}"
        return ""


def identity_of(owner: str) -> str:
    """Return the identity of an owner, without the token that the caller chose."""
    return owner.partition("/")[0]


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
