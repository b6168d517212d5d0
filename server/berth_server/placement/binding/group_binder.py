"""Implements BindGroup, which binds the hold of a tree: the reservations of its members.

`HoldBinder` does the binding in a task of its own, so that a caller that disconnects does not leave a gang half bound.
A caller may then repeat the call. So a call finds one of three situations:

- The tree has a hold that no task is binding. The call starts a task.
- A task is running. The call waits for that task.
- There is neither. The call reports the members that are already bound, and binds those that are still reserved.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.group_results import BindGroupResult, MemberBound
from berth_server.api.requests import BindGroupRequest, BindRequest, ExistingItem
from berth_server.api.results import BindOutcome, BindResult, Failure
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.binding.bind_errors import nothing_held, waiting_for_claims
from berth_server.placement.binding.binder import Binder
from berth_server.placement.binding.pre_bind import PreBinder
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.groups.holds import GroupHolds, reserved_by_other, taken_by_other_execution
from berth_server.placement.groups.trees import Trees
from berth_server.placement.writes.dispatcher import AT_ONCE, Dispatcher
from berth_server.state.reservation_records import End, Reservation
from berth_server.state.reservations import Reservations

_AWAIT_WRITE_SECONDS: Final = 300.0
"""How long a member stays reserved while it waits for its write to be sent."""

_ResultOrError = BindGroupResult | PlacementError
"""A task returns its error instead of raising it, because no call may be awaiting the task."""
_PreBindErrors = dict[Reservation, PlacementError]


class HoldBinding(Frozen):
    """A hold that is being bound."""

    reservations: Sequence[Reservation]
    task: asyncio.Task[_ResultOrError]
    waits_for_claims: bool = False
    """Whether the task runs PreBind, which can take minutes."""

    @property
    def owner(self) -> str:
        """The owner of all the reservations."""
        return self.reservations[0].owner

    @property
    def root_uid(self) -> str:
        """The UID of the tree's root."""
        return self.reservations[0].group


@dataclass(eq=False)
class GroupBinder:
    """Implements BindGroup. If the write of one member fails, the other members stay bound."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _trees: Trees
    _holds: GroupHolds
    _hold_binder: "HoldBinder"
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
            self._require_same_execution(root, request, hold)
            own_hold = self._holds.checked_hold(root, request.owner)  # raises if the hold is another owner's
            return self._start_binding(root, own_hold, request.attempt_id)
        if running is not None:
            self._require_same_execution(root, request, hold or running.reservations)
            return running
        return None

    def _require_same_execution(self, root: Group, request: BindGroupRequest, held: Sequence[Reservation]) -> None:
        """Raise PlacementError if the reservations are for another gang execution than the request means.

        Gang executions may overlap in one PodGroup. A request that names the tree by a member means that member's
        execution.
        """
        if self._holds.is_of_other_execution(held, self._trees.member(request.what)):
            raise taken_by_other_execution(root)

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
        """Add the members whose write an earlier call left unresolved. Without them, the gang would look complete."""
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

        uids_of_other_executions = self._trees.members_of_other_executions(self._trees.member(request.what))
        members_of_execution = [item for item in self._holds.members(root) if item.uid not in uids_of_other_executions]
        results = await self._report_or_bind(members_of_execution)
        # The headcount includes all gang executions of the tree, so the requested one may have had no part in it.
        is_only_other_run_placed = bool(uids_of_other_executions) and not results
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


@dataclass(eq=False)
class HoldBinder:
    """Binds holds. It sends no binding until enough members for the minimum are ready.

    Kubernetes has no call that binds several Pods at once. So that a gang is rarely left half bound, everything that
    can fail is done for all members before the first write:

    1. Run PreBind, if members have claims. A member whose PreBind fails is left out. If the others do not reach the
       minimum, the whole hold is released.
    2. Store the hold for the next leader, if only its caller would complete the gang after a crash.
    3. Run the filters again, unless the cluster is unchanged since the decision.
    4. Commit the hold. Until now the reservations end together, and from now on each ends by itself.
    5. Bind the members, several at a time.

    `start` enters these steps at the first one that the hold needs:

        a member has claims to prepare            `_pre_bind_and_bind`    steps 1 to 5
        must be stored, or the cluster changed    `_recheck_and_bind`     steps 2 to 5
        neither                                   `_bind_members`         step 5, after `start` itself has committed

    A shutdown abandons step 1, which can take minutes. It waits for the later steps, because it waits for each task in
    the dispatcher's `tasks`.
    """

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _trees: Trees
    _holds: GroupHolds
    _binder: Binder
    _pre_binder: PreBinder
    _dispatcher: Dispatcher
    store: Callable[[Sequence[Reservation]], Awaitable[None]] = field(init=False)
    """Stores a caller's hold for the next leader. `placement.callers` sets it."""

    def start(self, root: Group, hold: Sequence[Reservation], attempt_id: str) -> HoldBinding:
        """Start the task that binds a hold, at the first step that the hold needs. Raises PlacementError."""
        self._binder.require_sent_targets(hold, attempt_id)
        task_name = f"bind {root.title}"
        if any(self._pre_binder.is_needed(member) for member in hold):
            task = self._pre_binder.start(hold, self._pre_bind_and_bind(root, hold), attempt_id, task_name)
            return HoldBinding(hold, task, waits_for_claims=True)

        # `checked_generation` is the count of the state's changes at which the filters last accepted the hold.
        is_cluster_unchanged = hold[0].checked_generation == self._reader.state.generation
        if is_cluster_unchanged and not self._must_store(root, hold):
            # Commit here and not in the task. The task starts later, when a change of the cluster could have made the
            # costly run of the filters necessary.
            committed = self._commit(root)
            task = asyncio.create_task(self._bind_members(committed), name=task_name)
        else:
            task = asyncio.create_task(self._recheck_and_bind(root, hold), name=task_name)
        self._dispatcher.tasks.add(task)  # a shutdown waits for these tasks
        return HoldBinding(hold, task)

    # --- step 1: PreBind ------------------------------------------------------------------------------------------

    async def _pre_bind_and_bind(self, root: Group, hold: Sequence[Reservation]) -> _ResultOrError:
        """Run PreBind for all members, then bind those for which it has succeeded."""
        try:
            await self._require_valid(root, hold)  # before any claim is written
        except PlacementError as error:
            return error

        errors = await self._pre_bind_members(root, hold)
        ready = [member for member in hold if member not in errors]
        if errors and not self._is_still_held(ready):
            first_error, *_ = errors.values()
            return first_error

        # From here on a shutdown must wait, or it would leave the gang half bound.
        result = await self._dispatcher.tasks.run(self._recheck_and_bind(root, ready))
        if isinstance(result, PlacementError):
            return result
        left_out = [member_result(member.item, Failure.of(error)) for member, error in errors.items()]
        return BindGroupResult([*result.members, *left_out])

    async def _pre_bind_members(self, root: Group, hold: Sequence[Reservation]) -> _PreBindErrors:
        """Wait until each member's claims are ready or have failed. Return the errors in the order of their arrival."""
        errors: _PreBindErrors = {}
        # Repeat, because a claim that was ready may have changed while others were still waiting.
        while True:
            remaining = [member for member in hold if member not in errors]
            waiting = [member for member in remaining if self._pre_binder.is_needed(member)]
            if not waiting:
                return errors
            await asyncio.gather(*(self._pre_bind_or_leave_out(root, member, errors) for member in waiting))

    async def _pre_bind_or_leave_out(self, root: Group, member: Reservation, errors: _PreBindErrors) -> None:
        """Run PreBind for one member. If that fails, add its error to `errors`, which all members' tasks share.

        The order of `errors` matters. One failure can end the whole hold, and the other members then fail only because
        of that. So the first error is the real cause.
        """
        error = await self._pre_binder.run(member)
        if error is not None:
            errors[member] = error
            self._leave_out(root, member)

    def _leave_out(self, root: Group, member: Reservation) -> None:
        """Drop a member whose PreBind has failed, and the whole hold if a group then stays below its minimum."""
        if self._reservations.get(member.id) is None:
            return  # it has ended already, for example with the whole hold
        self._reservations.exclude(member, End.PRE_BIND_FAILED)

        state = self._reader.state
        own_group = state.groups.named(POD_GROUP, member.item.namespace, member.item.group or "")
        for group in (root, own_group):
            reaches_minimum = group is not None and headcount(state, group).may_bind
            if not reaches_minimum:
                self._reservations.drop_group(root.uid, End.PRE_BIND_FAILED)

    def _is_still_held(self, members: Sequence[Reservation]) -> bool:
        # The reservations of a hold end together, so the first one speaks for all.
        return bool(members) and self._reservations.get(members[0].id) is not None

    # --- steps 2 to 4: store, filter and commit -------------------------------------------------------------------

    async def _recheck_and_bind(self, root: Group, hold: Sequence[Reservation]) -> _ResultOrError:
        if self._must_store(root, hold):
            await self._store_hold(root, hold)
        try:
            await self._require_valid(root, hold)
        except PlacementError as error:
            return error
        committed = self._commit(root)
        return await self._bind_members(committed)

    def _must_store(self, root: Group, hold: Sequence[Reservation]) -> bool:
        """Whether the hold must be stored for the next leader before its first bind.

        The driver does not try a tree with the label `berth.dev/placed-by`. So after a crash between two binds, only
        the caller would complete that gang.
        """
        if not hold[0].is_callers:
            return False
        groups = list(self._trees.below(root))
        items = [member.item for member in hold]
        return why_left_to_caller(self._reader, [*groups, *items]) is not None

    async def _store_hold(self, root: Group, hold: Sequence[Reservation]) -> None:
        # Storing takes a write for each member, and the hold must not expire meanwhile.
        for member in self._reservations.of_group(root.uid):
            self._reservations.renew(member, self._reader.clock.monotonic() + _AWAIT_WRITE_SECONDS)
        await self.store(hold)

    async def _require_valid(self, root: Group, hold: Sequence[Reservation]) -> None:
        """Run the filters again. If the hold is no longer valid, drop it and raise PlacementError."""
        await self._holds.confirm(root, hold, stage="bind")  # `stage` labels the metric of conflicts

    def _commit(self, root: Group) -> list[Reservation]:
        """Let the tree's reservations end one by one from now on, give them time for their writes, and return them."""
        return self._reservations.commit(root.uid, self._reader.clock.monotonic() + _AWAIT_WRITE_SECONDS)

    # --- step 5: the writes ---------------------------------------------------------------------------------------

    async def _bind_members(self, members: Sequence[Reservation]) -> BindGroupResult:
        """Bind the members, up to AT_ONCE at a time, and return their results in the same order."""
        results_by_id: dict[str, MemberBound] = {}
        remaining = iter(members)
        # Lets other tasks run, and keeps the driver's attempt from expiring meanwhile.
        pause = self._attempts.lease_renewing_pause(members[0].attempt_id)

        worker_count = min(AT_ONCE, len(members))
        workers = [self._run_worker(remaining, results_by_id, pause) for _ in range(worker_count)]
        await asyncio.gather(*workers)
        return BindGroupResult([results_by_id[member.id] for member in members])

    async def _run_worker(
        self, remaining: Iterator[Reservation], results_by_id: dict[str, MemberBound], pause: Pause
    ) -> None:
        """Bind one member after the other. All workers take their members from the same iterator."""
        # Each bind filters its member again, which takes time. Pause before taking a member, and not after, so that the
        # members keep their order.
        await pause()
        for member in remaining:
            results_by_id[member.id] = await self.bind_member(member, member.attempt_id)
            # Each bind is progress, and renews the lease of the driver's attempt.
            self._attempts.extend(member.attempt_id, now=self._reader.clock.monotonic())
            await pause()

    async def bind_member(self, member: Reservation, attempt_id: str = "") -> MemberBound:
        """Bind one member of a committed hold. A failure is returned as the member's result."""
        try:
            result = await self._binder.bind(BindRequest(member.id, member.owner, attempt_id), with_group=True)
        except PlacementError as error:
            return member_result(member.item, Failure.of(error))
        return member_result(member.item, result)


def member_result(item: Item, result: BindResult | Failure) -> MemberBound:
    """Return one member's entry in the result of BindGroup."""
    return MemberBound(ExistingItem(item.kind, item.namespace, item.name, item.uid), result)
