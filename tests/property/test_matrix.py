"""Compares Explain's matrix, in which every filter runs on every candidate, with the oracle."""

from collections import Counter
from random import Random

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from berth_server.inspection.explain.explainer import build_matrix
from testkit.builders import KINDS
from testkit.oracle.pods import filters, random_pods, rules, worlds
from testkit.oracle.rules import judge_by_all
from testkit.oracle.scores import PodScore
from testkit.oracle.worlds import random_world
from testkit.pods import stage
from testkit.property.engine_worlds import oracle_verdict, reader_of
from testkit.property.pod_service import objects_of
from testkit.seeds import base_seed

WORLDS = 250
ALL = 1000


@pytest.mark.slow
def test_the_matrix_agrees_with_the_oracle() -> None:
    """The matrix has every filter's rejections, and the scores of the feasible candidates with the best first."""
    rejected_twice = 0
    for seed in range(base_seed(), base_seed() + WORLDS):
        world = random_world(seed)
        reader = reader_of(world)
        for key in world.runs:
            item = reader.state.items[reader.state.item_uids["Run", *key]]
            if KINDS["Run"].eligibility.unevaluable(item) is not None:
                continue
            cycle = reader.new_cycle(item)
            shown = build_matrix(cycle, ALL)
            got = {
                row.scored.candidate.name: {each.plugin: each.reason for each in row.rejections} for row in shown.rows
            }
            want = judge_by_all(world.objects, world.as_of, key, reserved=world.reserved, unbound=world.unbound)
            assert got == dict(list(want.items())[:ALL]), f"world {seed}, Run {key}"
            rejected_twice += any(len(reasons) > 1 for reasons in want.values())
            scores = oracle_verdict(world, key).scores
            totals = {row.scored.candidate.name: row.scored.total for row in shown.rows if not row.rejections}
            assert totals == {name: score.total for name, score in scores.items()}
            for row in shown.rows[: len(totals)]:
                cells = {
                    each.plugin: (each.raw, each.normalized, each.normalized * each.weight)
                    for each in row.scored.scores
                }
                assert PodScore(cells, row.scored.total) == scores[row.scored.candidate.name]
            assert list(totals) == sorted(totals, key=lambda name: (-totals[name], name))
            few = build_matrix(cycle, 3)
            assert few.rows == shown.rows[:3]
            assert few.left_out == max(len(want) - 3, 0)
    assert rejected_twice > WORLDS / 10


@pytest.mark.slow
async def test_explain_agrees_with_the_oracle_on_pods(seed: int) -> None:
    """Compares all rejections, scores and counts, and checks that the main reason is the most frequent one."""
    seen: Counter[bool] = Counter()
    for number in range(100):
        rng = Random(f"{seed}/explain/{number}")
        world = worlds.world(rng)
        pods = [random_pods.pod(rng, f"new-{index}", world.claims) for index in range(3)]
        for pod in pods:
            pod["spec"]["schedulerName"] = "berth"
        harness = await stage(*objects_of(world), *pods)
        for pod in pods:
            item = ExistingItem("Pod", pod["metadata"]["namespace"], pod["metadata"]["name"])
            told, want = (
                await harness.inspector.explain(ExplainRequest(item, matrix_rows=ALL)),
                rules.judge(world, pod),
            )
            assert told.matrix is not None
            rows = {row.scored.candidate.name: row for row in told.matrix.rows}
            for node in world.nodes:
                row = rows[name := node["metadata"]["name"]]
                want_reasons = [each.reason for each in filters.rejections(world, pod, node)]
                assert [each.reason for each in row.rejections] == want_reasons, f"world {number}"
                assert {each.plugin: each.normalized for each in row.scored.scores} == want.scores.get(name, {})
            counts = Counter(each.reason for each in want.rejections.values())
            assert {each.reason: each.count for each in told.plan.diagnosis.reasons} == counts
            assert want.feasible or counts[told.reason] == max(counts.values())
            seen[bool(want.feasible)] += 1
    assert min(seen[True], seen[False]) > 10
