"""Turns the decision for a tree of groups into reservations, either for all placed members or for none.

`GroupReserver` calls this after an evaluation, during which the cluster may have changed. Thousands of reservations
would block the event loop, so the members are handled in chunks:

1. If the state has changed since the evaluation began, check that the members of the chunk still fit.
2. Reserve the chunk, and yield to the event loop.
3. Before the last chunk is reserved, check the tree itself and the earlier reservations too.

If a check fails, the earlier chunks are released. No member may be bound until the commit has finished.

The commit also records the decision, for watchers and replays. If the state is still the one that was evaluated, the
record comes before the reservations. Otherwise it comes after the last one, and only if the commit succeeds.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.decisions import Basis
from berth_server.api.requests import ReserveGroupRequest
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import chunks
from berth_server.groups.algorithm.recheck import (
    count_still_fitting,
    is_member_unchanged,
    is_tree_still_valid,
    placed_leaves,
)
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.groups.model.tree import leaves
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.groups.trees import Trees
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


@dataclass(eq=False)
class GroupCommitter:
    """Commits one tree at a time. Otherwise two trees could each reserve part of the capacity that both need."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _decisions: DecisionRing
    _trees: Trees
    _quota: Quota
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def record(self, decision: GroupDecision) -> str:
        """Add a decision to the history, and return its id."""
        request = decision.request
        ready = decision.ready
        # The basis tells a replay whether the evaluation saw one state, or was interleaved with changes.
        basis = Basis.INTERLEAVED if self._reader.state.journal.changed_since(decision.generation) else Basis.SNAPSHOT
        root = ready.objects[ready.tree.uid]
        result = decision_results.of_group(self._reader.state, decision.outcome)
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
        self._quota.check(members, request.owner, replaced=decision.ready.tree.uid)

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
