"""Gives a tree of groups its hold, in the cycle of `placer`.

The hold is the reservations of all placed members together. It usually belongs to the sender of the request. But if a
driver finds a place for a tree whose caller waits in line, the hold is made in that caller's name.

`GroupReserver` decides whose hold it is, and `GroupCommitter` then makes all its reservations, or none.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from berth_server.api.decisions import Basis
from berth_server.api.errors import PlacementError
from berth_server.api.group_results import GroupOutcome, PlanGroupResult
from berth_server.api.requests import ReserveGroupRequest
from berth_server.api.verdict import PLACED
from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.algorithm.recheck import (
    count_still_fitting,
    is_member_unchanged,
    is_tree_still_valid,
    placed_leaves,
    waivable_codes_by_member,
)
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.groups.model.tree import leaves
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context import decisions
from berth_server.placement.context.attempts import Attempt, Attempts, CycleResult, FinalOutcome
from berth_server.placement.context.decisions import DecisionRing
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.caller_limits import CallerLimits
from berth_server.placement.cycle.left_to_callers import (
    RESERVED_RETRY_SECONDS,
    hand_over_to_caller,
    keep_for_expected_caller,
    over_quota,
)
from berth_server.placement.cycle.parts import CycleParts
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.ownership import TreeOwnership
from berth_server.placement.groups.results import GroupCycleResult, build_conflict, build_reserved_response
from berth_server.placement.groups.trees import Trees
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import End, MemberAssignment, Reservation, TreeFields
from berth_server.state.reservations import Reservations

_Member = tuple[Region, Placed]
"""The topology domains to which a placed member's PodGroup is confined, and the member."""
_CHECK_FAILED: Final = 0
"""Returned instead of a count if a member no longer fits. `count_still_fitting` returns the same value in that case."""


class GroupDecision(Frozen):
    """An evaluated tree, with the request that led to it."""

    request: ReserveGroupRequest
    ready: ReadyTree
    outcome: Outcome
    generation: int
    """The state's generation when the evaluation started."""
    began: tuple[int, float]
    """The wall and monotonic time when the evaluation started."""


class OutcomeListener(Protocol):
    """Updates the conditions of a tree's groups."""

    def __call__(self, ready: ReadyTree, outcome: Outcome, suffix: str = "") -> None:
        """Take the outcome of an attempt. `suffix` is what PostFilter adds to the messages."""


@dataclass(eq=False)
class GroupReserver:
    """Renews and makes the holds of trees. An argument `attempt` is None unless the request is a driver's."""

    _context: ContextParts
    _cycle: CycleParts
    _trees: Trees
    _holds: GroupHolds
    _ownership: TreeOwnership
    _committer: "GroupCommitter"
    _report_outcome: OutcomeListener

    async def renew(
        self, root: Group, request: ReserveGroupRequest, attempt: Attempt | None
    ) -> GroupCycleResult | None:
        """Renew the tree's hold and return the result, or return None if the tree has no hold."""
        reader = self._context.reader
        try:
            named_member = None if attempt else self._trees.member(request.what)
            held = self._holds.checked_hold(root, request.owner, named_member)
        except PlacementError as error:
            return self._refuse_renewal(error, attempt)
        if not held:
            return None

        await self._holds.confirm(root, held, "reserve")
        for reservation in held:
            self._context.reservations.restart_ttl(reservation, request.hold, reader.clock.monotonic())

        message = f"{root.title} is reserved"
        plan = PlanGroupResult(reader.snapshot_of_all(), GroupOutcome.FITS, message=message, verdict=PLACED)
        response = build_reserved_response(reader.clock, request, plan, held)
        return CycleResult(FinalOutcome.NOTHING, replace(response, renewed=True))

    def _refuse_renewal(self, error: PlacementError, attempt: Attempt | None) -> GroupCycleResult:
        """Return the result for a hold that is somebody else's, or is being bound."""
        # The attempt of a tree gets one child attempt for each member that it reserves.
        has_attempt_reserved = attempt is not None and bool(attempt.children)
        if has_attempt_reserved:
            return CycleResult(FinalOutcome.NOTHING, error)  # the attempt is binding its own hold, and keeps its result
        until = self._context.reader.clock.monotonic() + RESERVED_RETRY_SECONDS
        return CycleResult(Wait(WaitReason.RESERVED_FOR_OTHER, until=until), error)

    async def reserve(
        self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause, attempt: Attempt | None
    ) -> GroupCycleResult:
        """Reserve a placement that fits, unless the cluster has changed since the evaluation."""
        request = decision.request
        if attempt:
            # Another scheduler may be binding to the same capacity.
            if postponed := self._cycle.foreign_items.postponed(
                attempt.uid, decision.outcome.placed, request.read.profile
            ):
                return postponed
            # A caller can come or go at every pause, so the check from before the evaluation is repeated.
            if refusal := self._ownership.refuse_driver(decision.ready):
                return refusal
            if handed_over := await self._hand_to_caller(decision, plan, pause):
                return handed_over

        held = await self._commit(decision, pause)
        if held is None:
            return build_conflict(decision.ready, plan)
        self._report_outcome(decision.ready, decision.outcome)
        response = build_reserved_response(self._context.reader.clock, request, plan, held)
        return CycleResult(FinalOutcome.RESERVED, response, decision_id=held[0].decision_id)

    async def _hand_to_caller(
        self, decision: GroupDecision, plan: PlanGroupResult, pause: Pause
    ) -> GroupCycleResult | None:
        """Give the placement that a driver has found to the tree's caller. Return None if the tree has no caller."""
        ready = decision.ready
        root = ready.objects[ready.tree.uid]
        callers_in_a_call = self._context.reader.waiters.with_open_call
        waiter = callers_in_a_call.get(root.uid)
        if waiter is None:
            # If a caller is between two calls, the places are kept until it is back.
            return keep_for_expected_caller(self._context, self._cycle.caller_limits, root, decision.outcome.placed)

        callers_request = replace(decision.request, owner=waiter.owner, hold=waiter.hold, attempt_id="")
        try:
            held = await self._commit(replace(decision, request=callers_request), pause)
        except PlacementError as error:
            return over_quota(self._context, error, root)

        # The commit pauses, so the caller may have left meanwhile.
        if held is None or callers_in_a_call.get(root.uid) is not waiter:
            self._context.reservations.drop_all(held or (), End.RELEASED)
            return build_conflict(ready, plan)
        self._report_outcome(ready, decision.outcome)
        return hand_over_to_caller(self._context, waiter, decision.request.attempt_id, root)

    async def _commit(self, decision: GroupDecision, pause: Pause) -> list[Reservation] | None:
        """Reserve the placed members, and return the reservations. Return None if the decision is no longer valid.

        Affinity and spread need to hold only as a member is placed. So each reservation records the rejections that are
        caused only by members placed after it, and the check before its bind ignores those.
        """
        context = self._trees.context(decision.request.read.profile, pause)
        try:
            waived_by_member = await waivable_codes_by_member(context, decision.outcome.placed)
        except PluginError:
            return None  # the next evaluation reports it
        await pause()

        held = await self._committer.commit(decision)
        if held is None:
            return None
        for reservation in held:
            reservation.waived = waived_by_member.get(reservation.item.uid, ())
        return held


@dataclass(eq=False)
class GroupCommitter:
    """Turns the decision for a tree of groups into reservations, either for all placed members or for none.

    `GroupReserver` calls this after an evaluation, during which the cluster may have changed. Thousands of reservations
    would block the event loop, so the members are handled in chunks:

    1. If the state has changed since the evaluation began, check that the members of the chunk still fit.
    2. Reserve the chunk, and yield to the event loop.
    3. Before the last chunk is reserved, check the tree itself and the earlier reservations too.

    If a check fails, the earlier chunks are released. No member may be bound until the commit has finished.

    The commit also records the decision, for watchers and replays. If the state is still the one that was evaluated,
    the record comes before the reservations. Otherwise it comes after the last one, and only if the commit succeeds.

    It commits one tree at a time. Otherwise two trees could each reserve part of the capacity that both need.
    """

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _decisions: DecisionRing
    _trees: Trees
    _caller_limits: CallerLimits
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def record(self, decision: GroupDecision) -> str:
        """Add a decision to the history, and return its id."""
        request = decision.request
        ready = decision.ready
        # The basis tells a replay whether the evaluation saw one state, or was interleaved with changes.
        basis = Basis.INTERLEAVED if self._reader.state.journal.changed_since(decision.generation) else Basis.SNAPSHOT
        root = ready.objects[ready.tree.uid]
        result = decisions.of_group(self._reader.state, decision.outcome)
        profile = self._choose_recorded_profile(ready, request.read.profile)
        return self._decisions.record(root, result, request.owner, profile, basis, decision.began)

    def _choose_recorded_profile(self, ready: ReadyTree, requested_profile: str) -> str:
        """Return the members' profile. A record has only one, so if they use several, return the requested one."""
        members = (item for leaf in leaves(ready.tree) for item in leaf.pending)
        profiles = {self._reader.profile_of(item, requested_profile).name for item in members}
        return profiles.pop() if len(profiles) == 1 else requested_profile

    async def commit(self, decision: GroupDecision) -> list[Reservation] | None:
        """Reserve the placed members. Return None, with nothing reserved, if the decision is no longer valid.

        Raises PlacementError ATTEMPT_OVER or TOO_MANY_HELD.
        """
        async with self._lock:
            self._check_quota(decision)

            # A replay needs the state from before the reservations, so record the decision now. But if the state has
            # changed since the evaluation started, no replay can repeat the decision. It is then recorded on success.
            is_replayable = not self._reader.state.journal.changed_since(decision.generation)
            decision_id = self.record(decision) if is_replayable else ""

            # `_reserve_in_chunks` fills this list in place, so that it is complete even if that call is cancelled.
            reserved_so_far: list[Reservation] = []
            try:
                if not await self._reserve_in_chunks(decision, reserved_so_far):
                    await self._release_in_chunks(reserved_so_far)
                    return None
                decision_id = decision_id or self.record(decision)
            except BaseException:
                self._reservations.drop_all(reserved_so_far, End.REJECTED)
                raise

            for reservation in reserved_so_far:
                reservation.decision_id = decision_id
            return reserved_so_far

    def _check_quota(self, decision: GroupDecision) -> None:
        """Raise PlacementError TOO_MANY_HELD if a caller would hold more than it may."""
        request = decision.request
        if request.attempt_id:
            return  # a driver is exempt, because the lease of its attempt bounds its hold
        members = [member.item for member in decision.outcome.placed]
        self._caller_limits.check(members, request.owner, replaced=decision.ready.tree.uid)

    async def _release_in_chunks(self, reserved_so_far: Sequence[Reservation]) -> None:
        pause = ShortSteps(self._reader.clock)
        for chunk in chunks(reserved_so_far):
            self._reservations.drop_all(chunk, End.REJECTED)
            await pause()

    async def _reserve_in_chunks(self, decision: GroupDecision, reserved_so_far: list[Reservation]) -> bool:
        """Reserve the members chunk by chunk, and add the reservations to `reserved_so_far`.

        Return False as soon as a check fails. The caller must then release what is in `reserved_so_far`.
        """
        request = decision.request
        pause = ShortSteps(self._reader.clock)
        tree_fields = self._build_tree_fields(decision)
        remaining_chunks = deque(chunks(_list_members(decision.outcome)))

        while True:
            chunk = remaining_chunks.popleft()
            if self._has_state_changed(decision, reserved_so_far):
                fitting_count = self._count_fitting(chunk, request.read.profile, pause)
                if fitting_count == _CHECK_FAILED:
                    return False
                if fitting_count < len(chunk):
                    # The time was up before the other members were checked, so they become the next chunk.
                    remaining_chunks.appendleft(chunk[fitting_count:])
                    chunk = chunk[:fitting_count]

            if not remaining_chunks:
                return self._reserve_last_chunk(decision, chunk, tree_fields, reserved_so_far)
            assignments = self._build_assignments(chunk, request.attempt_id)
            reserved_so_far += self._reservations.hold_some(assignments, tree_fields)
            await pause()

    def _reserve_last_chunk(
        self,
        decision: GroupDecision,
        chunk: Sequence[_Member],
        tree_fields: TreeFields,
        reserved_so_far: list[Reservation],
    ) -> bool:
        """Complete the hold. Return False if an earlier reservation has ended meanwhile, or a group has changed."""
        if self._has_state_changed(decision, reserved_so_far):
            if not all(self._reservations.get(reservation.id) for reservation in reserved_so_far):
                return False
            groups_still_match = is_tree_still_valid(self._reader.state, decision.ready.objects, decision.outcome)
            if not groups_still_match:
                return False

        assignments = self._build_assignments(chunk, decision.request.attempt_id)
        # `hold_all` returns the earlier reservations too. Assign in place, because the list is the caller's.
        reserved_so_far[:] = self._reservations.hold_all(assignments, tree_fields, reserved_so_far)
        return True

    def _build_tree_fields(self, decision: GroupDecision) -> TreeFields:
        request = decision.request
        return TreeFields(
            group=decision.ready.tree.uid,
            owner=request.owner,
            held_until=self._reader.clock.monotonic() + request.hold,
            wall=self._reader.clock.wall(),
            profile=request.read.profile,
            ttl=0.0 if request.attempt_id else request.hold,  # a driver reserves for one bind, and never renews
        )

    def _has_state_changed(self, decision: GroupDecision, reserved_so_far: Sequence[Reservation]) -> bool:
        """Whether the state has changed since the evaluation started, apart from the commit's own reservations."""
        # Each reservation raises the generation by one.
        return self._reader.state.generation != decision.generation + len(reserved_so_far)

    def _count_fitting(self, members: Sequence[_Member], profile: str, step: ShortSteps) -> int:
        """Check the members in order until the time of `step` is up. Return how many passed, or _CHECK_FAILED."""
        if not all(self._is_still_placeable(member.item) for _, member in members):
            return _CHECK_FAILED
        try:
            return count_still_fitting(self._trees.context(profile), members, step.is_used_up)
        except PluginError:
            return _CHECK_FAILED  # the next evaluation reports it

    def _is_still_placeable(self, evaluated: Item) -> bool:
        """Whether a member still exists as it was evaluated, is eligible, and has not been reserved by another."""
        state = self._reader.state
        current = state.items.get(evaluated.uid)
        if current is None or current.uid in state.reserved:
            return False
        return is_member_unchanged(current, evaluated) and not self._reader.member_ineligibility(current)

    def _build_assignments(self, members: Sequence[_Member], attempt_id: str) -> list[MemberAssignment]:
        """Return what to reserve for each member. In a driver's attempt, each member gets a child attempt too."""
        attempt = self._attempts.of(attempt_id)
        assignments = []
        for _, member in members:
            child_id = "" if attempt is None else self._attempts.start_child(attempt, member.item.uid).id
            item = self._reader.state.items[member.item.uid]
            candidate = self._reader.state.candidates[member.candidate]
            # `assumed` has the volumes and devices that the evaluation chose for the member.
            assignments.append(MemberAssignment(item, candidate, child_id, member.assumed))
        return assignments


def _list_members(outcome: Outcome) -> list[_Member]:
    """List the placed members in the order of the decision, in which a member follows its affinity target."""
    region_of_member = {}
    for leaf in placed_leaves(outcome):
        for member in leaf.placed:
            region_of_member[member.item.uid] = leaf.region
    # The target may be in another PodGroup, so the order of the leaves would not do.
    return [(region_of_member[member.item.uid], member) for member in outcome.placed]
