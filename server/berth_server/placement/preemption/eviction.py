"""The record of one victim unit's eviction, which `Evictor` updates with the result of each write.

Each victim gets two writes: an announcement in its status, which can be withdrawn, and then its removal. A write that
times out has an unknown outcome, so the record also says what may have been applied.
"""

import msgspec

from berth_server.api.ports import ObjectRef
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.objects.writes import EvictionWrites
from berth_server.placement.preemption.departures import BudgetCharge


class EvictionCause(Frozen):
    """The content of the victims' Events."""

    note: str
    related: ObjectRef | None = None
    """The root of the preemptor, if that is a tree of groups."""
    decision_id: str = ""


class Eviction(Mutable, eq=False):
    """The eviction of one victim unit. The sets hold UIDs."""

    remaining: dict[str, Item]
    """The items that have yet to be removed, as they were when they were chosen."""
    writes: EvictionWrites
    """The writes that announce the eviction, remove a victim, and withdraw the announcement."""
    cause: EvictionCause
    charge: BudgetCharge
    """What the eviction costs the PodDisruptionBudgets, whose status shows that only later."""
    is_all_or_nothing: bool
    """Whether the items must all go once one has gone."""
    announced: set[str] = msgspec.field(default_factory=set)
    """The items that need no further announcement."""
    maybe_announced: set[str] = msgspec.field(default_factory=set)
    """The items on which the announcement was written, or may have been. Only these need a withdrawal."""
    maybe_removed: set[str] = msgspec.field(default_factory=set)
    """The items whose removal had an unknown outcome."""
    is_committed: bool = False
    """Whether a removal has been applied, or may have been."""
    is_refused: bool = False
    """Whether the API server has forbidden one of the writes."""
