"""Turns a decision on a tree of groups into reservations: for all members that it places, or for none.

Thousands of reservations take too long for one step of the event loop, so they are checked and taken in chunks. If a
chunk no longer fits, the earlier ones are given back. Nothing here binds, and nobody may bind before the commit ends.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from berth_server.api.decisions import Basis
from berth_server.api.requests import ReserveGroupRequest
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import chunks
from berth_server.groups.algorithm.recheck import is_same, placed_leaves, still_fit, tree_holds
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.quota import check_quota
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import End, MemberAssignment, Reservation, Reservations, Terms

_Member = tuple[Region, Placed]


@dataclass(frozen=True, slots=True)
class GroupDecision:
    """An evaluated tree. `generation` of the state and `began` (wall, monotonic) are of the evaluation's start."""

    request: ReserveGroupRequest
    ready: ReadyTree
    outcome: Outcome
    generation: int
    began: tuple[int, float]


@dataclass(eq=False)
class GroupCommitter:
    """Commits one tree at a time, so two trees never hold a part of their room each."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _decisions: DecisionRing
    _trees: Trees
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def record(self, decision: GroupDecision) -> str:
        """Add a decision to the history, and return its id."""
        request, ready = decision.request, decision.ready
        basis = Basis.INTERLEAVED if self._reader.state.journal.changed_since(decision.generation) else Basis.SNAPSHOT
        root, result = ready.objects[ready.tree.uid], decision_results.of_group(self._reader.state, decision.outcome)
        profile = request.read.profile or next(iter(self._reader.engines))
        return self._decisions.record(root, result, request.owner, profile, basis, decision.began)

    async def commit(self, decision: GroupDecision) -> list[Reservation] | None:
        """Reserve what a decision places; None: something that it rests on has changed, and nothing is reserved.

        Raises PlacementError ATTEMPT_OVER, and as `check_quota` does.
        """
        request = decision.request
        held: list[Reservation] = []
        async with self._lock:
            if not request.attempt_id:
                check_quota(
                    self._reader, self._reservations, [each.item for each in decision.outcome.placed], request.owner
                )
            # A replay needs the state before the reservations. What can't be replayed is recorded once it has held.
            decision_id = "" if self._reader.state.journal.changed_since(decision.generation) else self.record(decision)
            try:
                if await self._take(decision, held):
                    decision_id = decision_id or self.record(decision)
                    for reservation in held:
                        reservation.decision_id = decision_id
                    return held
                pause = ShortSteps(self._reader.clock)
                for some in chunks(held):
                    self._reservations.drop_all(some, End.REJECTED)
                    await pause()
            except BaseException:
                self._reservations.drop_all(held, End.REJECTED)
                raise
        return None

    async def _take(self, decision: GroupDecision, held: list[Reservation]) -> bool:
        ready, outcome, request = decision.ready, decision.outcome, decision.request
        state = self._reader.state
        pause, profile = ShortSteps(self._reader.clock), request.read.profile
        terms = Terms(
            ready.tree.uid,
            request.owner,
            self._reader.clock.monotonic() + request.hold,
            self._reader.clock.wall(),
            profile,
        )
        *first, last = chunks([(leaf.region, each) for leaf in placed_leaves(outcome) for each in leaf.placed])

        def moved() -> bool:
            """Whether anything has changed since the decision began, other than by these reservations."""
            return state.generation != decision.generation + len(held)

        for some in first:
            if moved() and not self._fit(some, profile):
                return False
            held += self._reservations.hold_some(self._assignments(some, request.attempt_id), terms)
            await pause()
        if moved() and not (
            all(self._reservations.get(each.id) for each in held)
            and tree_holds(state, ready.objects, outcome)
            and self._fit(last, profile)
        ):
            return False
        held[:] = self._reservations.hold_all(self._assignments(last, request.attempt_id), terms, held)
        return True

    def _fit(self, members: Sequence[_Member], profile: str) -> bool:
        for _, each in members:
            now = self._reader.state.items.get(each.item.uid)
            if now is None or now.uid in self._reader.state.holds or not is_same(now, each.item):
                return False
            if self._reader.member_ineligibility(now) is not None:
                return False
        try:
            return still_fit(self._trees.context(profile), members)
        except PluginError:
            return False  # the next evaluation reports it

    def _assignments(self, members: Sequence[_Member], attempt_id: str) -> list[MemberAssignment]:
        attempt = self._attempts.of(attempt_id)
        assignments = []
        for _, each in members:
            part_id = "" if attempt is None else self._attempts.part(attempt, each.item.uid).id
            assignments.append(
                MemberAssignment(
                    self._reader.state.items[each.item.uid], self._reader.state.candidates[each.candidate], part_id
                )
            )
        return assignments
