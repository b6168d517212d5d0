"""Turns the decision for a tree of groups into reservations, either for all placed members or for none.

`GroupPlacer` calls this after an evaluation, during which the cluster may have changed. Thousands of reservations would
block the event loop, so the members are handled in chunks:

1. If the state has changed since the evaluation began, check that the members of the chunk still fit.
2. Reserve the chunk, and yield to the event loop.
3. Before the last chunk is reserved, check the tree itself and the earlier reservations too.

If a check fails, the earlier chunks are released. No member may be bound until the commit has finished.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from berth_server.api.decisions import Basis
from berth_server.api.requests import ReserveGroupRequest
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import chunks
from berth_server.groups.algorithm.recheck import is_same, placed_leaves, still_fit, tree_holds
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.groups.model.tree import leaves
from berth_server.objects.frozen import Frozen
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import End, MemberAssignment, Reservation, Reservations, Terms

_Member = tuple[Region, Placed]
"""A placed member, with the topology domains to which its PodGroup is confined."""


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
        members = (item for leaf in leaves(ready.tree) for item in leaf.pending)
        profiles = {self._reader.profile_of(item, request.read.profile).name for item in members}
        # A record has one profile. If the members use several, it gets the one that the request names.
        profile = profiles.pop() if len(profiles) == 1 else request.read.profile
        return self._decisions.record(root, result, request.owner, profile, basis, decision.began)

    async def commit(self, decision: GroupDecision) -> list[Reservation] | None:
        """Reserve the placed members. Return None, with nothing reserved, if the decision is no longer valid.

        Raises PlacementError ATTEMPT_OVER or TOO_MANY_HELD.
        """
        request = decision.request
        held: list[Reservation] = []
        async with self._lock:
            # The quota limits what a caller holds. A driver is exempt, because the lease of its attempt bounds its
            # hold.
            if not request.attempt_id:
                members = [member.item for member in decision.outcome.placed]
                self._quota.check(members, request.owner, replaced=decision.ready.tree.uid)
            # A replay needs the state from before the reservations, so record the decision now. If the state has
            # changed since the evaluation started, a replay cannot repeat the decision, so record it after a successful
            # commit.
            has_changed = self._reader.state.journal.changed_since(decision.generation)
            decision_id = "" if has_changed else self.record(decision)
            try:
                if await self._take(decision, held):
                    decision_id = decision_id or self.record(decision)
                    for reservation in held:
                        reservation.decision_id = decision_id
                    return held
                pause = ShortSteps(self._reader.clock)
                # A check has failed, so release the chunks that were reserved before it.
                for chunk in chunks(held):
                    self._reservations.drop_all(chunk, End.REJECTED)
                    await pause()
            except BaseException:
                self._reservations.drop_all(held, End.REJECTED)
                raise
        return None

    async def _take(self, decision: GroupDecision, held: list[Reservation]) -> bool:
        """Reserve the members chunk by chunk, and add the reservations to `held`.

        Return False as soon as a check fails. The caller must then release what is in `held`.
        """
        ready = decision.ready
        outcome = decision.outcome
        request = decision.request
        state = self._reader.state
        pause = ShortSteps(self._reader.clock)
        profile = request.read.profile
        terms = Terms(
            group=ready.tree.uid,
            owner=request.owner,
            held_until=self._reader.clock.monotonic() + request.hold,
            wall=self._reader.clock.wall(),
            profile=profile,
            term=0.0 if request.attempt_id else request.hold,  # a driver reserves for one bind, and never renews
        )
        # Keep the order of the decision, in which a member follows its affinity target even across PodGroups.
        regions = {member.item.uid: leaf.region for leaf in placed_leaves(outcome) for member in leaf.placed}
        remaining = deque(chunks([(regions[member.item.uid], member) for member in outcome.placed]))

        def has_changed() -> bool:
            """Whether the state has changed since the evaluation started, apart from these reservations."""
            # Each reservation raises the generation by one.
            return state.generation != decision.generation + len(held)

        while True:
            chunk = remaining.popleft()
            fitting = self._fitting(chunk, profile, pause) if has_changed() else len(chunk)
            if not fitting:
                return False
            if fitting < len(chunk):
                remaining.appendleft(chunk[fitting:])  # the time was up before these members were checked
            if not remaining:
                break
            held += self._reservations.hold_some(self._assignments(chunk[:fitting], request.attempt_id), terms)
            await pause()
        # The last chunk completes the hold. An earlier reservation may have ended during a pause, or a group may have
        # changed.
        if has_changed():
            if not all(self._reservations.get(reservation.id) for reservation in held):
                return False
            if not tree_holds(state, ready.objects, outcome):
                return False
        # `hold_all` returns the earlier reservations too. Assign in place, because the list is the caller's.
        held[:] = self._reservations.hold_all(self._assignments(chunk, request.attempt_id), terms, held)
        return True

    def _fitting(self, members: Sequence[_Member], profile: str, step: ShortSteps) -> int:
        """Check the members in order until the time of `step` is up. Return how many passed, or 0 if one failed."""
        for _, member in members:
            current = self._reader.state.items.get(member.item.uid)
            if current is None or current.uid in self._reader.state.reserved:
                return 0  # deleted, or reserved by somebody else, since the evaluation
            if not is_same(current, member.item):
                return 0
            if self._reader.member_ineligibility(current):
                return 0
        try:
            return still_fit(self._trees.context(profile), members, step.is_used_up)
        except PluginError:
            return 0  # the next evaluation reports it

    def _assignments(self, members: Sequence[_Member], attempt_id: str) -> list[MemberAssignment]:
        """Return what to reserve for each member. In a driver's attempt, each member gets a child attempt too."""
        attempt = self._attempts.of(attempt_id)
        assignments = []
        for _, member in members:
            part_id = "" if attempt is None else self._attempts.part(attempt, member.item.uid).id
            item = self._reader.state.items[member.item.uid]
            candidate = self._reader.state.candidates[member.candidate]
            # `assumed` has the volumes and devices that the evaluation chose for the member.
            assignments.append(MemberAssignment(item, candidate, part_id, member.assumed))
        return assignments
