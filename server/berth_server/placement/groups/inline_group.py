"""Builds the tree of groups that would exist if some manifests were applied. It must not change the real state.

PlanGroup uses this to say whether a gang would fit before it is created. The request itself contains the manifests, and
the state with them laid over it is a *draft*. They can form a new tree, add members to an existing one, or replace a
group or pending member of the same name. A member that is already assigned or reserved is not replaced.

`draft_of` has three steps:

1. Decode each manifest, simulate its admission, and make the requested copies of each member (`DraftObjects`).
2. Derive the groups that members declare without a PodGroup of the Workload API, for example by a label.
3. Merge all that with the rest of the tree from the cluster, and find the root.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from typing import TYPE_CHECKING, Final, TypeVar

from berth_server.api.errors import invalid_field, not_watched
from berth_server.api.requests import HypotheticalItem, InlineGroup, InlineObject, check_created
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.model.assembly import IncompleteReason, IncompleteTree, InvalidTree, root_of
from berth_server.groups.model.draft_execution import drafted_group
from berth_server.groups.model.objects import GroupResource, group_of
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.seats import seat_of
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.admission import SMALLEST_OBJECT, Admitted
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS, ForeignGroup, declaration_of_group
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.objects.item import Item, Stage
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JOB_NAME_LABEL
from berth_server.objects.workload import revision_name
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.groups import Groups

if TYPE_CHECKING:
    from berth_server.objects.declarations import Declaration


MAX_TRIES: Final = 100_000
"""The limit on (group, topology domain) pairs, because an evaluation keeps a record of each pair."""
_MAX_CAVEATS: Final = 16
"""The limit on a draft's caveats.

A response repeats the caveats for every member, and each manifest can add one by naming a missing class of its own.
"""
_WHOLE_POOL: Final[Region] = ()

SYNTHETIC_UID_PREFIX: Final = "inline:"
KindAndName = tuple[str, str]
T = TypeVar("T", Group, Item)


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


class DraftObjects:
    """The groups and members that the manifests of one request define, collected one manifest at a time.

    Each manifest is decoded and passes a simulated admission. The manifest of a member can ask for copies, as the Pod
    template of a Job does. The objects do not exist in the cluster, so they get synthetic UIDs.

    `given` is one entry of the request: `given.what` has its manifest, and `given.field` is its path, which errors
    name. If the manifest belongs to a Job that exists already, `job_pods` are the Pods of that Job. The manifest then
    stands for that Job's real group or Pods, and takes over their generated names.

    A manifest is one of three things:

    - A PodGroup or CompositePodGroup of the Workload API, which becomes a group.
    - A member, which becomes one item or its copies. A copy for a StatefulSet uses its claims again if they all exist.
    - The PodGroup of another project, such as Volcano. It is only noted. After the last manifest, `derive_groups`
      builds its group, and those of the gangs that only their members declare.
    """

    def __init__(self, reader: Reader, pause: ShortSteps) -> None:
        self._reader = reader
        self._pause = pause
        self._now = reader.clock.wall()
        self._size = _DraftSize()
        self._foreign_groups: dict[str, Declaration] = {}
        """The PodGroups of other projects, such as Volcano, by name."""
        self._group_name_of_job: dict[str, str] = {}
        """For each Job that exists, the generated name of its real PodGroup."""

        # The results, which `add` and `derive_groups` fill.
        self.groups: dict[KindAndName, Group] = {}
        self.members: dict[KindAndName, Item] = {}
        self.field_by_group: dict[KindAndName, str] = {}
        """For each group, the path in the request of the first manifest that defines or names it."""
        self.group_admissions: list[Admitted] = []
        """The results of the simulated admission of the groups."""

    async def add(self, given: InlineObject, job_pods: Sequence[Item]) -> None:
        """Add one manifest. Raises PlacementError if it is invalid."""
        if given.what.kind in FOREIGN_KINDS:
            self._add_foreign_group(given)
        elif given.what.kind in (POD_GROUP, COMPOSITE_POD_GROUP):
            self._add_group(given, job_pods)
        else:
            await self._add_members(given, job_pods)

    def _add_foreign_group(self, given: InlineObject) -> None:
        """Note what the PodGroup of another project declares. `derive_groups` builds the group from that."""
        self._reader.check_kind("Pod", given.field)
        resource = self._reader.decode(given.what, given.field)
        assert isinstance(resource, ForeignGroup)
        declaration = declaration_of_group(resource)
        self._foreign_groups[declaration.name] = declaration
        self.field_by_group.setdefault((POD_GROUP, declaration.name), given.field)

    def _add_group(self, given: InlineObject, job_pods: Sequence[Item]) -> None:
        group, admissions = _decode_group(self._reader, given)
        self.group_admissions += admissions
        self._size.add_admitted(admissions, given.field)

        name = group.name
        if job_pods:
            # The Job exists, so the manifest stands for its real PodGroup.
            name = job_pods[0].group or ""
            self._group_name_of_job[given.job] = name
        self._put(self.groups, group, name, given.field)
        self.field_by_group.setdefault((group.kind, name), given.field)

    async def _add_members(self, given: InlineObject, job_pods: Sequence[Item]) -> None:
        decoded = _decode_member(self._reader, given)
        self._size.add_copies(decoded, given.copies or 1, given.field)

        template = _join_existing_job(self._with_real_podgroup(decoded, given.job), job_pods)
        self.field_by_group.setdefault((POD_GROUP, template.group or ""), given.field)

        names = [template.name] if given.copies is None else _name_copies(template, given.copies, job_pods)
        for index, name in enumerate(names):
            await self._pause()
            self._put(self.members, self._build_copy(template, given, index), name, given.field)

    def _with_real_podgroup(self, member: Item, job: str) -> Item:
        """If `_add_group` has renamed the PodGroup of the member's Job, return the member with that name too."""
        return replace(member, group=self._group_name_of_job.get(job, member.group))

    def _build_copy(self, template: Item, given: InlineObject, index: int) -> Item:
        """Return copy number `index`. That is the template itself, unless the copy has claims that exist already."""
        replica = _find_replica_with_retained_claims(self._reader, given, index)
        if replica is None:
            return template
        self._size.add_admitted([replica.admitted], given.field)
        return replace(replica, group=template.group)

    async def derive_groups(self, namespace: str) -> None:
        """Add the groups that members name but no manifest defines, such as a gang that a label declares."""
        named = [name for kind, name in self.field_by_group if kind == POD_GROUP]
        undefined = [name for name in named if (POD_GROUP, name) not in self.groups]
        for name in undefined:
            await self._pause()
            if group := self._derive_group(namespace, name):
                self._put(self.groups, group, name, self.field_by_group[POD_GROUP, name])

    def _derive_group(self, namespace: str, name: str) -> Group | None:
        """Return the group that the new and the stored members declare together, as the cluster would have it."""
        state = self._reader.state
        existing = state.groups.named(POD_GROUP, namespace, name)
        if existing is not None and not existing.is_declared_gang:
            return None  # the members join that PodGroup of the Workload API, so there is nothing to derive

        new_members = [item for item in self.members.values() if item.group == name]
        stored_members = [state.items[uid] for uid in state.groups.linked(existing)] if existing else []
        return drafted_group(state, namespace, name, new_members, stored_members, self._foreign_groups.get(name))

    def _put(self, table: dict[KindAndName, T], new: T, name: str, field: str) -> None:
        """Add a group or member under `name`, with a synthetic UID. Raises PlacementError if the name is taken."""
        if (new.kind, name) in table:
            raise invalid_field(f"{field}.metadata.name", f"{new.kind} {name} is given twice: rename one of them")
        uid = f"{SYNTHETIC_UID_PREFIX}{new.kind}/{new.namespace}/{name}"
        table[new.kind, name] = replace(new, name=name, uid=uid, arrival=self._now)


def _decode_group(reader: Reader, given: InlineObject) -> tuple[Group, list[Admitted]]:
    """Return the group of a manifest of the Workload API, and the result of its admission by each kind of item."""
    kind = given.what.kind
    if kind not in reader.kinds.followed:
        raise not_watched(given.field, kind, f"this server does not watch {kind}s: see `groups` in its configuration")
    reader.decode(given.what, given.field)  # admission relies on the shape that decoding checks

    manifest = given.what.manifest
    admissions = []
    for item_kind in reader.kinds:
        admitted = reader.admit(item_kind, replace(given.what, manifest=manifest), given.field)
        admissions.append(admitted)
        manifest = admitted.manifest  # admission may have changed it, for example by filling in the priority

    resource = reader.decode(replace(given.what, manifest=manifest), given.field)
    assert isinstance(resource, GroupResource)
    return group_of(resource), admissions


def _decode_member(reader: Reader, given: InlineObject) -> Item:
    """Return the item of a member's manifest. Raises PlacementError if it names no group, or is already assigned."""
    reader.check_kind(given.what.kind, given.field)
    item = reader.hypothetical(given.what, given.field, is_copy=given.copies is not None)
    if not item.group and item.declaration is not None:
        # The Pod names another scheduler. The answer shows what Berth would do with its gang.
        item = replace(item, group=item.declaration.name)
    if not item.group:
        link = "spec.schedulingGroup.podGroupName of a Pod, or the annotation berth.dev/pod-group-name of a Run"
        raise invalid_field(given.field, f"{item.title} names no PodGroup: set {link}")

    # Admission turns a manifest's `nodeName` into `pinned_to`, a mere wish for that Node. But a real Pod with a
    # `nodeName` would pass no scheduler, so refuse it too.
    pinned_to = item.admitted.pinned_to if item.admitted else ""
    candidate_name = item.assigned_name or pinned_to
    if candidate_name:
        raise invalid_field(given.field, f"{item.title} is assigned to {candidate_name}: remove the assignment")
    return item


def _join_existing_job(template: Item, job_pods: Sequence[Item]) -> Item:
    """Give the Pod template of an existing Job the group and owners of that Job's Pods, so it joins their execution.

    A template that names another gang than those Pods do is returned unchanged.
    """
    if not job_pods:
        return template
    pod = job_pods[0]
    # A gang that a label declares keeps that name in the template, but the real Pod's group may be named after one
    # execution of the gang. With the Workload API, both have the name of the real PodGroup by now.
    declared_name = pod.declaration.name if pod.declaration else pod.group
    if template.group != declared_name:
        return template
    return replace(template, group=pod.group, owners=pod.owners, owner_uid=pod.owner_uid)


def _name_copies(template: Item, copies: int, job_pods: Sequence[Item]) -> list[str]:
    """Return a name for each copy: first the names of the Job's Pods in the same group, then numbered names."""
    existing_names = {pod.name for pod in job_pods if pod.group == template.group}
    names = sorted(existing_names)[:copies]
    number = 0
    while len(names) < copies:
        name = f"{template.name}-{number}"
        if name not in existing_names:
            names.append(name)
        number += 1
    return names


def _find_replica_with_retained_claims(reader: Reader, given: InlineObject, index: int) -> Item | None:
    """Return replica number `index` of a StatefulSet, if all its claims exist and its Pod does not run.

    That replica would use those claims again. Otherwise return None: the replica is then a plain copy, with new claims.
    """
    # `numbered` is set only if the copies differ, as the Pods of a StatefulSet do.
    if given.what.numbered is None or not given.what.has_claims:
        return None

    state = reader.state
    (pod, *claims) = given.what.numbered(index)
    if not all(_claim_exists(reader, claim, pod.kind, given.field) for claim in claims):
        return None

    replica = reader.hypothetical(pod, given.field)
    stored_uid = state.item_uids.get((replica.kind, replica.namespace, replica.name), "")
    stored = state.items.get(stored_uid)
    is_running = stored is not None and stored.uses_capacity
    return None if is_running else replica


def _claim_exists(reader: Reader, claim: HypotheticalItem, item_kind: str, field: str) -> bool:
    """Whether the cluster has the claim of a manifest. The state files a claim under the kind of item that uses it."""
    name = reader.decode(claim, field).metadata.name
    return (item_kind, claim.kind, claim.namespace, name) in reader.state.related


class _DraftSize:
    """The estimated memory of a draft. It is limited, because copies and defaults make it far larger than the request.

    The methods raise PlacementError, which names `field`, if the total is too large.
    """

    def __init__(self) -> None:
        self._bytes = 0

    def add_admitted(self, admissions: Sequence[Admitted | None], field: str) -> None:
        """Count objects with the size that they have after admission."""
        self._bytes += sum(admitted.size for admitted in admissions if admitted is not None)
        check_created(self._bytes, field)

    def add_copies(self, member: Item, copies: int, field: str) -> None:
        """Count the copies of a member. They share one manifest, which counts once.

        But a placed copy has an index entry for each affinity term, host port and claim, and all entries are removed in
        a single step of the event loop. So each entry counts as an object.
        """
        self._bytes += copies * len(member.effects) * SMALLEST_OBJECT
        self.add_admitted([member.admitted], field)


def merge_groups(
    stored_groups: Groups, namespace: str, new_groups: Mapping[KindAndName, Group], named: Iterable[KindAndName]
) -> Groups:
    """Collect the groups that the request has `named`, with all their ancestors and descendants."""
    merged = Groups()
    stored_priority = 0
    to_visit = list(named)
    while to_visit:
        kind, name = to_visit.pop()
        stored = stored_groups.named(kind, namespace, name)
        group = new_groups.get((kind, name), stored)
        if group is None or merged.named(kind, namespace, name) is not None:
            continue

        if stored is not None:
            group = replace(group, uid=stored.uid, arrival=stored.arrival)
            stored_priority = stored.priority
        merged.put(group)
        to_visit.append((COMPOSITE_POD_GROUP, group.parent))
        to_visit += [(child.kind, child.name) for child in stored_groups.children(group)]

    _fill_in_priority(merged, new_groups, stored_priority)
    return merged


def _fill_in_priority(merged: Groups, new_groups: Mapping[KindAndName, Group], stored_priority: int) -> None:
    """Give the priority of the stored tree to the new groups whose manifests omit it, so that all priorities match.

    On real groups, admission fills in `spec.priority`.
    """
    from_request = [group for group in merged if (group.kind, group.name) in new_groups]
    for group in from_request:
        is_derived = group.is_declared_gang  # so it has no manifest that could omit the priority
        if not group.priority and not is_derived:
            merged.put(replace(group, priority=stored_priority))


def merge_members(state: ClusterState, groups: Groups, new_members: Mapping[KindAndName, Item]) -> dict[str, Item]:
    """Return the members of `groups` by UID: those from the manifests, merged with those in the real `state`.

    For example, a request has one more Pod for a gang that exists. The answer must count the gang's other Pods too.
    Where an object of the request has the name of a stored one, it replaces that one, but keeps its UID and age. A
    member that is already assigned or reserved is not replaced.
    """
    members = _add_stored_members(state, groups, new_members)

    # Members can share the claims of their PodGroup. The real state may lack that group, so each member carries it.
    if any(group.claims for group in groups):
        members = [_attach_group(groups, item) for item in members]

    # To decide whether a nominated Pod outranks a member, the state uses the priority of the member's group, or the
    # member's own priority if that group is not in the cluster. So copy the group's priority to each member.
    if state.kept_places:
        members = [replace(item, priority=groups.priority_of(item)) for item in members]
    return {item.uid: item for item in members}


def _add_stored_members(state: ClusterState, groups: Groups, new_members: Mapping[KindAndName, Item]) -> list[Item]:
    members = dict(new_members)
    for group in groups:
        for uid in state.groups.members(group):
            stored = state.items[uid]
            if revision_name(stored) in group.past_executions:
                continue  # it belongs to another execution of the gang

            key = (stored.kind, stored.name)
            if key in new_members and seat_of(state, stored) is None:
                members[key] = _replace_pending_member(stored, new_members[key])
            else:
                members[key] = stored
    return list(members.values())


def _replace_pending_member(stored: Item, new: Item) -> Item:
    # The quotas count the stored member already, so the new one is charged nothing.
    admitted = None if new.admitted is None else replace(new.admitted, charges=())
    return replace(new, uid=stored.uid, arrival=stored.arrival, admitted=admitted)


def _attach_group(groups: Groups, item: Item) -> Item:
    return replace(item, draft_group=groups.named(POD_GROUP, item.namespace, item.group or ""))


def find_common_root(
    state: ClusterState, namespace: str, fields: Mapping[KindAndName, str]
) -> Group | IncompleteTree | InvalidTree:
    """Return the root above the groups of a request. Raises PlacementError if they belong to different trees.

    `fields` has, for each of those groups, the path in the request that the error names.
    """
    roots: list[Group] = []
    for (kind, name), field in fields.items():
        group = state.groups.named(kind, namespace, name)
        if group is None:
            message = f"{kind} {namespace}/{name} is neither in the request nor in the cluster"
            return IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, message)

        root = root_of(state, group)
        if not isinstance(root, Group):
            return root
        if roots and root is not roots[0]:
            raise invalid_field(field, f"belongs to {root.title}, but others to {roots[0].title}: send one tree")
        roots.append(root)
    return roots[0]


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


def shown_uid(uid: str) -> str:
    """Return the UID for a response, or "" if it is synthetic."""
    return "" if uid.startswith(SYNTHETIC_UID_PREFIX) else uid
