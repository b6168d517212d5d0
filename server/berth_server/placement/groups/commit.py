"""Turns a decision on a tree of groups into reservations: for all members that it places, or for none.

Thousands of reservations take too long for one step of the event loop, so they are checked and taken in chunks. If a
chunk no longer fits, the earlier ones are given back. Nothing here binds, and nobody may bind before the commit ends.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from berth_server.api.decisions import Basis
from berth_server.api.requests import ReserveGroupRequest
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.recheck import is_same, placed_leaves, still_fit, tree_holds
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.quota import check_quota
from berth_server.state.reservations import End, MemberAssignment, Reservation, Terms
from berth_server.state.trial import Trial

_Member = tuple[Region, Placed]


@dataclass(frozen=True, slots=True)
class GroupDecision:
    """An evaluated tree. `generation` of the state and `began` (wall, monotonic) are of the evaluation's start."""

    request: ReserveGroupRequest
    whole: ReadyTree
    outcome: Outcome
    generation: int
    began: tuple[int, float]


class GroupCommitter:
    """Commits one tree at a time, so two trees never hold a part of their room each."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._lock = asyncio.Lock()

    def record(self, decision: GroupDecision) -> str:
        """Add a decision to the history, and return its id."""
        core, request, whole = self._core, decision.request, decision.whole
        basis = Basis.INTERLEAVED if core.state.journal.changed_since(decision.generation) else Basis.SNAPSHOT
        root, result = whole.objects[whole.tree.uid], decision_results.of_group(core.state, decision.outcome)
        profile = request.read.profile or next(iter(core.reader.engines))
        decision_id = core.decisions.record(root, result, request.owner, profile, basis, decision.began)
        if (attempt := core.attempts.find(request.attempt_id)) is not None:
            attempt.decision_id = decision_id
        return decision_id

    async def commit(self, decision: GroupDecision) -> list[Reservation] | None:
        """Reserve what a decision places; None: something that it rests on has changed, and nothing is reserved.

        Raises PlacementError ATTEMPT_OVER, and as `check_quota` does.
        """
        core, request = self._core, decision.request
        held: list[Reservation] = []
        async with self._lock:
            if not request.attempt_id:
                check_quota(core, [each.item for each in decision.outcome.placed], request.owner)
            # A replay needs the state before the reservations. What can't be replayed is recorded once it has held.
            decision_id = "" if core.state.journal.changed_since(decision.generation) else self.record(decision)
            try:
                if await self._take(decision, held):
                    self._note(held, request.attempt_id, decision_id or self.record(decision))
                    return held
                pause = ShortSteps(self._core.clock)
                for some in chunks(held):
                    self._release(some)
                    await pause()
            except BaseException:
                self._release(held)
                raise
        return None

    async def _take(self, decision: GroupDecision, held: list[Reservation]) -> bool:
        whole, outcome, request = decision.whole, decision.outcome, decision.request
        core, state = self._core, self._core.state
        pause, profile = ShortSteps(core.clock), request.read.profile
        terms = Terms(whole.tree.uid, request.owner, core.clock.monotonic() + request.hold, core.clock.wall(), profile)
        *first, last = chunks([(leaf.region, each) for leaf in placed_leaves(outcome) for each in leaf.placed])

        def moved() -> bool:
            """Whether anything has changed since the decision began, other than by these reservations."""
            core.reader.run_due_timers()
            return state.generation != decision.generation + len(held)

        for some in first:
            if moved() and not self._fit(some, profile):
                return False
            held += core.reservations.hold_some(self._seats(some, request.attempt_id), terms)
            core.ingest.flush_events()
            await pause()
        if moved() and not (
            all(core.reservations.get(each.id) for each in held)
            and tree_holds(state, whole.objects, outcome)
            and self._fit(last, profile)
        ):
            return False
        held[:] = core.reservations.hold_all(self._seats(last, request.attempt_id), terms, held)
        core.ingest.flush_events()
        return True

    def _fit(self, members: Sequence[_Member], profile: str) -> bool:
        core = self._core
        for _, each in members:
            now = core.state.items.get(each.item.uid)
            if now is None or now.uid in core.state.holds or not is_same(now, each.item):
                return False
            if core.member_ineligibility(now) is not None:
                return False
        try:
            return still_fit(
                PlacementContext(core.state, core.reader.engines_of(profile), core.kinds, Trial(core.state)), members
            )
        except PluginError:
            return False  # the next evaluation reports it

    def _seats(self, members: Sequence[_Member], attempt_id: str) -> list[MemberAssignment]:
        core = self._core
        attempt = core.attempts.of(attempt_id)
        seats = []
        for _, each in members:
            part_id = ""
            if attempt is not None:
                part = core.attempts.part(attempt, each.item.uid)
                part.verdict, part_id = CycleStatus.RESERVED, part.id
            seats.append(
                MemberAssignment(core.state.items[each.item.uid], core.state.candidates[each.candidate], part_id)
            )
        return seats

    def _note(self, held: Sequence[Reservation], attempt_id: str, decision_id: str) -> None:
        for reservation in held:
            reservation.decision_id = decision_id
        attempt = self._core.attempts.of(attempt_id)
        if attempt is not None:
            attempt.verdict = CycleStatus.RESERVED
            self._core.queue.reserved(attempt.number, self._core.clock.monotonic())

    def _release(self, held: Sequence[Reservation]) -> None:
        for reservation in held:
            self._core.reservations.drop(reservation, End.REJECTED)
        self._core.ingest.flush_events()
