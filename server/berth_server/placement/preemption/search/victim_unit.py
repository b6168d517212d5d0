"""A victim unit: the items that preemption can evict only together.

Most units are one Pod. A gang whose disruption mode is `all` is one unit, even if its Pods run on many Nodes.
"""

from typing import Final

from msgspec import Struct

from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey

ITEM_LEVEL: Final = 0
POD_GROUP_LEVEL: Final = 1
COMPOSITE_LEVEL: Final = 2


class Unit(Struct, frozen=True, eq=False):
    """Items that are evicted together. It compares by identity."""

    items: tuple[Item, ...]
    candidates: tuple[str, ...]
    """The UID of each item's candidate."""
    priority: int
    budgets: tuple[tuple[RelatedKey, ...], ...]
    """For each item that a budget covers, the keys of its budgets."""
    group: Group | None
    """The group of mode `all` that makes the items a unit."""
    level: int
    """What is evicted: ITEM_LEVEL, POD_GROUP_LEVEL or COMPOSITE_LEVEL."""
    started: float
    """When its first item started. The creation time stands in for an unknown start."""
    exempt: int
    """How many items a budget selects but does not charge for, because they have not started or are not ready."""


def importance(unit: Unit) -> tuple[int, int, int, float, str]:
    """Return a sort key that puts the unit most worth keeping first, as kube-scheduler does."""
    return -unit.priority, -unit.level, -len(unit.items), unit.started, unit.items[0].uid
