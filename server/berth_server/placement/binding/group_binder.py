"""BindGroup: rechecks a group tree's hold (its members' reservations), then binds each member separately.

If one member's write fails, the other members stay bound. The work runs in its own task, so that a caller that
disconnects does not leave a gang half bound. A repeated call waits for the same task, or binds the members that have
kept their reservations.

If members have claims, PreBind ends for all of them before the first is bound. A member whose PreBind fails is left
out, and the hold is released as a whole if the others do not reach the minimum.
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
from berth_server.groups.model.assembly import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.binding.binder import Binder
from berth_server.placement.binding.pre_bind import PreBinder, waiting_for_claims
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.groups.holds import GroupHolds, reserved_by_other, taken_by_other_run
from berth_server.placement.groups.trees import Trees
from berth_server.placement.writes.dispatcher import AT_ONCE, Dispatcher
from berth_server.state.reservations import End, Reservation, Reservations

_AWAIT_WRITE_SECONDS: Final = 300.0
"""How long a member stays reserved while it waits for its write to be sent."""


class _Binding(Frozen):
    """A hold that is being bound.

    The task returns errors instead of raising them, because there may be no caller to await it.
    """

    held: Sequence[Reservation]
    """The members' reservations. All have the same `owner` and `attempt_id`, and the root's UID as their `group`."""
    task: asyncio.Task[BindGroupResult | PlacementError]
    in_background: bool = False
    """Whether it waits for claims, which can take minutes."""


@dataclass(eq=False)
class GroupBinder:
    """Implements BindGroup. It sends no binding until enough members for the minimum are ready."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _trees: Trees
    _holds: GroupHolds
    _binder: Binder
    _pre_binder: PreBinder
    _dispatcher: Dispatcher
    _bindings: list[_Binding] = field(default_factory=list)
    """Oldest first. A tree has two entries if it gets a new hold while the previous one is still being bound."""
    store: Callable[[Sequence[Reservation]], Awaitable[None]] = field(init=False)
    """Stores a caller's hold for the next leader. `placement.callers` sets it."""

    async def bind(self, request: BindGroupRequest) -> BindGroupResult:
        """Recheck the owner's hold on a tree, then bind each member."""
        root = self._trees.root(await self._trees.find(request.what, request.read))
        self._attempts.of(request.attempt_id, None if root is None else root.uid)  # raises if the attempt is over
        if root is None:
            raise nothing_held(request)
        is_from_driver = bool(request.attempt_id)  # only a driver's calls belong to an attempt
        # `held` is the hold that is not committed yet, and `binding` the tree's newest task. Either may be missing.
        held = self._reservations.of_group(root.uid)
        binding = next((ongoing for ongoing in reversed(self._bindings) if ongoing.held[0].group == root.uid), None)
        # A request may name the tree by a member. If gang runs overlap in one PodGroup, that also selects the run.
        member = self._trees.member(request.what)
        being_bound = binding.held if binding else ()
        newest_hold = held or being_bound
        if self._holds.is_of_other_run(newest_hold, member):
            raise taken_by_other_run(root)
        # Only a hold that no task is binding needs a task. Otherwise the call is a repeat, and joins the earlier task.
        needs_task = held and held[0] not in being_bound
        if needs_task:
            own_hold = self._holds.own(root, request.owner)  # raises if the hold is another owner's
            binding = self._begin(root, own_hold, request.attempt_id)
        if binding is None:  # there is neither a hold nor a task
            return await self._already_bound(root, request)
        if binding.held[0].owner != request.owner:
            raise reserved_by_other(root)
        if binding.in_background and is_from_driver:
            # A driver must go on with other keys. The task continues without it.
            raise waiting_for_claims(root.title)
        result = await asyncio.shield(binding.task)
        if isinstance(result, PlacementError):
            raise result
        return result if is_from_driver else self._with_unbound(root, result, request.owner)

    def _with_unbound(self, root: Group, result: BindGroupResult, owner: str) -> BindGroupResult:
        """Add the members whose write an earlier call left unsettled. Without them, the gang would look complete."""
        listed = {member.item.uid for member in result.members}
        others = [
            reservation
            for reservation in self._holds.unbound(root)
            if reservation.owner == owner and reservation.item.uid not in listed
        ]
        # KEPT in the metadata says that the member's reservation stays.
        failure = Failure(Reason.BIND_IN_PROGRESS, "it is not bound yet: call BindGroup again.", {KEPT: "true"})
        return BindGroupResult([*result.members, *(_member(reservation.item, failure) for reservation in others)])

    def _begin(self, root: Group, held: Sequence[Reservation], attempt_id: str) -> _Binding:
        """Start the task that binds a hold."""
        name = f"bind {root.title}"
        if any(map(self._pre_binder.is_needed, held)):
            task = self._pre_binder.start(held, self._pre_bound(root, held), attempt_id, name)
            binding = _Binding(held, task, in_background=True)
        elif held[0].checked_generation == self._reader.state.generation and not self._must_store(root, held):
            # Nothing has changed since the decision, so the hold needs no recheck. Commit here and not in the task:
            # the task starts later, when a change of the state could have made the costly recheck necessary.
            binding = _Binding(held, asyncio.create_task(self._bind_all(self._commit(root)), name=name))
        else:
            binding = _Binding(held, asyncio.create_task(self._checked(root, held), name=name))
        if not binding.in_background:
            self._dispatcher.tasks.add(binding.task)
        self._bindings.append(binding)
        binding.task.add_done_callback(lambda _: self._bindings.remove(binding))
        return binding

    def _must_store(self, root: Group, held: Sequence[Reservation]) -> bool:
        """Whether the hold must be stored for the next leader before its first bind.

        That is so for a gang that is left to its caller. After a crash between two binds, no driver would complete it.
        """
        if not held[0].is_callers:
            return False
        groups_and_members: list[Group | Item] = [*self._trees.below(root), *(member.item for member in held)]
        # The label `berth.dev/placed-by` leaves a tree to its caller, and keeps the driver from trying it.
        return why_left_to_caller(self._reader, groups_and_members) is not None

    def _commit(self, root: Group) -> list[Reservation]:
        """Return the tree's reservations for binding. From here on, the end of one no longer ends the others."""
        return self._reservations.commit(root.uid, self._reader.clock.monotonic() + _AWAIT_WRITE_SECONDS)

    async def _pre_bound(self, root: Group, held: Sequence[Reservation]) -> BindGroupResult | PlacementError:
        """Run PreBind for all members, then bind those for which it succeeded."""
        failed: dict[Reservation, PlacementError] = {}

        async def pre_bind(member: Reservation) -> None:
            if error := await self._pre_binder.run(member):
                failed[member] = error
                self._leave_out(root, member)

        try:
            # Run the filters again before any claim is written. "bind" is the label under which a conflict is counted.
            await self._holds.confirm(root, held, stage="bind")
        except PlacementError as error:
            return error
        # Repeat, because a claim that was ready may have changed while others were still waiting.
        while waiting := [
            reservation for reservation in held if reservation not in failed and self._pre_binder.is_needed(reservation)
        ]:
            await asyncio.gather(*map(pre_bind, waiting))
        ready = [reservation for reservation in held if reservation not in failed]
        # The reservations of a hold end together, so one shows whether `_leave_out` has dropped the hold.
        has_hold = ready and self._reservations.get(ready[0].id)
        if failed and not has_hold:
            return next(iter(failed.values()))
        # From here on a shutdown must wait, or it would leave the gang half bound.
        result = await self._dispatcher.tasks.run(self._checked(root, ready))
        if isinstance(result, PlacementError):
            return result
        left_out = [_member(reservation.item, Failure.of(error)) for reservation, error in failed.items()]
        return BindGroupResult([*result.members, *left_out])

    def _leave_out(self, root: Group, member: Reservation) -> None:
        """Drop a member whose PreBind has failed, and the whole hold if a group then stays below its minimum."""
        if self._reservations.get(member.id) is None:
            return
        self._reservations.exclude(member, End.PRE_BIND_FAILED)
        state = self._reader.state
        own_group = state.groups.named(POD_GROUP, member.item.namespace, member.item.group or "")
        for group in (root, own_group):
            # `may_bind` says that the assigned and the reserved members reach the minimum.
            if group is None or not headcount(state, group).may_bind:
                self._reservations.drop_group(root.uid, End.PRE_BIND_FAILED)

    async def _checked(self, root: Group, held: Sequence[Reservation]) -> BindGroupResult | PlacementError:
        """Store the hold if necessary, run the filters again, and bind all members."""
        if self._must_store(root, held):
            # Storing takes a write for each member, and the hold must not expire meanwhile.
            for member in self._reservations.of_group(root.uid):
                self._reservations.renew(member, self._reader.clock.monotonic() + _AWAIT_WRITE_SECONDS)
            await self.store(held)
        try:
            await self._holds.confirm(root, held, stage="bind")
        except PlacementError as error:
            return error
        return await self._bind_all(self._commit(root))

    async def _bind_all(self, held: Sequence[Reservation]) -> BindGroupResult:
        """Bind the members, up to AT_ONCE at a time, and return their results in the order of `held`."""
        results: dict[str, MemberBound] = {}
        left = iter(held)
        pause = self._attempts.steps(held[0].attempt_id)  # lets other tasks run, and renews the attempt's lease
        await asyncio.gather(*(self._bind_remaining(left, results, pause) for _ in range(min(AT_ONCE, len(held)))))
        return BindGroupResult([results[reservation.id] for reservation in held])

    async def _bind_remaining(self, left: Iterator[Reservation], results: dict[str, MemberBound], pause: Pause) -> None:
        """Take members from `left`, which all workers share, and put their results into `results` by reservation ID."""
        # Each bind filters its member again. Pause before taking a member, so that they keep their order.
        await pause()
        for reservation in left:
            results[reservation.id] = await self._bind_member(reservation, reservation.attempt_id)
            self._attempts.extend(reservation.attempt_id, self._reader.clock.monotonic())
            await pause()

    async def _bind_member(self, reservation: Reservation, attempt_id: str = "") -> MemberBound:
        try:
            bound = await self._binder.bind(BindRequest(reservation.id, reservation.owner, attempt_id), with_group=True)
        except PlacementError as error:
            return _member(reservation.item, Failure.of(error))
        return _member(reservation.item, bound)

    async def _already_bound(self, root: Group, request: BindGroupRequest) -> BindGroupResult:
        """Answer a repeated call after the hold was bound. Raises PlacementError if the tree is below its minimum."""
        state = self._reader.state
        self._holds.own(root, request.owner)  # only for its errors
        if fault_of(state, root):
            raise nothing_held(request)  # the tree is invalid
        if not headcount(state, root).may_bind:
            raise nothing_held(request)  # the assigned and the reserved members do not reach the minimum
        # The UIDs of the members that share the PodGroup with the named member, but belong to another gang run.
        other_runs = self._trees.other_runs(self._trees.member(request.what))
        of_run = [item for item in self._holds.members(root) if item.uid not in other_runs]
        members = []
        for item, reservation in [(item, self._reservations.of_item(item.uid)) for item in of_run]:
            if item.holds_capacity:
                candidate = CandidateRef(item.assigned_name, state.occupancy.assigned_to(item) or "")
                members.append(_member(item, BindResult(BindOutcome.ALREADY_BOUND, candidate, item.version)))
            elif reservation is not None:
                members.append(await self._bind_member(reservation))
        if other_runs and not members:
            raise nothing_held(request)  # the minimum is that of another run
        return BindGroupResult(members)


def _member(item: Item, result: BindResult | Failure) -> MemberBound:
    return MemberBound(ExistingItem(item.kind, item.namespace, item.name, item.uid), result)


def nothing_held(request: BindGroupRequest) -> PlacementError:
    """Return the error for a tree that has no hold."""
    what = request.what
    return PlacementError(
        Reason.UNKNOWN_RESERVATION,
        f"{what.kind} {what.namespace}/{what.name} has no hold: it was never reserved, or its hold has ended."
        " Reserve the group first.",
        metadata={"kind": what.kind, "namespace": what.namespace, "name": what.name},
    )
