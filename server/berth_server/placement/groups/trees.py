"""Finds the tree of groups that is meant, and builds it as of now: for whoever asks, and for whoever places it."""

from collections.abc import Iterator

from berth_server.api.errors import PlacementError, Reason, invalid_field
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
    below,
    members_below,
    root_of,
)
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.inline_group import draft_of
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial


class Trees:
    """Changes nothing."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    async def find(self, what: GroupRef | ExistingItem, read: ReadOptions) -> Group | IncompleteTree:
        """Return the group that is meant, by itself or by a member, waiting for the version that the caller has seen.

        Raises PlacementError as `Reader.locate` does.
        """
        self.check_followed()
        self._reader.check_view(read)
        if isinstance(what, GroupRef):
            await self._reader.wait_for(what.kind, what.min_version, read)
            return self._named(what)
        item = await self._reader.locate(what, read)
        if not item.group:
            raise invalid_field("member", f"{item.title} belongs to no group; ask Plan with dry_run about it alone")
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group)
        missing = f"{item.title} names PodGroup {item.namespace}/{item.group}, which is not there"
        return group or IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, missing)

    async def drafted(
        self, inline: InlineGroup, read: ReadOptions
    ) -> tuple[ReadyTree | IncompleteTree | InvalidTree, ClusterState]:
        """Build the tree of an inline group; return it with the state that holds its groups and members.

        Raises PlacementError as `find` does.
        """
        self.check_followed()
        self._reader.check_view(read)
        draft = await draft_of(self._reader, inline)
        return self._assembled(draft.state, draft.root), draft.state

    def assembled(self, found: Group | IncompleteTree) -> ReadyTree | IncompleteTree | InvalidTree:
        """Build the tree that a group belongs to, as of now."""
        return self._assembled(self._reader.state, self._root_now(found))

    async def assembled_in_steps(
        self, found: Group | IncompleteTree, pause: Pause
    ) -> ReadyTree | IncompleteTree | InvalidTree:
        """Do the same with pauses. Members that arrive meanwhile are left out, and the others may have changed."""
        state, root = self._reader.state, self._root_now(found)
        roster = Roster(state, takes_part=self._takes_part, is_gated=self._is_gated)
        for some in chunks(members_below(state, root) if isinstance(root, Group) else ()):
            roster.add(some)
            await pause()
        root = self._root_now(root) if isinstance(root, Group) else root
        return assemble_from(state, root, roster) if isinstance(root, Group) else root

    def _root_now(self, found: Group | IncompleteTree) -> Group | IncompleteTree | InvalidTree:
        if isinstance(found, Group):
            # As it is by now: this may be asked again about a group that was found a while ago.
            now = self._reader.state.groups.get(found.uid)
            found = now or IncompleteTree(IncompleteReason.GROUP_NOT_FOUND, f"{found.title} is gone")
        return root_of(self._reader.state, found) if isinstance(found, Group) else found

    def _assembled(
        self, state: ClusterState, root: Group | IncompleteTree | InvalidTree
    ) -> ReadyTree | IncompleteTree | InvalidTree:
        if not isinstance(root, Group):
            return root
        return assemble(state, root, takes_part=self._takes_part, is_gated=self._is_gated)

    def context(self, profile: str, pause: Pause = never) -> PlacementContext:
        """Return a context in which to evaluate a tree, on a new trial of the current state."""
        reader = self._reader
        return PlacementContext(reader.state, reader.engines_of(profile), reader.kinds, Trial(reader.state), pause)

    def root(self, found: Group | IncompleteTree) -> Group | None:
        """Return the root of the tree that a group is in, as of now; None: there is none."""
        root = self._root_now(found)
        return root if isinstance(root, Group) else None

    def below(self, group: Group) -> Iterator[Group]:
        """Yield a group and all below it, to the depth that a tree may have."""
        return below(self._reader.state, group)

    def check_followed(self) -> None:
        """Raise PlacementError INVALID_FIELD unless this server follows groups."""
        if POD_GROUP not in self._reader.kinds.followed:
            raise invalid_field("group", "this server does not follow PodGroups: see `groups` in its configuration")

    # --- by name --------------------------------------------------------------------------------------------------

    def _named(self, ref: GroupRef) -> Group:
        group = self._reader.state.groups.named(ref.kind, ref.namespace, ref.name)
        metadata = {"kind": ref.kind, "namespace": ref.namespace, "name": ref.name}
        if group is None:
            there = f"there is no {ref.kind} {ref.name} in namespace {ref.namespace}."
            raise PlacementError(Reason.UNKNOWN_ITEM, there, metadata=metadata)
        if ref.uid and ref.uid != group.uid:
            raise PlacementError(
                Reason.STALE_ITEM,
                f"{group.title} was recreated: it has uid {group.uid} now, not {ref.uid}. Look it up again.",
                metadata={**metadata, "uid": group.uid, "asked_uid": ref.uid},
                retry_after=0.0,
            )
        return group

    def _takes_part(self, item: Item) -> bool:
        kind, clock = self._reader.kind(item), self._reader.clock
        return kind.settled(item) is None and not kind.delayed(item, wall=clock.wall(), monotonic=clock.monotonic())

    def _is_gated(self, item: Item) -> bool:
        return self._reader.kind(item).is_gated(item)
