"""Repeats each decision of a dump on the state in which it was made, and compares the results.

Live scheduling caches results for items with equal scheduling inputs. A replay runs every plugin instead, so it also
tests that cache. Each state is restored from the undo log and nothing is reserved, so a decision that comes out
differently does not affect the other decisions.

How much can be repeated depends on the decision:

- One that was made on a single snapshot, for an item or a tree, is repeated whole.
- Of a tree that was placed while the state changed, each placement is only run through the filters.
- Of a preemption, only the priorities of the victims are checked, and that the preemptor fits without them.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import Enum
from typing import Final, NamedTuple

import msgspec
import numpy as np

from berth_server.api.decisions import Basis, Decision, Placement, Preempted, Result
from berth_server.api.results import Diagnosis
from berth_server.framework.score_overrides import choose_final_row
from berth_server.groups.algorithm.context import never
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.replay.dump import Dump
from berth_server.inspection.replay.old_values import without_lost_workspace
from berth_server.inspection.replay.restore import StateRewinder, load_dump
from berth_server.objects.clock import StoppedClock
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.placement.context import decisions
from berth_server.placement.cycle.diagnosis import summarize
from berth_server.placement.cycle.result_builders import rejection_at
from berth_server.placement.groups.rejections import Rejections
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.validity import departed_for, misfit
from berth_server.placement.service import PlacementService
from berth_server.state.journal import Table

_LOST_GENERATION: Final = -1
"""Stands for a generation that the undo log no longer has. It is older than any that the log can restore."""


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
    load_dump(service, dump)
    rewinder = StateRewinder(service, dump)
    # The undo log only leads backwards, so the newest step comes first.
    steps = sorted(_plan_steps(dump), key=lambda step: step.generation, reverse=True)
    results: dict[str, Result] = {}
    for done_count, step in enumerate(steps):
        progress(done_count, len(steps))
        decision = step.decision
        rewinder.rewind(step.generation)
        clock.set(decision.wall, decision.monotonic)
        result_so_far = results.get(decision.id, decision.result)
        results[decision.id] = await _run_step(service, step, result_so_far)

    if not dump.header.detects_workspace_binding:
        results = {decision_id: without_lost_workspace(result) for decision_id, result in results.items()}
    return [_compare(decision, results.get(decision.id)) for decision in dump.decisions]


def _plan_steps(dump: Dump) -> Iterator[_ReplayStep]:
    """Yield the checks for each decision whose states the undo log can still restore."""
    generations_by_item = _generations_of_reservations(dump)
    oldest_restorable = dump.header.horizon
    for decision in dump.decisions:
        steps = _steps_of_decision(decision, generations_by_item)
        if all(step.generation >= oldest_restorable for step in steps):
            yield from steps


def _generations_of_reservations(dump: Dump) -> dict[str, list[int]]:
    """Return the generations at which each item was reserved, by its UID."""
    generations_by_item = defaultdict(list)
    for generation, table, uid, replaced in dump.journal:
        # The table RESERVATIONS is indexed by the UID of the item.
        is_new_reservation = table is Table.RESERVATIONS and replaced is None
        if is_new_reservation:
            generations_by_item[uid].append(generation)
    return generations_by_item


def _steps_of_decision(decision: Decision, generations_by_item: dict[str, list[int]]) -> list[_ReplayStep]:
    """Return the checks for one decision.

    A decision that was made on one snapshot is repeated whole. Of any other, each placement is only run through the
    filters. That uses the state just before the placement was reserved, because the state can change between the
    reservations of a large group.
    """
    if decision.basis is Basis.SNAPSHOT:
        return [_ReplayStep(decision.generation, decision, placement=None)]
    steps = []
    for placement in decision.result.placements:
        generations = generations_by_item.get(placement.uid, [])
        until_decision = [generation for generation in generations if generation <= decision.generation]
        reserved_at = max(until_decision, default=_LOST_GENERATION)
        steps.append(_ReplayStep(reserved_at, decision, placement))
    return steps


async def _run_step(service: PlacementService, step: _ReplayStep, result_so_far: Result) -> Result:
    """Run one check on the restored state, and return the decision's result after it."""
    decision = step.decision
    if decision.result.preemption is not None:
        return await _check_preemption(service, decision, decision.result.preemption)
    if step.placement is not None:
        # A group has a step for each placement. One rejection makes the whole decision differ.
        rejection = _rejection_of_placement(service, step.placement, decision.profile)
        return rejection or result_so_far
    root = service.state.groups.get(decision.uid)
    if root is not None:
        return await _decide_group(service, root, decision)
    return _decide_item(service, decision)


def _compare(decision: Decision, result: Result | None) -> Replayed:
    """Compare a decision with the `result` of its replay, which is None if the decision was skipped."""
    if result is None:
        return Replayed(decision, Comparison.SKIPPED)
    if not _is_recorded_result(result, decision):
        return Replayed(decision, Comparison.DIFFERENT, result)
    was_repeated_whole = decision.basis is Basis.SNAPSHOT and result.preemption is None
    if was_repeated_whole:
        return Replayed(decision, Comparison.IDENTICAL, result)
    return Replayed(decision, Comparison.FEASIBLE, result)


def _is_recorded_result(result: Result, decision: Decision) -> bool:
    return msgspec.json.encode(result) == msgspec.json.encode(decision.result)


async def _check_preemption(service: PlacementService, decision: Decision, preempted: Preempted) -> Result:
    """Check that the victims have a lower priority, and that the members fit without them.

    The choice itself is not repeated, because it depends on evictions in flight, which a dump does not have.
    """
    state = service.state
    preemptor = state.groups.get(decision.uid) or state.items[decision.uid]
    for victim in preempted.victims:
        if state.groups.priority_of(state.items[victim.uid]) >= preemptor.priority:
            return _result_of_refusal(f"{victim.name} does not have a lower priority")

    placed = [Placed(state.items[nomination.uid], nomination.candidate_uid) for nomination in preempted.nominations]
    # The plan did not count the `ignored` items, so they are treated as gone, like the victims.
    gone = [*preempted.ignored, *(victim.uid for victim in preempted.victims)]
    # The ended items whose devices and volumes the plan could treat as released.
    departed = departed_for(service.reader, (member.item for member in placed))
    # `never` is the pause: a replay has no other tasks to yield to.
    problem = await misfit(service.reader, decision.profile, placed, gone, never, departed)
    return _result_of_refusal(problem) if problem else decision.result


def _decide_item(service: PlacementService, decision: Decision) -> Result:
    item = service.state.items[decision.uid]
    kind = service.reader.kind(item)
    cycle = service.reader.engine(decision.profile, item.kind).cycle(item, service.state.view(item))
    codes = cycle.filter()
    candidates_by_code = np.bincount(codes, minlength=1).tolist()
    diagnosis = summarize(cycle, candidates_by_code, kind)
    top_scoring = cycle.choose(codes)
    row = choose_final_row(cycle, top_scoring)  # applies what overrides the scores, such as a nomination
    return decisions.of_cycle(cycle, row, diagnosis)


async def _decide_group(service: PlacementService, root: Group, decision: Decision) -> Result:
    trees = Trees(service.reader)
    ready = trees.assembled(root)
    if not isinstance(ready, ReadyTree):
        return _result_of_refusal(ready.message)
    # A decision does not say which of the overlapping runs of a gang it was about. So each run is evaluated, and one
    # that gives the recorded result is enough.
    results = []
    runs = [run async for run in trees.each_execution(ready)]
    for run in runs or [ready]:
        outcome = await evaluate(trees.context(decision.profile), run.tree, Rejections(service.kinds))
        results.append(decisions.of_group(service.state, outcome))
    for result in results:
        if _is_recorded_result(result, decision):
            return result
    return results[0]


def _rejection_of_placement(service: PlacementService, placement: Placement, profile: str) -> Result | None:
    """Return a result with the rejection if the filters refuse a recorded placement, or None if they accept it."""
    item = service.state.items[placement.uid]
    cycle = service.reader.engine(profile, item.kind).cycle(item, service.state.view(item))
    row = cycle.view.columns.row_of_uid[placement.candidate_uid]
    code = cycle.filter_one(row)
    if code == 0:  # no filter rejects it
        return None
    reason = rejection_at(cycle, row, code).reason
    return _result_of_refusal(f"{item.name} does not fit on {placement.candidate}: {reason}")


def _result_of_refusal(message: str) -> Result:
    """Return a result without placements, which differs from the recorded one and says why."""
    return Result((), Diagnosis(considered=0, feasible=0, reasons=(), message=message))
