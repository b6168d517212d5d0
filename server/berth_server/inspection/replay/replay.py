"""Repeats each decision of a dump on the state in which it was made, and compares the results.

Live scheduling caches results for items with equal scheduling inputs. A replay runs every plugin instead, so it also
tests that cache. Each state is restored from the undo log and nothing is reserved, so a decision that comes out
differently does not affect the other decisions.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple

import msgspec
import numpy as np

from berth_server.api.decisions import Basis, Decision, Placement, Preempted, Result
from berth_server.api.results import Diagnosis
from berth_server.framework.choice import chosen
from berth_server.groups.algorithm.context import never
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.replay.dump import Dump
from berth_server.inspection.replay.restore import Restored
from berth_server.objects.clock import StoppedClock
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.placement.context import decision_results
from berth_server.placement.cycle.diagnosis import summarize
from berth_server.placement.cycle.rows import rejection_at
from berth_server.placement.groups.rejections import Rejections
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.validity import departed_for, misfit
from berth_server.placement.service import PlacementService
from berth_server.state.journal import Table


class Comparison(Enum):
    """What the replay of one decision found."""

    IDENTICAL = "identical"
    DIFFERENT = "different"
    FEASIBLE = "feasible"
    """The choice is a preemption or was not made on a single snapshot, but the filters accept its placements."""
    SKIPPED = "skipped"
    """The undo log lacks the decision's state, or the state changed while a preemption was checked."""


class Replayed(Frozen):
    """A recorded decision and its new result, which is None if it was skipped."""

    decision: Decision
    comparison: Comparison
    result: Result | None = None


class _ReplayStep(NamedTuple):
    """One check of a decision, on the state of `generation`."""

    generation: int
    decision: Decision
    placement: Placement | None
    """The one placement to run through the filters, or None to repeat the whole decision."""


async def replay(
    service: PlacementService, clock: StoppedClock, dump: Dump, progress: Callable[[int, int], None]
) -> list[Replayed]:
    """Replay every decision; return them oldest first. `service` must be empty and run on `clock`.

    Raises PlacementError INVALID_FIELD if `service` lacks a profile that was used.
    """
    restored = Restored(service, dump)
    # The undo log only leads backwards, so the newest step comes first.
    steps = sorted(_steps(dump), key=lambda step: step.generation, reverse=True)
    results: dict[str, Result] = {}
    for done, (generation, decision, placement) in enumerate(steps):
        progress(done, len(steps))
        restored.rewind(generation)
        clock.set(decision.wall, decision.monotonic)
        if decision.result.preemption is not None:
            results[decision.id] = await _check_preemption(service, decision, decision.result.preemption)
        elif placement is not None:
            # A group has a step for each placement. One rejection makes the whole decision differ.
            so_far = results.get(decision.id, decision.result)
            results[decision.id] = _rejected(service, placement, decision.profile) or so_far
        elif (root := service.state.groups.get(decision.uid)) is not None:
            results[decision.id] = await _decide_group(service, root, decision)
        else:
            results[decision.id] = _decide_item(service, decision)
    return [_compared(decision, results.get(decision.id)) for decision in dump.decisions]


def _steps(dump: Dump) -> Iterator[_ReplayStep]:
    """Yield the checks for each decision whose states the undo log can still restore.

    A decision that was made on one snapshot is repeated whole. Of any other, each placement is only run through the
    filters. That uses the state just before the placement was reserved, because the state can change between the
    reservations of a large group.
    """
    reserved_at = defaultdict(list)  # item UID -> the generations at which it was reserved
    for generation, table, uid, before in dump.journal:
        is_new_reservation = table is Table.HOLDS and before is None
        if is_new_reservation:
            reserved_at[uid].append(generation)
    for decision in dump.decisions:
        steps = []
        if decision.basis is Basis.SNAPSHOT:
            steps.append(_ReplayStep(decision.generation, decision, placement=None))
        else:
            for placement in decision.result.placements:
                earlier = (at for at in reserved_at[placement.uid] if at <= decision.generation)
                # The horizon is the oldest generation that the log can restore. -1 is below every horizon, so a
                # decision is skipped if the log has lost one of its reservations.
                steps.append(_ReplayStep(max(earlier, default=-1), decision, placement))
        if all(step.generation >= dump.header.horizon for step in steps):
            yield from steps


def _compared(decision: Decision, result: Result | None) -> Replayed:
    """Compare a decision with the `result` of its replay, which is None if the decision was skipped."""
    if result is None:
        return Replayed(decision, Comparison.SKIPPED)
    if msgspec.json.encode(result) != msgspec.json.encode(decision.result):
        return Replayed(decision, Comparison.DIFFERENT, result)
    is_repeated = decision.basis is Basis.SNAPSHOT and result.preemption is None
    return Replayed(decision, Comparison.IDENTICAL if is_repeated else Comparison.FEASIBLE, result)


async def _check_preemption(service: PlacementService, decision: Decision, preempted: Preempted) -> Result:
    """Check that the victims have a lower priority, and that the members fit without them.

    The choice itself is not repeated, because it depends on evictions in flight, which a dump does not have.
    """
    state = service.state
    priority = (state.groups.get(decision.uid) or state.items[decision.uid]).priority
    for victim in preempted.victims:
        if state.groups.priority_of(state.items[victim.uid]) >= priority:
            return _refused(f"{victim.name} does not have a lower priority")
    placed = [Placed(state.items[nomination.uid], nomination.candidate_uid) for nomination in preempted.nominations]
    # The plan did not count the `ignored` items, so they are treated as gone, like the victims.
    gone = [*preempted.ignored, *(victim.uid for victim in preempted.victims)]
    # The ended items whose devices and volumes the plan could treat as released.
    departed = departed_for(service.reader, (member.item for member in placed))
    # `never` is the pause: a replay has no other tasks to yield to.
    problem = await misfit(service.reader, decision.profile, placed, gone, never, departed)
    return _refused(problem) if problem else decision.result


def _decide_item(service: PlacementService, decision: Decision) -> Result:
    item = service.state.items[decision.uid]
    kind = service.reader.kind(item)
    cycle = service.reader.engine(decision.profile, item.kind).cycle(item, service.state.view(item))
    codes = cycle.filter()
    candidates_by_code = np.bincount(codes, minlength=1).tolist()
    diagnosis = summarize(cycle, candidates_by_code, kind)
    top_scoring = cycle.choose(codes)
    row = chosen(cycle, top_scoring)  # applies what overrides the scores, such as a nomination
    return decision_results.of_cycle(cycle, row, diagnosis)


async def _decide_group(service: PlacementService, root: Group, decision: Decision) -> Result:
    trees = Trees(service.reader)
    ready = trees.assembled(root)
    if not isinstance(ready, ReadyTree):
        return _refused(ready.message)
    # A decision does not say which of the overlapping runs of a gang it was about. So each run is evaluated, and one
    # that gives the recorded result is enough.
    results = []
    runs = [run async for run in trees.each_run(ready)]
    for run in runs or [ready]:
        outcome = await evaluate(trees.context(decision.profile), run.tree, Rejections(service.kinds))
        results.append(decision_results.of_group(service.state, outcome))
    recorded = msgspec.json.encode(decision.result)
    return next((result for result in results if msgspec.json.encode(result) == recorded), results[0])


def _rejected(service: PlacementService, placement: Placement, profile: str) -> Result | None:
    """Return a result with the rejection if the filters refuse a recorded placement, or None if they accept it."""
    item = service.state.items[placement.uid]
    cycle = service.reader.engine(profile, item.kind).cycle(item, service.state.view(item))
    row = cycle.view.columns.row_of_uid[placement.candidate_uid]
    if code := cycle.filter_one(row):
        return _refused(f"{item.name} does not fit on {placement.candidate}: {rejection_at(cycle, row, code).reason}")
    return None


def _refused(message: str) -> Result:
    """Return a result without placements, which differs from the recorded one and says why."""
    return Result((), Diagnosis(considered=0, feasible=0, reasons=(), message=message))
