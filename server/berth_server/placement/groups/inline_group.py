"""Builds the tree of groups that would exist if some manifests were applied. It must not change the real state.

PlanGroup uses this to say whether a gang would fit before it is created. The request itself contains the manifests, and
the state with them laid over it is a *draft*. They can form a new tree, add members to an existing one, or replace a
group or pending member of the same name. A member that is already assigned or reserved is not replaced.

`draft_of` has three steps:

1. Decode each manifest, simulate its admission, and make the requested copies of each member (`inline_objects`).
2. Derive the groups that members declare without a PodGroup of the Workload API, for example by a label.
3. Merge all that with the rest of the tree from the cluster, and find the root (`inline_merge`).
"""

from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from typing import Final

from berth_server.api.errors import invalid_field
from berth_server.api.requests import InlineGroup
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.admission import Admitted
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JOB_NAME_LABEL
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.inline_merge import find_common_root, merge_groups, merge_members
from berth_server.placement.groups.inline_objects import SYNTHETIC_UID_PREFIX, DraftObjects
from berth_server.state.cluster import ClusterState

MAX_TRIES: Final = 100_000
"""The limit on (group, topology domain) pairs, because an evaluation keeps a record of each pair."""
_MAX_CAVEATS: Final = 16
"""The limit on a draft's caveats.

A response repeats the caveats for every member, and each manifest can add one by naming a missing class of its own.
"""
_WHOLE_POOL: Final[Region] = ()


class Draft(Frozen):
    """The result of overlaying manifests on the cluster."""

    state: ClusterState
    """A read-only state with only this tree's groups and items. Everything else is shared with the real state."""
    root: Group | IncompleteTree | InvalidTree
    group_admissions: Sequence[Admitted] = ()
    """The results of the simulated admission of the groups that come from the manifests."""
    new_members: Sequence[Item] = ()
    """The members that come from the manifests."""

    def caveats(self) -> list[str]:
        """Return what could not be predicted about the admission of the manifests."""
        admissions = list(self.group_admissions)
        admissions += [item.admitted for item in self.new_members if item.admitted is not None]
        caveats = dict.fromkeys(caveat for admitted in admissions for caveat in admitted.caveats)
        if len(caveats) <= _MAX_CAVEATS:
            return list(caveats)

        shown = list(caveats)[: _MAX_CAVEATS - 1]
        hidden_count = len(caveats) - len(shown)
        return [*shown, f"{hidden_count} more constraints of its members"]


def shown_uid(uid: str) -> str:
    """Return the UID for a response, or "" if it is synthetic."""
    return "" if uid.startswith(SYNTHETIC_UID_PREFIX) else uid


async def draft_of(reader: Reader, inline: InlineGroup) -> Draft:
    """Overlay the manifests on the current cluster state. Raises PlacementError INVALID_FIELD."""
    pause = ShortSteps(reader.clock)
    drafted = DraftObjects(reader, pause)
    pods_by_job = await _find_pods_of_jobs(reader.state, inline, pause)
    for given in inline.objects:
        await pause()
        await drafted.add(given, pods_by_job.get(given.job, []))
    await drafted.derive_groups(inline.namespace)

    state = copy(reader.state)
    state.groups = merge_groups(reader.state.groups, inline.namespace, drafted.groups, drafted.field_by_group.keys())
    state.items = merge_members(reader.state, state.groups, drafted.members)
    for item in state.items.values():
        state.groups.update_membership(None, item)

    # Only an item from a manifest has the result of a simulated admission.
    new_members = [item for item in state.items.values() if item.admitted is not None]
    root = find_common_root(state, inline.namespace, drafted.field_by_group)
    return Draft(state, root, drafted.group_admissions, new_members)


async def _find_pods_of_jobs(state: ClusterState, inline: InlineGroup, steps: ShortSteps) -> dict[str, list[Item]]:
    """Return each Job's Pods that belong to a group and are neither terminal nor terminating, by Job name.

    A Job's Pods and PodGroup have generated names, so they cannot be matched to a manifest by name.
    """
    pods_by_job: dict[str, list[Item]] = {given.job: [] for given in inline.objects if given.job}
    if not pods_by_job:
        return pods_by_job

    async for item in steps.each(list(state.items.values())):
        if not item.group or item.namespace != inline.namespace:
            continue
        job_name = item.labels.get(JOB_NAME_LABEL, "")
        if job_name in pods_by_job and item.stage is not Stage.TERMINAL and not item.terminating:
            pods_by_job[job_name].append(item)
    return pods_by_job


async def check_size(context: PlacementContext, root: Tree, field: str) -> None:
    """Raise PlacementError INVALID_FIELD if an inline tree has more than MAX_TRIES (group, domain) pairs.

    `field` is the path of the tree in the request, for the error.
    """
    # Each entry is a group, with the regions that its parent is tried in.
    to_visit: list[tuple[Tree, list[Region]]] = [(root, [_WHOLE_POOL])]
    tries = 0
    while to_visit:
        tree, parent_regions = to_visit.pop()
        own_regions = await _list_regions(context, tree, parent_regions)
        tries += max(len(own_regions), len(parent_regions))
        if tries > MAX_TRIES:
            fault = f"its groups would be tried in more than {MAX_TRIES} topology domains in total: send fewer groups"
            raise invalid_field(field, fault)
        if not isinstance(tree, Leaf):
            to_visit += [(child, own_regions) for child in tree.children]


async def _list_regions(context: PlacementContext, tree: Tree, parent_regions: Sequence[Region]) -> list[Region]:
    """Return the regions in which a group would be tried. A region has one domain for each topology key so far."""
    regions: list[Region] = []
    for parent_region in parent_regions:
        await context.pause()
        with suppress(PinnedError):  # the evaluation reports it
            regions += context.regions_for(tree, parent_region)
    return regions
