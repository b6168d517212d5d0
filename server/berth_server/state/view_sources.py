"""What a `View` reads besides its pool: the live parts of the state, and the changes of a `Trial`.

`ClusterState` and `Trial` both create views, so `state.view` cannot import them. They pass these values instead. A
`Scope` is the kind and namespace of items.
"""

from collections.abc import Hashable, Mapping

from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.assumed import Assumed
from berth_server.state.groups import Groups
from berth_server.state.indexes import Indexes, ReferenceIndex
from berth_server.state.kept_place_table import KeptPlaceTable
from berth_server.state.occupancy import Named, Occupancy, Scope
from berth_server.state.pool import Int64s
from berth_server.state.selecting import SelectorIndex
from berth_server.state.targets import Target, Targets


class SharedState(Frozen):
    """The live parts of the state that all views share. Each field is the attribute of `ClusterState` of that name."""

    occupancy: Occupancy
    items: Mapping[str, Item]
    candidates: Mapping[str, Candidate]
    candidate_uids: Mapping[Named, str]
    related: Mapping[RelatedKey, Related]
    kept_places: KeptPlaceTable
    selectors: SelectorIndex
    references: ReferenceIndex
    assumed: Assumed[str]
    indexes: Indexes
    groups: Groups
    removed: Mapping[str, Item | Group]


Departed = frozenset[str] | None
"""The UIDs of ended items whose volumes and devices a what-if treats as released, or None to assume no release.

Controllers clean up some time after a Pod has gone. With a set, even an empty one, the what-if assumes that they have
detached every unused volume, and freed the claims that name only these items.
"""


class Overlay(Frozen):
    """What a trial changes in a view."""

    used: Int64s
    """The resource usage of each row, with the trial's placements and removals."""
    added_in_namespace: Targets | None
    """The targets that the trial has placed with the kind and namespace of the view's item, if any."""
    own_targets: Mapping[str, Target]
    """The target of the item's own placement in the trial, by candidate UID. The view leaves it out."""
    added: Mapping[Scope, Targets]
    """The targets that the trial has placed, in all namespaces."""
    removed: Mapping[Scope, Targets]
    """The targets of the state that the trial has removed."""
    is_removed: bool
    """Whether the trial has removed the view's item itself."""
    assumed: Assumed[Hashable]
    """The volumes and devices that the trial's placements have chosen."""
    evicted: Mapping[str, Item]
    """The assigned or reserved items that the trial has removed, by UID."""
    departed: Departed
    """The ended items whose volumes and devices the trial treats as released."""
