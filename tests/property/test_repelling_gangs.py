"""Members with inter-pod terms get the same result from counting as from being placed one by one."""

from dataclasses import replace
from random import Random

import pytest

from berth_server.groups.algorithm import batch_placer, greedy
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.member_classes import MemberClasses
from berth_server.groups.algorithm.recheck import count_still_fitting
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import Composite, Leaf, leaves
from berth_server.placement.groups.nearest_miss import refusal_of
from testkit.objects.decoded import node, pod, state_of
from testkit.property.group_worlds import PODS, no_shapes, pods_context
from testkit.sampling import sampled
from testkit.seeds import base_seed

WORLDS = 150
REQUIRED, PREFERRED = (f"{each}DuringSchedulingIgnoredDuringExecution" for each in ("required", "preferred"))
chunks = pytest.mark.parametrize("chunk", sampled(range(12), 1))


def affinity(rng):
    def term(*keys):
        labels = rng.choice(({"app": "a"}, {"app": "a"}, {"app": "a"}, {"app": "b"}, {"index": "1"}))
        unknown = {"namespaceSelector": {"matchExpressions": [{"key": "x", "operator": "DoesNotExist"}]}}
        found = {"topologyKey": rng.choice(keys), "labelSelector": {"matchLabels": labels}}
        return found | unknown if rng.random() < 0.05 else found

    away = {REQUIRED: [term("host", "host", "host", "rack") for _ in range(rng.choice((0, 1, 1, 1, 2)))]}
    if rng.random() < 0.15:
        away[PREFERRED] = [{"weight": 50, "podAffinityTerm": term("host", "rack")}]
    return {"podAntiAffinity": away, "podAffinity": {REQUIRED: [term("rack")] if rng.random() < 0.1 else []}}


def world(rng):
    things = []
    for number in range(rng.randrange(3, 12)):
        labels = {"host": f"n{number}", "rack": rng.choice("abc")}
        labels = {key: value for key, value in labels.items() if rng.random() < 0.9}
        things.append(node(f"n{number}", labels=labels, room={"cpu": str(rng.randrange(1, 7))}))
        if rng.random() < 0.25:
            other = pod(f"x{number}", on=f"n{number}", affinity=affinity(rng))
            things.append(replace(other, labels={"app": rng.choice("ab")}))
    gangs = []
    for name in ("g", "h")[: rng.choice((1, 1, 2))]:
        size, is_indexed, app = rng.randrange(1, 7), rng.random() < 0.5, rng.choice("aaab")
        spec, members = {"affinity": affinity(rng), "cpu": rng.choice(("500m", "1"))}, []
        for number in range(size):
            spec = {"affinity": affinity(rng)} if rng.random() < 0.05 else spec
            labels = {"app": app} | ({"index": str(number)} if is_indexed else {})
            members.append(replace(pod(f"{name}{number}", **spec), labels=labels))
        things += members
        gangs.append(Leaf(name, rng.randrange(1, size + 1), tuple(members), key=rng.choice(("", "rack"))))
    return state_of(*things), gangs[0] if len(gangs) == 1 else Composite("c", rng.randrange(1, 3), tuple(gangs))


def worlds(chunk):
    for number in range(chunk * WORLDS, (chunk + 1) * WORLDS):
        rng = Random(f"{base_seed()}/repelling/{number}")
        yield number, rng, *world(rng)


def explain(cycle, rows, codes, first):
    """Describe only the first refusal, because members of one shape share the later descriptions."""
    return (codes.tolist(), refusal_of(PODS["Pod"], cycle, rows, codes, first=True)) if first else None


def first_rejections(outcome):
    rejected = (*outcome.rejected[:1], *(replace(each, why=None) for each in outcome.rejected[1:]))
    return replace(outcome, rejected=rejected, children=tuple(map(first_rejections, outcome.children)))


@pytest.mark.costly
@chunks
async def test_counting_equals_one_by_one(chunk, monkeypatch):
    counted = 0
    for number, rng, state, tree in worlds(chunk):
        with monkeypatch.context() as patch:
            patch.setattr(batch_placer, "MIN_MERGED", rng.choice((2, 8)))
            got = await evaluate(pods_context(state), tree, explain, search=False)
            patch.setattr(greedy, "classes_of", no_shapes)
            want = await evaluate(pods_context(state), tree, explain, search=False)
        assert first_rejections(got) == first_rejections(want), f"world {number}"
        members = next(iter(leaves(tree))).pending
        counted += bool(members[0].effects) and all(map(MemberClasses(pods_context(state), members[0]).add, members))
    assert counted >= WORLDS // 5


@pytest.mark.costly
@chunks
def test_the_recheck_equals_one_by_one(chunk, monkeypatch):
    answers = set()
    for number, rng, state, tree in worlds(chunk):
        members = next(iter(leaves(tree))).pending[:3]
        placed = [((), Placed(each, rng.choice(list(state.candidates)))) for each in members]
        got = count_still_fitting(pods_context(state), placed, lambda: False) == len(placed)
        with monkeypatch.context() as patch:
            patch.setattr(MemberClasses, "add", lambda *_: False)
            assert got == (count_still_fitting(pods_context(state), placed, lambda: False) == len(placed)), (
                f"world {number}"
            )
        answers.add(got)
    assert answers == {True, False}
