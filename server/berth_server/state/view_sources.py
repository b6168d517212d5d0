"""What a view reads besides its pool: the live parts of the state, and the changes of a trial."""

from collections.abc import Hashable, Mapping

from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.assumed import Assumed
from berth_server.state.groups import Groups
from berth_server.state.hold_table import HoldTable
from berth_server.state.indexes import Indexes
from berth_server.state.occupancy import Named, Occupancy, Place
from berth_server.state.pool import Int64s
from berth_server.state.referring import ReferenceIndex
from berth_server.state.selecting import SelectorIndex
from berth_server.state.targets import Target, Targets


class SharedState(Frozen):
    """The live parts of the state, other than the pool, that all views share."""

    occupancy: Occupancy
    candidates: Mapping[str, Candidate]
    candidate_uids: Mapping[Named, str]
    related: Mapping[RelatedKey, Related]
    holds: HoldTable
    selectors: SelectorIndex
    references: ReferenceIndex
    assumed: Assumed[str]
    indexes: Indexes
    groups: Groups
    removed: Mapping[str, Item | Group]


Departed = frozenset[str] | None
"""If not None, a what-if assumes that controllers have released what ended items have left: they have detached every
unused volume, and freed the claims that name only the items with these UIDs."""


class Overlay(Frozen):
    """What a trial changes in a view."""

    used: Int64s
    """The resource usage of each row, with the trial's placements and removals."""
    targets: Targets | None
    """The trial's targets with the item's kind and namespace."""
    besides: Mapping[str, Target]
    """The item's own placement in the trial, by candidate UID."""
    everywhere: Mapping[Place, Targets]
    """All of the trial's targets."""
    removed: Mapping[Place, Targets]
    """The targets of the state that the trial has removed."""
    is_removed: bool
    """Whether the item itself is among them."""
    assumed: Assumed[Hashable]
    """The assumptions of the trial's placements."""
    evicted: Mapping[str, Item]
    """See `View.removed`."""
    departed: Departed
