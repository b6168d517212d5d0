"""The engine against the oracle: the same outcome, reasons, scores and choice on thousands of random worlds."""

import os

import numpy as np
import pytest

from berth_server.framework.score_overrides import choose_final_row
from berth_server.kinds.run.eligibility import RunEligibility
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.eligibility import AlreadyAssigned, Ineligible, Invalid, Member
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import diagnose_rows, summarize
from testkit.builders import KINDS
from testkit.oracle.rules import Verdict
from testkit.oracle.scores import PodScore
from testkit.oracle.worlds import REQUIRED_FEATURES, World, features, random_world
from testkit.property.engine_worlds import micros, oracle_verdict, reader_of
from testkit.sampling import sampled
from testkit.seeds import base_seed

CHUNKS = int(os.environ.get("BERTH_ORACLE_CHUNKS", "20"))
WORLDS_A_CHUNK = 260
LEAST_SHARE = 0.05


def eligibility(reader: Reader, item: Item, world: World) -> str:
    """Return the engine's eligibility result for the item, under the oracle's name for it."""
    match RunEligibility().ineligibility(item, wall=micros(world.as_of), monotonic=1000.0):
        case None:
            return "Eligible"
        case AlreadyAssigned():
            return "AlreadyAssigned"
        case Ineligible(why=why):
            return why.value
        case Invalid(violations=violations):
            return violations[0].reason
        case Member():
            return "MemberOfGroup"


def engine_verdict(reader: Reader, world: World, key: tuple[str, str]) -> Verdict:
    """Evaluate one Run with the engine, on both the fast path and the full path."""
    item = reader.state.items[reader.state.item_uids["Run", *key]]
    word = eligibility(reader, item, world)
    if KINDS["Run"].eligibility.unevaluable(item) is not None:
        return Verdict(word, {}, {}, None, 0, 0, "")
    cycle = reader.new_cycle(item)
    codes = cycle.filter()
    alone = [cycle.filter_one(row) for row in range(0, len(codes), 7)]
    assert alone == codes[::7].tolist(), "a row is judged otherwise alone than among all"
    ranked = cycle.score((codes == 0).nonzero()[0])
    names = cycle.view.columns.names
    engine = reader.engine("", "Run")
    # Three paths must choose the same row: the full ranking, the argmax, and the argmax from the class cache.
    choices = {ranked.best(), cycle.choose(codes), engine.decide(cycle).row, engine.decide(reader.new_cycle(item)).row}
    assert len(choices) == 1, f"the ways to choose disagree: {choices}"
    chosen = choose_final_row(cycle, choices.pop())
    scores = {}
    for position, row in enumerate(ranked.rows.tolist()):
        by_plugin = {
            plugin.NAME: (raw, int(normalized[position]), int(normalized[position]) * weight)
            for (plugin, weight), raw, normalized in zip(
                cycle.profile.scores, cycle.raw(row), ranked.normalized, strict=True
            )
        }
        scores[names[row]] = PodScore(by_plugin, int(ranked.total[position]))
    diagnosis = diagnose_rows(cycle, np.arange(len(codes)), codes, run_kind())
    summary = summarize(cycle, engine.decide(cycle).counts, run_kind())
    assert (summary.feasible, summary.message) == (diagnosis.feasible, diagnosis.message)
    return Verdict(
        eligibility=word,
        rejections={names[row]: cycle.profile.reasons[code - 1] for row, code in enumerate(codes.tolist()) if code},
        scores=scores,
        chosen=None if chosen < 0 else names[chosen],
        considered=diagnosis.considered,
        feasible=diagnosis.feasible,
        message=diagnosis.message,
    )


@pytest.mark.costly
@pytest.mark.parametrize("chunk", sampled(range(CHUNKS)))
def test_engine_agrees_with_the_oracle(chunk: int) -> None:
    """The engine and the oracle agree on every random world, whichever kind is listed first."""
    first = base_seed() + chunk * WORLDS_A_CHUNK
    for seed in range(first, first + WORLDS_A_CHUNK):
        world = random_world(seed)
        kinds = (
            ("Run", "PersistentWorkspace", "Pod", "Node") if seed % 2 else ("Node", "Pod", "PersistentWorkspace", "Run")
        )
        reader = reader_of(world, kinds)
        for key in world.runs:
            want = oracle_verdict(world, key)
            assert engine_verdict(reader, world, key) == want, f"world {seed}, Run {key}"


@pytest.mark.slow
def test_the_worlds_cover_what_they_promise() -> None:
    """Each situation in REQUIRED_FEATURES occurs in at least 5 % of this run's worlds."""
    seen: dict[str, int] = dict.fromkeys(REQUIRED_FEATURES, 0)
    count = 400
    for seed in range(base_seed(), base_seed() + count):
        world = random_world(seed)
        for feature in features(world, [oracle_verdict(world, key) for key in world.runs]):
            seen[feature] = seen.get(feature, 0) + 1
    rare = {feature: seen[feature] / count for feature in REQUIRED_FEATURES if seen[feature] < LEAST_SHARE * count}
    assert not rare
