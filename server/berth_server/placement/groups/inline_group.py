"""Builds the tree of groups that would exist if some manifests were applied. It must not change the real state.

PlanGroup uses this to say whether a gang would fit before it is created. The manifests are *inline* in the request, and
the state with them laid over it is a *draft*. They can form a new tree, add members to an existing one, or replace a
group or pending member of the same name. A member that is already assigned or reserved is not replaced.

`draft_of` has three steps:

1. Decode each manifest, simulate its admission, and make the requested copies of each member.
2. Derive the groups that members declare without a PodGroup of the Workload API, for example by a label.
3. Merge all that with the rest of the tree from the cluster, and find the root.

An argument `field` is the place of a manifest in the request. Errors name it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from itertools import chain, count, islice
from typing import TYPE_CHECKING, Final, TypeVar

from berth_server.api.errors import invalid_field, not_watched
from berth_server.api.requests import InlineGroup, InlineObject, check_created
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.model.assembly import IncompleteReason, IncompleteTree, InvalidTree, root_of, seat_of
from berth_server.groups.model.draft_run import drafted_group
from berth_server.groups.model.objects import GroupResource, group_of
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.admission import SMALLEST_OBJECT, Admitted
from berth_server.objects.declarations import FOREIGN_KINDS, Declaration, ForeignGroup, declaration_of_group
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
    from berth_server.groups.model.outcome import Region

MAX_TRIES: Final = 100_000
"""The limit on (group, topology domain) pairs, because an evaluation keeps a record of each pair."""
_MAX_CAVEATS: Final = 16
"""The limit on a draft's caveats.

A response repeats the caveats for every member, and each manifest can add one by naming a missing class of its own.
"""
_MADE_UP: Final = "inline:"
"""The prefix of the synthetic UIDs that identify inline objects during an evaluation."""
_Name = tuple[str, str]
"""(kind, name)."""
T = TypeVar("T", Group, Item)


class Draft(Frozen):
    """The result of overlaying manifests on the cluster."""

    state: ClusterState
    """A read-only state with only this tree's groups and items. Everything else is shared with the real state."""
    root: Group | IncompleteTree | InvalidTree
    new_groups: Sequence[Admitted] = ()
    """The results of the simulated admission of the groups that come from the manifests."""
    new_members: Sequence[Item] = ()
    """The members that come from the manifests."""

    def caveats(self) -> list[str]:
        """Return what could not be predicted about the admission of the manifests."""
        admissions = (*self.new_groups, *(item.admitted for item in self.new_members if item.admitted is not None))
        caveats = dict.fromkeys(caveat for admitted in admissions for caveat in admitted.caveats)
        if len(caveats) <= _MAX_CAVEATS:
            return list(caveats)
        shown = list(caveats)[: _MAX_CAVEATS - 1]
        return [*shown, f"{len(caveats) - len(shown)} more constraints of its members"]


def shown_uid(uid: str) -> str:
    """Return the UID for a response, or "" if it is synthetic."""
    return "" if uid.startswith(_MADE_UP) else uid


class _DraftObjects:
    """The groups and members that the manifests of one request define, collected one manifest at a time."""

    def __init__(self, reader: Reader, pause: ShortSteps) -> None:
        self._reader = reader
        self._pause = pause
        self._now = reader.clock.wall()
        self._created_bytes = 0
        self._foreign: dict[str, Declaration] = {}  # the PodGroups of other projects, by name
        self._generated: dict[str, str] = {}  # for each existing Job, the real name of its PodGroup
        self.groups: dict[_Name, Group] = {}
        self.members: dict[_Name, Item] = {}
        self.fields: dict[_Name, str] = {}  # for each group, the first manifest that defines or names it
        self.new_groups: list[Admitted] = []

    async def add(self, given: InlineObject, pods: Sequence[Item]) -> None:
        """Add one manifest. If the manifest belongs to a Job that exists, `pods` are the Pods of that Job."""
        if given.what.kind in FOREIGN_KINDS:
            declaration = _foreign_group(self._reader, given)
            self._foreign[declaration.name] = declaration
            self.fields.setdefault((POD_GROUP, declaration.name), given.field)
        elif given.what.kind in (POD_GROUP, COMPOSITE_POD_GROUP):
            self._add_group(given, pods)
        else:
            await self._add_members(given, pods)

    def _add_group(self, given: InlineObject, pods: Sequence[Item]) -> None:
        group, admissions = _group(self._reader, given)
        self.new_groups += admissions
        self._created_bytes = _counted(self._created_bytes, admissions, given.field)
        if pods:
            # The Job exists, so use the generated name of its real PodGroup.
            self._generated[given.job] = pods[0].group or ""
            group = replace(group, name=self._generated[given.job])
        _add(self.groups, group, group.name, self._now, given.field)
        self.fields.setdefault((group.kind, group.name), given.field)

    async def _add_members(self, given: InlineObject, pods: Sequence[Item]) -> None:
        item = _member(self._reader, given)
        # Copies share their manifest, so it counts once. But the terms, ports and claims of each copy are indexed, and
        # undone in one step, so those count for each copy.
        self._created_bytes += (given.copies or 1) * len(item.terms) * SMALLEST_OBJECT
        self._created_bytes = _counted(self._created_bytes, [item.admitted], given.field)
        item = replace(item, group=self._generated.get(given.job, item.group))
        item = _in_its_job(item, pods)
        self.fields.setdefault((POD_GROUP, item.group or ""), given.field)
        names = [item.name] if given.copies is None else names_of_copies(item, given.copies, pods)
        for index, name in enumerate(names):
            await self._pause()
            member = item
            if retained := _with_retained_claims(self._reader, given, index):
                self._created_bytes = _counted(self._created_bytes, [retained.admitted], given.field)
                member = replace(retained, group=item.group)
            _add(self.members, member, name, self._now, given.field)

    async def derive_groups(self, namespace: str) -> None:
        """Add the groups that members name but no manifest defines, such as a gang that a label declares."""
        undefined = [name for kind, name in self.fields if kind == POD_GROUP and (kind, name) not in self.groups]
        for name in undefined:
            await self._pause()
            if derived := _derived(self._reader.state, namespace, name, self.members, self._foreign.get(name)):
                _add(self.groups, derived, name, self._now, self.fields[POD_GROUP, name])


async def draft_of(reader: Reader, inline: InlineGroup) -> Draft:
    """Overlay the manifests on the current cluster state. Raises PlacementError INVALID_FIELD."""
    pause = ShortSteps(reader.clock)
    drafted = _DraftObjects(reader, pause)
    jobs = await pods_of_jobs(reader.state, inline, pause)
    for given in inline.objects:
        await pause()
        await drafted.add(given, jobs.get(given.job, []))
    await drafted.derive_groups(inline.namespace)
    state = copy(reader.state)
    state.groups = _groups(reader.state.groups, inline.namespace, drafted.groups, list(drafted.fields))
    state.items = _items(reader.state, state.groups, drafted.members)
    for item in state.items.values():
        state.groups.follow(None, item)  # registers the item as a new member of its group
    # Only an item from a manifest has the result of a simulated admission.
    new_members = [item for item in state.items.values() if item.admitted is not None]
    return Draft(state, _root(state, inline.namespace, drafted.fields), drafted.new_groups, new_members)


async def check_size(context: PlacementContext, root: Tree, field: str) -> None:
    """Raise PlacementError INVALID_FIELD if an inline tree has more than MAX_TRIES (group, domain) pairs."""
    # Each entry is a group, with the regions (sets of domains) that its parent is tried in. `()` is the whole pool.
    to_visit: list[tuple[Tree, list[Region]]] = [(root, [()])]
    tries = 0
    while to_visit:
        tree, regions = to_visit.pop()
        subregions: list[Region] = []
        for region in regions:
            await context.pause()
            with suppress(PinnedError):  # the evaluation reports it
                subregions += context.placements(tree, region)
        tries += max(len(subregions), len(regions))
        if tries > MAX_TRIES:
            fault = f"its groups would be tried in more than {MAX_TRIES} topology domains in total: send fewer groups"
            raise invalid_field(field, fault)
        to_visit += [] if isinstance(tree, Leaf) else [(child, subregions) for child in tree.children]


def _counted(created: int, admissions: Sequence[Admitted | None], field: str) -> int:
    """Return `created` plus the bytes of the admitted objects. Raises PlacementError if that is too many.

    The objects of a draft can be far larger than the request, because of copies and defaults.
    """
    created += sum(admitted.size for admitted in admissions if admitted is not None)
    check_created(created, field)
    return created


def _group(reader: Reader, given: InlineObject) -> tuple[Group, list[Admitted]]:
    """Return the group of a manifest of the Workload API, and the result of its admission by each kind of item."""
    kind = given.what.kind
    if kind not in reader.kinds.followed:
        raise not_watched(given.field, kind, f"this server does not watch {kind}s: see `groups` in its configuration")
    reader.decode(given.what, given.field)  # admission relies on the shape that decoding checks
    manifest = given.what.manifest
    admissions = []
    for item_kind in reader.kinds:
        admissions.append(reader.admit(item_kind, replace(given.what, manifest=manifest), given.field))
        manifest = admissions[-1].manifest  # admission may have changed it, for example by filling in the priority
    resource = reader.decode(replace(given.what, manifest=manifest), given.field)
    assert isinstance(resource, GroupResource)
    return group_of(resource), admissions


def _foreign_group(reader: Reader, given: InlineObject) -> Declaration:
    """Return what the PodGroup of another project, such as Volcano, declares."""
    reader.check_kind("Pod", given.field)
    resource = reader.decode(given.what, given.field)
    assert isinstance(resource, ForeignGroup)
    return declaration_of_group(resource)


def _derived(
    real: ClusterState, namespace: str, name: str, given: Mapping[_Name, Item], pod_group: Declaration | None
) -> Group | None:
    """Return the group that its new and stored members declare, as `DeclaredGroups` would derive it, if any.

    `pod_group` is what a manifest of another project's PodGroup with that name declares, if the request has one.
    """
    existing = real.groups.named(POD_GROUP, namespace, name)
    if existing is not None and not existing.source:
        return None  # a PodGroup of the Workload API has that name
    new = [item for item in given.values() if item.group == name]
    stored = [real.items[uid] for uid in real.groups.linked(existing)] if existing else []
    return drafted_group(real, namespace, name, new, stored, pod_group)


def _member(reader: Reader, given: InlineObject) -> Item:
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
    if name := item.assigned_name or (item.admitted and item.admitted.pinned_to):
        raise invalid_field(given.field, f"{item.title} is assigned to {name}: remove the assignment")
    return item


def _in_its_job(item: Item, pods: Sequence[Item]) -> Item:
    """Give the Pod template of an existing Job the group and owners of that Job's `pods`, so it joins their run."""
    if not pods:
        return item
    pod = pods[0]
    # A template has the name that declares its gang. The real Pod's group may have the name of one run of that gang.
    declared_name = pod.declaration.name if pod.declaration else pod.group
    if item.group != declared_name:
        return item
    return replace(item, group=pod.group, owners=pod.owners, owner_uid=pod.owner_uid)


def _with_retained_claims(reader: Reader, given: InlineObject, index: int) -> Item | None:
    """Return replica number `index` of a StatefulSet, if all its claims exist and its Pod does not run.

    That replica would use those claims again. Otherwise return None: the replica is then a plain copy, with new claims.
    """
    # `numbered` is set only if the copies differ, as the Pods of a StatefulSet do. It returns one Pod and its claims.
    if given.what.numbered is None or not given.what.has_claims:
        return None
    state = reader.state
    (pod, *claims) = given.what.numbered(index)
    keys = (
        (pod.kind, claim.kind, claim.namespace, reader.decode(claim, given.field).metadata.name) for claim in claims
    )
    if not all(key in state.related for key in keys):
        return None
    item = reader.hypothetical(pod, given.field)
    stored = state.items.get(state.item_uids.get((item.kind, item.namespace, item.name), ""))
    return None if stored is not None and stored.holds_capacity else item


def _add(into: dict[_Name, T], thing: T, name: str, now: int, field: str) -> None:
    """Add a group or member under `name`, with a synthetic UID. Raises PlacementError if the name is taken."""
    if (thing.kind, name) in into:
        raise invalid_field(f"{field}.metadata.name", f"{thing.kind} {name} is given twice: rename one of them")
    uid = f"{_MADE_UP}{thing.kind}/{thing.namespace}/{name}"
    into[thing.kind, name] = replace(thing, name=name, uid=uid, arrival=now)


def _groups(real: Groups, namespace: str, given: Mapping[_Name, Group], names: list[_Name]) -> Groups:
    """Collect the named groups and the rest of their trees, from the manifests and from the cluster.

    A manifest replaces the stored group of the same name, but keeps its UID and age. This empties `names`.
    """
    groups = Groups()
    priority = 0
    while names:
        kind, name = names.pop()
        existing = real.named(kind, namespace, name)
        group = given.get((kind, name), existing)
        if group is None or groups.named(kind, namespace, name) is not None:
            continue
        if existing is not None:
            group = replace(group, uid=existing.uid, arrival=existing.arrival)
            priority = existing.priority
        groups.put(group)
        names += [(COMPOSITE_POD_GROUP, group.parent), *((child.kind, child.name) for child in real.children(group))]
    # Admission fills in spec.priority on real groups. If a manifest omits it, use the priority of the existing tree, so
    # that the priorities match.
    from_manifests = [group for group in groups if (group.kind, group.name) in given]
    for group in from_manifests:
        is_derived = bool(group.source)  # from its members, so it has no manifest that could omit the priority
        if not group.priority and not is_derived:
            groups.put(replace(group, priority=priority))
    return groups


def _items(real: ClusterState, groups: Groups, given: Mapping[_Name, Item]) -> dict[str, Item]:
    """Return the members of `groups` by UID: those from the manifests, merged with the stored ones."""
    by_key = dict(given)
    for group in groups:
        for uid in real.groups.members(group):
            stored = real.items[uid]
            if revision_name(stored) in group.past_runs:
                continue  # it belongs to another run of the gang
            new = given.get((stored.kind, stored.name))
            if new is None or seat_of(real, stored) is not None:
                by_key[stored.kind, stored.name] = stored
            else:
                # The manifest replaces a pending member. The quotas count that member already, so charge nothing.
                admitted = new.admitted and replace(new.admitted, charges=())
                by_key[stored.kind, stored.name] = replace(new, uid=uid, arrival=stored.arrival, admitted=admitted)
    # Members can share the claims of their PodGroup. The real state may lack that group, so each member carries it.
    if any(tree_group.claims for tree_group in groups):
        for name, item in by_key.items():
            by_key[name] = replace(item, draft_group=groups.named(POD_GROUP, item.namespace, item.group or ""))
    if real.holds:
        # To decide whether a nominated Pod outranks a member, the state uses the priority of the member's group, or the
        # member's own priority if that group is not in the cluster. So copy the group's priority to each member.
        return {item.uid: replace(item, priority=groups.priority_of(item)) for item in by_key.values()}
    return {item.uid: item for item in by_key.values()}


def _root(state: ClusterState, namespace: str, fields: Mapping[_Name, str]) -> Group | IncompleteTree | InvalidTree:
    """Return the common root of the groups in `fields`. Raises PlacementError if they belong to different trees."""
    roots: list[Group] = []
    for (kind, name), field in fields.items():
        group = state.groups.named(kind, namespace, name)
        if group is None:
            return IncompleteTree(
                IncompleteReason.GROUP_NOT_FOUND,
                f"{kind} {namespace}/{name} is neither in the request nor in the cluster",
            )
        root = root_of(state, group)
        if not isinstance(root, Group):
            return root
        if roots and root is not roots[0]:
            raise invalid_field(field, f"belongs to {root.title}, but others to {roots[0].title}: send one tree")
        roots.append(root)
    return roots[0]


async def pods_of_jobs(state: ClusterState, inline: InlineGroup, steps: ShortSteps) -> dict[str, list[Item]]:
    """Return each Job's Pods that belong to a group and are neither terminal nor terminating, by Job name.

    A Job's Pods and PodGroup have generated names, so they cannot be matched to a manifest by name.
    """
    by_job: dict[str, list[Item]] = {inline_object.job: [] for inline_object in inline.objects if inline_object.job}
    async for item in steps.each(list(state.items.values()) if by_job else []):
        if item.group and item.namespace == inline.namespace:
            pods = by_job.get(item.labels.get(JOB_NAME_LABEL, ""))
            if pods is not None and item.stage is not Stage.TERMINAL and not item.terminating:
                pods.append(item)
    return by_job


def names_of_copies(template: Item, copies: int, existing: Sequence[Item]) -> list[str]:
    """Return `copies` names for copies of a member.

    The names of the `existing` members of the same group are used first, followed by numbered names.
    """
    taken = {item.name for item in existing if item.group == template.group}
    numbered = (name for number in count() if (name := f"{template.name}-{number}") not in taken)
    return list(islice(chain(sorted(taken), numbered), copies))
