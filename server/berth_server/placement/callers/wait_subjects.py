"""Looks up what a WaitForReservation waits for, and whether the caller already has it. Changes nothing.

A caller may name a tree by one of its members. That matters if several gang executions overlap in one PodGroup, such as
two Jobs of a CronJob: the call is then only for the execution of the named member.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem, ReadOptions, WaitRequest, WaitScope
from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.bounds import may_fit_empty_candidates
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, root_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.objects.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Member
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.descriptions import check_owner, not_eligible
from berth_server.placement.groups.holds import GroupHolds, find_foreign_member_error
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import Reservation, State

WaitSubject = Item | Group

_WORTH_WAITING_FOR: Final = frozenset({IneligibleReason.SCHEDULING_GATED, IneligibleReason.RETRY_DELAY})
"""The reasons for which an item cannot be placed yet, but can be later."""


class WaitSubjects:
    """Answers questions about the subjects of calls, from the current state."""

    def __init__(self, context: ContextParts, holds: GroupHolds) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._trees = Trees(context.reader)
        self._holds = holds

    # --- the subject ----------------------------------------------------------------------------------------------

    async def find(self, request: WaitRequest) -> WaitSubject | IncompleteTree:
        """Return the subject of the call, or why its tree does not exist yet.

        Raises PlacementError if the request asks for a single item and names a member, or if the tree is invalid.
        """
        if not isinstance(request.what, ExistingItem):
            return await self._find_root(request)  # the request names a group
        if request.scope is WaitScope.GROUP:
            return await self._find_root(request)  # the request names an item, and asks for that item's tree

        item = await self._locate_item(request.what, request.read)
        if not item.group:
            return item
        if request.scope is WaitScope.ITEM:
            raise not_eligible(item, Member(item.group))
        return await self._find_root(request)  # the item is a member, and the caller accepts a tree too

    async def _locate_item(self, item_ref: ExistingItem, read: ReadOptions) -> Item:
        """Return the item, or the deleted member under whose name the caller still has a turn."""
        deleted_member = self._find_deleted_member(item_ref)
        if deleted_member is not None:
            return deleted_member
        return await self._reader.locate(item_ref, read)

    def _find_deleted_member(self, item_ref: ExistingItem) -> Item | None:
        """Return the named item if it was deleted. `Trees` remembers it while a caller waits or holds in its name."""
        member = self._trees.member(item_ref)
        is_deleted = member is not None and member.uid not in self._reader.state.items
        return member if is_deleted else None

    async def _find_root(self, request: WaitRequest) -> Group | IncompleteTree:
        await self._reader.wait_for_members(request.what.namespace, request.read)
        group = await self._trees.find(request.what, request.read)
        if isinstance(group, IncompleteTree):
            return group
        root = root_of(self._reader.state, group)
        if isinstance(root, InvalidTree):
            raise PlacementError(Reason.NOT_ELIGIBLE, f"{root.message}.", metadata={"why": "PodGroupError"})
        return root

    def newest_version(self, subject: WaitSubject) -> WaitSubject:
        """Return the subject as it is now. Raises PlacementError UNKNOWN_ITEM if it was deleted."""
        state = self._reader.state
        current = state.items.get(subject.uid) or state.groups.get(subject.uid)
        if current is None:
            metadata = {"kind": subject.kind, "namespace": subject.namespace, "name": subject.name}
            raise PlacementError(Reason.UNKNOWN_ITEM, f"{subject.title} was deleted.", metadata=metadata)
        return current

    def waiting_items(self, subject: WaitSubject, named_member: Item | None) -> list[Item]:
        """Return the item, or the tree's waiting members without those of other gang executions."""
        if isinstance(subject, Item):
            return [subject]
        uids_of_other_executions = self._trees.members_of_other_executions(named_member)
        waiting = [item for item in self._holds.members(subject) if is_waiting(item)]
        return [item for item in waiting if item.uid not in uids_of_other_executions]

    def is_too_large_tree(self, subject: WaitSubject, named_member: Item | None) -> bool:
        """Whether the subject is a tree that could not reach its minimum even if all candidates were empty.

        For example, a gang needs three whole Nodes in one rack, and each rack has two.
        """
        if isinstance(subject, Item):
            return False
        assembled = self._trees.assembled(subject, self._trees.uid_selecting_execution_of(named_member))
        if not isinstance(assembled, ReadyTree):
            return False
        try:
            return not may_fit_empty_candidates(self._trees.context(""), assembled.tree)
        except PluginError:
            return False  # its attempt reports that

    def is_for_other_execution(self, turn: Waiter, named_member: Item | None) -> bool:
        """Whether a turn is for another gang execution than that of `named_member`."""
        return named_member is not None and named_member.uid in self._trees.members_of_other_executions(turn.member)

    # --- its reservations -----------------------------------------------------------------------------------------

    def reservations_for(self, subject: WaitSubject, waiter: Waiter) -> Sequence[Reservation]:
        """Return the caller's reservations, if it has them. Raises PlacementError if no wait can lead to any."""
        current = self.newest_version(subject)
        if isinstance(current, Group):
            return self._reservations_of_tree(current, waiter)
        return self._reservations_of_item(current, waiter.owner)

    def _reservations_of_item(self, item: Item, owner: str) -> Sequence[Reservation]:
        ineligibility = self._reader.ineligibility(item)
        is_temporary = isinstance(ineligibility, Ineligible) and ineligibility.why in _WORTH_WAITING_FOR
        if ineligibility is not None and not is_temporary:
            raise not_eligible(item, ineligibility)

        reservation = self._reservations.of_item(item.uid)
        if reservation is None:
            return ()
        check_owner(reservation, owner)
        if self._is_just_bound(item):
            raise not_eligible(item, AlreadyAssigned(reservation.candidate.ref))
        return [reservation]

    def _reservations_of_tree(self, root: Group, waiter: Waiter) -> Sequence[Reservation]:
        waiting = self.waiting_items(root, waiter.member)
        if waiting:
            is_placed = all(map(self._is_just_bound, waiting)) and headcount(self._reader.state, root).may_bind
        else:
            is_placed = self._is_placed(root, waiter.member)
        if is_placed:
            message = f"{root.title} is already placed."
            raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "AlreadyAssigned"})
        if error := find_foreign_member_error(self._reader, waiting):  # a member belongs to another scheduler
            raise error

        if self._is_hold_still_to_come(root):
            return ()  # `checked_hold` would take the first reserved members for a bind in progress, and raise
        return self._holds.checked_hold(root, waiter.owner, waiter.member)

    def _is_just_bound(self, item: Item) -> bool:
        """Whether the item's bind has succeeded, and the watch has yet to show that."""
        reservation = self._reservations.of_item(item.uid)
        return reservation is not None and reservation.state is State.BOUND

    def _is_hold_still_to_come(self, root: Group) -> bool:
        """Whether a call is open for the tree, and no attempt has finished reserving for it.

        An attempt reserves a large tree in steps, and `of_group` lists the reservations only after the last step.
        """
        has_open_call = root.uid in self._reader.waiters.with_open_call
        return has_open_call and not self._reservations.of_group(root.uid)

    def _is_placed(self, root: Group, named_member: Item | None) -> bool:
        """Whether a tree without waiting members has started, as opposed to lacking its members."""
        state = self._reader.state
        if named_member is not None and self._trees.members_of_other_executions(named_member):
            # The headcount of a PodGroup is that of its next execution, which may be another one. So ask the member
            # itself.
            current_member = state.items.get(named_member.uid)
            return current_member is not None and current_member.assigned
        if fault_of(state, root):
            return False  # the tree is invalid

        count = headcount(state, root)
        if count.has_minimum:
            return True  # its assigned members reach the minimum
        # A gang that was scaled below its minimum needs only the members that are left.
        has_all_needed_members = count.may_bind
        some_are_only_reserved = bool(count.reserved)
        return has_all_needed_members and not some_are_only_reserved
