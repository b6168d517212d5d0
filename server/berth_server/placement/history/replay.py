"""Makes the decisions of a dump again, each on the state that it was made on, and compares the results.

Items take the full path through every plugin, not the class cache that the live server used, so a replay also tests
that cache. Nothing is reserved: the next state comes from the undo log, and one difference does not cause others.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from enum import Enum

import msgspec
import numpy as np

from berth_server.groups.assembly import Whole
from berth_server.groups.evaluation import evaluate
from berth_server.groups.ground import Ground
from berth_server.objects.clock import StoppedClock
from berth_server.objects.group import Group
from berth_server.placement.answers import Diagnosis
from berth_server.placement.core import Core
from berth_server.placement.decide.diagnosis import summarize
from berth_server.placement.decide.read import chosen, rejection_at
from berth_server.placement.decide.rejections import Rejections
from berth_server.placement.decide.trees import Trees
from berth_server.placement.decisions import Basis, Decision, Result
from berth_server.placement.history import results
from berth_server.placement.history.dump import Dump
from berth_server.placement.history.restore import Restored
from berth_server.state.trial import Trial


class Comparison(Enum):
    """What the replay of one decision found."""

    IDENTICAL = "identical"
    DIFFERENT = "different"
    FEASIBLE = "feasible"
    """The choice cannot be repeated (see Basis), but the filters accept it again."""
    SKIPPED = "skipped"
    """The state that it was made on cannot be restored."""


@dataclass(frozen=True, slots=True)
class Replayed:
    """A recorded decision and its new result, which is None if it was skipped."""

    decision: Decision
    comparison: Comparison
    result: Result | None = None


async def replay(core: Core, clock: StoppedClock, dump: Dump) -> AsyncIterator[Replayed]:
    """Yield the replay of every decision, newest first. `core` must be empty and run on `clock`.

    Raises PlacementError INVALID_FIELD if `core` lacks a profile that was used.
    """
    restored = Restored(core, dump)
    for decision in reversed(dump.decisions):
        is_repeatable = decision.basis is Basis.SNAPSHOT
        if decision.generation < dump.header.horizon or not (is_repeatable or decision.result.placements):
            yield Replayed(decision, Comparison.SKIPPED)
            continue
        restored.rewind(decision.generation)
        clock.set(decision.wall, decision.monotonic)
        if not is_repeatable:
            result = _filter(core, decision)
        elif (root := core.state.groups.get(decision.uid)) is not None:
            result = await _decide_group(core, root, decision.profile)
        else:
            result = _decide_item(core, decision)
        if msgspec.json.encode(result) != msgspec.json.encode(decision.result):
            yield Replayed(decision, Comparison.DIFFERENT, result)
        else:
            yield Replayed(decision, Comparison.IDENTICAL if is_repeatable else Comparison.FEASIBLE, result)


def _decide_item(core: Core, decision: Decision) -> Result:
    item = core.state.items[decision.uid]
    kind, cycle = core.kind(item), core.reader.engine(decision.profile, item.kind).cycle(item, core.state.view(item))
    codes = cycle.filter()
    diagnosis = summarize(cycle, np.bincount(codes, minlength=1).tolist(), kind.WORDS)
    return results.of_cycle(cycle, chosen(kind, cycle, cycle.choose(codes)), diagnosis)


async def _decide_group(core: Core, root: Group, profile: str) -> Result:
    whole = Trees(core).assembled(root)
    if not isinstance(whole, Whole):
        return _refused(whole.message)
    ground = Ground(core.state, core.reader.engines_of(profile), core.kinds, Trial(core.state))
    return results.of_group(core.state, await evaluate(ground, whole.tree, Rejections(core, None)))


def _filter(core: Core, decision: Decision) -> Result:
    """Return the recorded result if the filters accept each placement after those before it."""
    trial = Trial(core.state)
    for each in decision.result.placements:
        item = core.state.items[each.uid]
        cycle = core.reader.engine(decision.profile, item.kind).cycle(item, trial.view(item))
        row = cycle.view.columns.row_of_uid[each.candidate_uid]
        if code := cycle.judge(row):
            return _refused(f"{each.name} does not fit on {each.candidate}: {rejection_at(cycle, row, code).reason}")
        trial.place(item, each.candidate_uid)
    return decision.result


def _refused(message: str) -> Result:
    return Result((), Diagnosis(0, 0, (), message))
