"""Limits the capacity that one caller may reserve without binding it, so that the caller cannot starve others.

A hold is a reservation that is not being bound yet. The quota applies to the caller's identity, across all its owner
tokens. A driver's attempts have no quota: the queue chose them, and their holds end with their lease. Neither has an
unauthenticated listener (a Unix socket or a port), because all its callers share one identity.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.state.reservations import Reservations, State
from berth_server.state.view import View

MOST_HELD: Final = 64
"""The maximum number of holds per caller. The hold of a group tree counts as one."""
SHARE: Final = 4
"""A caller may hold at most 1/SHARE of a pool's capacity of each requested resource."""
TRUSTED: Final = frozenset({"driver", "unix", "local"})
_SOON: Final = 0.1


def check_quota(reader: Reader, reservations: Reservations, items: Sequence[Item], owner: str) -> None:
    """Raise PlacementError TOO_MANY_HELD if reserving `items` would exceed the caller's quota.

    A caller's first hold in a pool is exempt from the limit on capacity.
    """
    identity = identity_of(owner)
    if identity in TRUSTED:
        return
    held = [
        reservation
        for reservation in reservations
        if reservation.state is State.HELD and reservation.is_callers and identity_of(reservation.owner) == identity
    ]
    if not held:
        return
    soonest = max(min(reservation.held_until for reservation in held) - reader.clock.monotonic(), _SOON)
    count = len({reservation.group or reservation.id for reservation in held})
    if count >= MOST_HELD:
        raise _too_many(f"{identity} holds {count} reservations, and {MOST_HELD} is the limit", identity, soonest)
    pools, before = (
        {reservation.item.pool for reservation in held},
        _requested(reservation.item for reservation in held),
    )
    for (pool, resource), asked in _requested(item for item in items if item.pool in pools).items():
        capacity = _capacity(reader.state.view(next(item for item in items if item.pool == pool)), resource)
        together = asked + before[pool, resource]
        if asked and together * SHARE > capacity:
            raise _too_many(
                f"{identity} would hold {together} of {capacity} {resource} of this pool, and a quarter is the limit",
                identity,
                soonest,
            )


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


def _too_many(what: str, identity: str, soonest: float) -> PlacementError:
    return PlacementError(
        Reason.TOO_MANY_HELD,
        f"{what}: bind or release some reservations, or wait until one expires.",
        metadata={"subject": identity},
        retry_after=soonest,
    )
