"""What a hold is. Everything that Berth keeps for an item that does not run yet is a hold.

A hold has an owner, a priority and a lifetime. It covers all that the owner needs on one candidate, also while only a
part of that is free: capacity, host ports, devices, volumes, attach slots, and anti-affinity in the topology domain.

    hold                   counts against                 lasts until
    reservation            every item                     the bind is seen, fails or expires
    nomination             equal and lower priorities     the owner is placed, or cannot fit there any more
    retry                  equal and lower priorities     the owner is placed, or its time for retries ends
    standing reservation   the same, except backfill      the owner is placed, or makes no progress

A reservation counts as the placed item itself. The other holds wait for their place, and filters read all of them as
`View.holds`. Scores ignore those, and so does required affinity, because the owner may never come.
"""

from dataclasses import dataclass, replace
from typing import Final

from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey

Hold = tuple[int, Item]
"""The row of a candidate, and the waiting item for which it is held."""
RETRY_HOLD: Final = "RetryHold"
"""The `kind` of the related object."""
_ABOVE_ALL: Final = 2**31
"""Priorities are 32-bit integers."""


@dataclass(frozen=True, slots=True)
class RetryHold:
    """Keeps the place of an item whose bind has failed. As a related object, it is part of dumps and simulations."""

    candidate: str
    """The candidate's name."""

    def related(self, item: Item) -> Related:
        """Return the object that the state stores."""
        return Related(item.pool, RETRY_HOLD, item.namespace, item.uid, item.uid, 0, self)


def above_holds(item: Item) -> Item:
    """Return the item as another scheduler sees it: no waiting hold counts against it."""
    return replace(item, priority=_ABOVE_ALL, group=None, nominated="")


def retry_key(item: Item) -> RelatedKey:
    """Return the key of an item's RetryHold in the state."""
    return item.kind, RETRY_HOLD, item.namespace, item.uid
