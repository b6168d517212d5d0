"""Looks up the group that a request names, and assembles its tree from the current state.

A request names a group, a member of a group, or gives manifests. To *assemble* is to collect the groups and members
below the root, and to check them. The result is a `ReadyTree`, which can be evaluated, an `IncompleteTree`, which still
lacks objects, or an `InvalidTree`. Two cases need more than a lookup:

- Several executions can overlap in one PodGroup, such as two Jobs of a CronJob. A tree is assembled for one at a time.
  The argument `member_uid` selects that execution: it is the UID of any member of the execution, or ANY_EXECUTION.
- The named member may be gone. For example, a caller waits in line for "the tree of Pod a", Pod a is deleted, and the
  caller repeats its request. Its turn, or its hold, must outlast the Pod. So `waiters.named_by` remembers, for each
  such tree, the member by which the caller has named it, and the lookup falls back on that record.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final

from berth_server.api.errors import PlacementError, Reason, invalid_field, not_watched
from berth_server.api.requests import ExistingItem, GroupRef, InlineGroup, ReadOptions
from berth_server.groups.algorithm.context import Pause, PlacementContext, chunks, never
from berth_server.groups.model.assembly import (
    IncompleteReason,
    IncompleteTree,
    InvalidTree,
    ReadyTree,
    Roster,
    assemble,
    assemble_from,
    groups_below,
    members_below,
    root_of,
)
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import PLACED_BY, Item, is_waiting
from berth_server.objects.workload import owner_of
from berth_server.placement.context.reader import Reader, not_found
from berth_server.placement.groups.inline_group import Draft, draft_of
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

ANY_EXECUTION: Final = ""
"""In place of a member's UID: the tree is assembled for the execution that is tried first."""


class Trees:
    """Finds and assembles group trees. Read-only."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    # --- looking up what a request names ---------------------------------------------------------------------------

    async def find(self, what: GroupRef | ExistingItem, read: ReadOptions) -> Group | IncompleteTree:
        """Return the named group, or the PodGroup of the named member, after waiting for `min_version`.

        Raises the same PlacementErrors as `Reader.locate`.
        """
        self.require_source_of_groups()
        await self._reader.require_view(read)
        if isinstance(what, GroupRef):
            if what.kind in self._reader.kinds.followed:
                await self._reader.wait_for(what.kind, what.min_version, read)
            return self._find_by_name(what)

        try:
            item = await self._reader.locate(what, read)
        except PlacementError as error:
            # The member is gone, but a caller may still wait for its tree, or hold it, under that member's name.
            is_gone = error.reason in {Reason.UNKNOWN_ITEM, Reason.STALE_ITEM}
            if is_gone and (root := self._find_root_named_by_deleted(what)):
                return root
            raise
        return self._find_pod_group(item)

    def _find_pod_group(self, item: Item) -> Group | IncompleteTree:
        if not item.group:
            raise invalid_field("member", f"{item.title} is not in a group: call Plan with dry_run instead")
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group)
        if group is not None:
            return group

        # A member without a declaration, such as a gang label, names a PodGroup of the Workload API. If Berth does not
        # watch those, the error must say so.
        if item.declaration is None:
            self._require_workload_api()
        missing = f"{item.title} names PodGroup {item.namespace}/{item.group}, which does not exist"
        return IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, missing)

    def require_source_of_groups(self) -> None:
        """Raise PlacementError INVALID_FIELD if this server has no source of groups."""
        # The `followed` kinds are those that Berth watches.
        watches_other_projects = not FOREIGN_KINDS.isdisjoint(self._reader.kinds.followed)
        if not watches_other_projects:
            self._require_workload_api()

    def _require_workload_api(self) -> None:
        if POD_GROUP not in self._reader.kinds.followed:
            raise not_watched(
                "group", POD_GROUP, "this server does not watch PodGroups: see `groups` in its configuration"
            )

    def _find_by_name(self, ref: GroupRef) -> Group:
        """Return the group that `ref` names. Raises PlacementError UNKNOWN_ITEM, STALE_ITEM or INVALID_FIELD."""
        # The executions of a declared gang do not share a PodGroup: Berth derives one for each. The gang's name passes
        # to the latest, so an earlier one is found by its UID.
        if (
            ref.kind == POD_GROUP
            and ref.uid
            and (execution := self._reader.gang_execution(ref.namespace, ref.name, ref.uid))
        ):
            return execution

        group = self._reader.state.groups.named(ref.kind, ref.namespace, ref.name)
        if group is None:
            has_existed = bool(ref.uid)
            if not has_existed:
                self._require_workload_api()  # the group may be missing only because Berth does not watch PodGroups
            raise not_found(ref, uid=None)
        if ref.uid and ref.uid != group.uid:
            raise not_found(ref, group.uid)
        return group

    def member_uid(self, what: GroupRef | ExistingItem) -> str:
        """Return the UID of the member that a request names, or ANY_EXECUTION if no item has that kind and name.

        So a request that names a group selects no execution.
        """
        return self._reader.state.item_uids.get((what.kind, what.namespace, what.name), ANY_EXECUTION)

    def member(self, what: GroupRef | ExistingItem) -> Item | None:
        """Return the member that a request names, or None.

        The member may have been deleted, if a caller still waits for its tree or holds it under that member's name.
        """
        if root := self._find_root_named_by_deleted(what):
            return self._reader.waiters.named_by[root.uid]
        return self._reader.state.items.get(self.member_uid(what))

    def _find_root_named_by_deleted(self, what: GroupRef | ExistingItem) -> Group | None:
        """Return the root of the tree that a caller still waits for or holds under the name of a deleted member."""
        state = self._reader.state
        if isinstance(what, GroupRef) or what.uid in state.items:
            return None
        for root_uid, member in self._reader.waiters.named_by.items():
            if member.uid == what.uid and member.namespace == what.namespace:
                return state.groups.get(root_uid)
        return None

    # --- executions that overlap in one PodGroup -------------------------------------------------------------------

    def members_of_other_executions(self, member: Item | None) -> set[str]:
        """Return the UIDs of the members that share a PodGroup with `member`, but belong to another execution.

        For example, two Jobs of one CronJob overlap, and their Pods name the same PodGroup. The execution of a member
        is that of its Job, so `member` may have been deleted.
        """
        group = self._find_group_shared_by_executions(member)
        if member is None or group is None:
            return set()
        members_by_execution = self._live_members_by_execution(group)
        # If the PodGroup has a single execution, a member that exists is in it. A deleted member proves no such thing:
        # its Job may be over, and the single execution may be the next Job's.
        if len(members_by_execution) == 1 and member.uid in self._reader.state.items:
            return set()

        other_uids: set[str] = set()
        for execution_members in members_by_execution:
            is_own_execution = any(item.owner_uid == member.owner_uid for item in execution_members)
            if not is_own_execution:
                other_uids.update(item.uid for item in execution_members)
        return other_uids

    def _live_members_by_execution(self, group: Group) -> list[Sequence[Item]]:
        """Return, for each execution in a PodGroup, the members that have not ended and are not being deleted."""
        state = self._reader.state
        roster = Roster(state, takes_part=self._takes_part)
        roster.add(state.groups.linked(group))
        return [wave.live for wave in roster.waves(group)]  # each execution has one wave

    def uid_selecting_execution_of(self, member: Item | None) -> str:
        """Return the UID that selects the execution of `member`, or ANY_EXECUTION if its PodGroup has only one.

        `member` itself may have been deleted or placed, so a waiting Pod of the same Job is preferred.
        """
        group = self._find_group_shared_by_executions(member)
        if member is None or group is None:
            return ANY_EXECUTION
        state = self._reader.state
        for uid in state.groups.linked(group):
            item = state.items[uid]
            if item.owner_uid == member.owner_uid and is_waiting(item) and not item.gates:
                return item.uid
        return member.uid

    def _find_group_shared_by_executions(self, member: Item | None) -> Group | None:
        """Return the member's PodGroup if executions can overlap in it, which needs Jobs and the Workload API."""
        if member is None or not member.group or not owner_of(member).is_job:
            return None
        group = self._reader.state.groups.named(POD_GROUP, member.namespace, member.group)
        # Only a declared gang has a `source`, such as Berth's gang label.
        is_of_workload_api = group is not None and not group.is_declared_gang
        return group if is_of_workload_api else None

    # --- assembling ------------------------------------------------------------------------------------------------

    async def find_and_assemble(
        self, what: GroupRef | ExistingItem | InlineGroup, read: ReadOptions, pause: Pause
    ) -> tuple[ReadyTree | IncompleteTree | InvalidTree, Draft]:
        """Assemble the tree that a request names or gives as manifests. Raises the same PlacementErrors as `find`.

        Return the tree and its `Draft`. Without manifests, the draft is just the real state.
        """
        if not isinstance(what, InlineGroup):
            root = await self.find(what, read)
            tree = await self.assembled_in_steps(root, pause, self.member_uid(what))
            return tree, Draft(self._reader.state, root)

        self.require_source_of_groups()
        await self._reader.require_view(read)
        draft = await draft_of(self._reader, what)
        return self._assemble_in(draft.state, draft.root), draft

    def assembled(
        self, found: Group | IncompleteTree, member_uid: str = ANY_EXECUTION
    ) -> ReadyTree | IncompleteTree | InvalidTree:
        """Assemble the current tree that a group belongs to. `member_uid` selects the execution."""
        return self._assemble_in(self._reader.state, self._find_current_root(found), member_uid)

    async def assembled_in_steps(
        self, found: Group | IncompleteTree, pause: Pause, member_uid: str = ANY_EXECUTION
    ) -> ReadyTree | IncompleteTree | InvalidTree:
        """Like `assembled`, but yields to the event loop at intervals.

        Members that are added meanwhile are left out, and the returned members may be outdated.
        """
        state = self._reader.state
        root = self._find_current_root(found)
        roster = Roster(state, takes_part=self._takes_part, member=member_uid)
        if not isinstance(root, Group):
            return root
        for chunk in chunks(members_below(state, root)):
            roster.add(chunk)
            await pause()

        current_root = self._find_current_root(root)
        if not isinstance(current_root, Group):
            return current_root
        if current_root.name != root.name:
            # The root was renamed during the pauses. The roster has the members under the old name, so start again.
            return await self.assembled_in_steps(current_root, pause, member_uid)
        return assemble_from(state, current_root, roster)

    async def each_execution(self, ready: ReadyTree, pause: Pause = never) -> AsyncIterator[ReadyTree]:
        """If executions overlap, yield the tree once for each that is ready. Otherwise yield nothing."""
        for member_uids in ready.executions:
            execution = await self.assembled_in_steps(ready.objects[ready.tree.uid], pause, member_uids[0])
            if isinstance(execution, ReadyTree):
                yield execution

    def _find_current_root(self, found: Group | IncompleteTree) -> Group | IncompleteTree | InvalidTree:
        """Return the current root above a group, or why the group has none."""
        if not isinstance(found, Group):
            return found
        # Look the group up again, because it may have changed since it was found.
        current = self._reader.state.groups.get(found.uid)
        if current is None:
            return IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, f"{found.title} is gone")
        return root_of(self._reader.state, current)

    def _assemble_in(
        self, state: ClusterState, root: Group | IncompleteTree | InvalidTree, member_uid: str = ANY_EXECUTION
    ) -> ReadyTree | IncompleteTree | InvalidTree:
        if not isinstance(root, Group):
            return root
        return assemble(state, root, takes_part=self._takes_part, member=member_uid)

    def _takes_part(self, item: Item) -> bool:
        """Whether an unassigned member can be placed now. A Run in its retry delay cannot, for example."""
        kind = self._reader.kind(item)
        clock = self._reader.clock
        if kind.eligibility.lasting_ineligibility(item) is not None:
            return False  # it cannot be scheduled until it changes
        return not kind.eligibility.delayed(item, wall=clock.wall(), monotonic=clock.monotonic())

    def context(self, profile: str, pause: Pause = never) -> PlacementContext:
        """Return a context in which to evaluate a tree. Its tentative placements do not change the real state."""
        reader = self._reader
        return PlacementContext(reader.state, reader.engines_of(profile), reader.kinds, Trial(reader.state), pause)

    # --- walking up and down a tree --------------------------------------------------------------------------------

    def root(self, found: Group | IncompleteTree) -> Group | None:
        """Return the current root of a group's tree, or None if the tree is incomplete or invalid."""
        root = self._find_current_root(found)
        return root if isinstance(root, Group) else None

    def is_labelled(self, item: Item) -> bool:
        """Whether the item, or a group above it, has the label that leaves it to a caller."""
        if PLACED_BY in item.labels:
            return True
        if not item.group or self.root_of_member(item) is None:
            return False  # the parents of an invalid tree may form a cycle
        groups = self._reader.state.groups
        group = groups.named(POD_GROUP, item.namespace, item.group)
        while group is not None:
            if PLACED_BY in group.labels:
                return True
            group = groups.parent(group)
        return False

    def root_of_member(self, item: Item) -> Group | None:
        """Like `root`, for the tree that an item belongs to, if any."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return None if group is None else self.root(group)

    def below(self, group: Group) -> Iterator[Group]:
        """Yield a group and its descendants, down to the maximum depth of a tree."""
        return groups_below(self._reader.state, group)
