"""Implements BindGroup: finds the hold of a tree, which is the reservations of its members, and has it bound.

`hold_binder` does the binding in a task of its own, so that a caller that disconnects does not leave a gang half bound.
A caller may then repeat the call. So a call finds one of three situations:

- The tree has a hold that no task is binding. The call starts a task.
- A task is running. The call waits for that task.
- There is neither. The call reports the members that are already bound, and binds those that are still reserved.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.group_results import BindGroupResult, MemberBound
from berth_server.api.requests import BindGroupRequest
from berth_server.api.results import BindOutcome, BindResult, Failure
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.binding.bind_errors import nothing_held, waiting_for_claims
from berth_server.placement.binding.hold_binder import HoldBinder, HoldBinding, member_result
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.holds import GroupHolds, reserved_by_other, taken_by_other_run
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import Reservation
from berth_server.state.reservations import Reservations


@dataclass(eq=False)
class GroupBinder:
    """Implements BindGroup. If the write of one member fails, the other members stay bound."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _trees: Trees
    _holds: GroupHolds
    _hold_binder: HoldBinder
    _running: list[HoldBinding] = field(default_factory=list)
    """Oldest first. A tree has two entries if it gets a new hold while the previous one is still being bound."""

    async def bind(self, request: BindGroupRequest) -> BindGroupResult:
        """Bind the owner's hold on a tree, and return the result of each member."""
        root = await self._find_root(request)
        binding = self._start_or_join(root, request)
        if binding is None:
            return await self._answer_without_hold(root, request)
        if binding.owner != request.owner:
            raise reserved_by_other(root)

        is_from_driver = bool(request.attempt_id)  # only a driver's calls belong to an attempt
        if is_from_driver and binding.waits_for_claims:
            # A driver must go on with other entries. The task continues without it.
            raise waiting_for_claims(root.title)

        result = await asyncio.shield(binding.task)
        if isinstance(result, PlacementError):
            raise result
        if is_from_driver:
            return result
        return self._add_unbound_members(root, result, request.owner)

    async def _find_root(self, request: BindGroupRequest) -> Group:
        """Return the root of the tree. Raises PlacementError if there is none, or if the driver's attempt is over."""
        group = await self._trees.find(request.what, request.read)
        root = self._trees.root(group)
        if root is None:
            self._require_open_attempt(request)  # the error for an attempt that is over comes first
            raise nothing_held(request)
        self._require_open_attempt(request, root.uid)
        return root

    def _require_open_attempt(self, request: BindGroupRequest, root_uid: str | None = None) -> None:
        """Raise PlacementError ATTEMPT_OVER if the request names an attempt that has ended, or is for another tree."""
        self._attempts.of(request.attempt_id, root_uid)

    def _start_or_join(self, root: Group, request: BindGroupRequest) -> HoldBinding | None:
        """Return the binding that the call waits for, or None if the tree has neither a hold nor a running task."""
        hold = self._reservations.of_group(root.uid)  # empty once the members' writes have begun
        running = self._newest_binding_of(root)
        if hold and not _is_binding(running, hold):
            self._require_same_gang_run(root, request, hold)
            own_hold = self._holds.checked_hold(root, request.owner)  # raises if the hold is another owner's
            return self._start_binding(root, own_hold, request.attempt_id)
        if running is not None:
            self._require_same_gang_run(root, request, hold or running.reservations)
            return running
        return None

    def _require_same_gang_run(self, root: Group, request: BindGroupRequest, held: Sequence[Reservation]) -> None:
        """Raise PlacementError if the reservations are for another gang run than the request means.

        Gang runs may overlap in one PodGroup. A request that names the tree by a member means that member's run.
        """
        if self._holds.is_of_other_run(held, self._trees.member(request.what)):
            raise taken_by_other_run(root)

    def _newest_binding_of(self, root: Group) -> HoldBinding | None:
        for binding in reversed(self._running):
            if binding.root_uid == root.uid:
                return binding
        return None

    def _start_binding(self, root: Group, hold: Sequence[Reservation], attempt_id: str) -> HoldBinding:
        binding = self._hold_binder.start(root, hold, attempt_id)
        self._running.append(binding)
        binding.task.add_done_callback(lambda _: self._running.remove(binding))
        return binding

    def _add_unbound_members(self, root: Group, result: BindGroupResult, owner: str) -> BindGroupResult:
        """Add the members whose write an earlier call left unsettled. Without them, the gang would look complete."""
        # KEPT in the metadata says that the member's reservation stays.
        not_bound_yet = Failure(Reason.BIND_IN_PROGRESS, "it is not bound yet: call BindGroup again.", {KEPT: "true"})
        listed_uids = {member.item.uid for member in result.members}

        own_unbound = [reservation.item for reservation in self._holds.unbound(root) if reservation.owner == owner]
        missing = [member_result(item, not_bound_yet) for item in own_unbound if item.uid not in listed_uids]
        return BindGroupResult([*result.members, *missing])

    # --- a repeated call after the task has ended -----------------------------------------------------------------

    async def _answer_without_hold(self, root: Group, request: BindGroupRequest) -> BindGroupResult:
        """Report a tree whose hold was bound before. Raises PlacementError if the tree is below its minimum."""
        state = self._reader.state
        # Members can still be reserved without a hold. This raises if they are another owner's, or being bound.
        self._holds.checked_hold(root, request.owner)
        if fault_of(state, root):
            raise nothing_held(request)  # the tree is invalid
        if not headcount(state, root).may_bind:
            raise nothing_held(request)  # the assigned and the reserved members do not reach the minimum

        uids_of_other_runs = self._trees.members_of_other_runs(self._trees.member(request.what))
        members_of_run = [item for item in self._holds.members(root) if item.uid not in uids_of_other_runs]
        results = await self._report_or_bind(members_of_run)
        # The headcount includes all gang runs of the tree, so the requested run may have had no part in it.
        is_only_other_run_placed = bool(uids_of_other_runs) and not results
        if is_only_other_run_placed:
            raise nothing_held(request)
        return BindGroupResult(results)

    async def _report_or_bind(self, members: Sequence[Item]) -> list[MemberBound]:
        """Report the members that are assigned, bind those that are reserved, and leave out the rest."""
        # Look up all reservations before the first await, during which one could end.
        reservations = [self._reservations.of_item(item.uid) for item in members]
        results = []
        for item, reservation in zip(members, reservations, strict=True):
            if item.uses_capacity:
                results.append(self._already_bound(item))
            elif reservation is not None:
                results.append(await self._hold_binder.bind_member(reservation))
        return results

    def _already_bound(self, item: Item) -> MemberBound:
        candidate_uid = self._reader.state.occupancy.assigned_to(item) or ""
        candidate = CandidateRef(item.assigned_name, candidate_uid)
        return member_result(item, BindResult(BindOutcome.ALREADY_BOUND, candidate, item.version))


def _is_binding(binding: HoldBinding | None, hold: Sequence[Reservation]) -> bool:
    """Whether `binding` was started for this hold, and not for an earlier hold of the tree."""
    return binding is not None and hold[0] in binding.reservations
