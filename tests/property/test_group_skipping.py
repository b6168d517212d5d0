"""Skipping domains changes no decision, and counting never rules out a domain in which a group fits."""

from random import Random

import pytest

from berth_server.groups.algorithm import greedy, search
from berth_server.groups.algorithm.bounds import regions_worth_trying
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import OutcomeCode, SearchEnd
from testkit.groups.group_objects import RACK, member_pod, pod_group, stage
from testkit.groups.members import Pods
from testkit.pods import pod_json
from testkit.property.group_worlds import dependent_gangs, no_shapes, pods_context, where
from testkit.sampling import sampled
from testkit.seeds import base_seed

WORLDS = 100
chunks = pytest.mark.parametrize("chunk", sampled(range(8), 1))


def worlds(chunk):
    for number in range(chunk * WORLDS, (chunk + 1) * WORLDS):
        yield number, *dependent_gangs(Random(base_seed() * 100_003 + number))


@pytest.mark.costly
@chunks
async def test_skipping_gives_the_same_decision(chunk):
    skipped = 0
    for number, state, tree in worlds(chunk):
        every, some = [await evaluate(pods_context(state), tree, search=False, skip=skip) for skip in (False, True)]
        want = (every.verdict, every.region, every.message, where(every))
        assert (some.verdict, some.region, some.message, where(some)) == want, f"world {number}"
        skipped += len(some.tried) < len(every.tried)
    assert skipped >= WORLDS // 10


@pytest.mark.costly
@chunks
async def test_the_search_finds_nothing_in_a_domain_that_is_ruled_out(chunk, monkeypatch):
    ruled_out = 0
    monkeypatch.setattr(search, "STEPS", 100)
    for number, state, tree in worlds(chunk):
        context = pods_context(state)
        places = context.regions_for(tree, ())
        hopeless = sorted(set(places) - set(await regions_worth_trying(context, tree, places)))
        ruled_out += len(hopeless)
        tried = (await evaluate(context, tree, search=False)).tried
        assert not [each for each in tried if each.verdict is OutcomeCode.FITS and each.region in hopeless], number

        async def only_hopeless(*_, hopeless=hopeless):
            return hopeless

        monkeypatch.setattr(search, "regions_worth_trying", only_hopeless)
        assert isinstance(await search.search(context, tree), SearchEnd), f"world {number}"
    assert ruled_out >= WORLDS // 4


APART = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "x"}}}
RULES = {
    "anti-affinity": {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}},
    "host port": {"containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]},
}


def racks(*sizes):
    names = [(f"r{rack}", f"n{rack}-{number}") for rack, size in enumerate(sizes) for number in range(size)]
    return [thing for rack, name in names for thing in Pods().place(name, 8, rack=rack)]


def gang(rule, size=3):
    members = [member_pod(f"m{n}", labels={"app": "x", "index": str(n)}, **RULES[rule]) for n in range(size)]
    return [pod_group(minimum=size, key=RACK), *members]


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize(("sizes", "placed"), [((2, 2, 3, 3, 2), 3), ((2,) * 5, 0)], ids=["fits", "hopeless"])
async def test_the_driver_places_members_in_one_rack_only(rule, sizes, placed, monkeypatch):
    filled, fill = set(), greedy.fill_sharing
    monkeypatch.setattr(greedy, "classes_of", no_shapes)
    monkeypatch.setattr(greedy, "fill_sharing", lambda *given: filled.add(given[2]) or fill(*given))
    harness = await stage(*racks(*sizes), *gang(rule))
    await harness.drive()
    assert (len(Pods().placed(harness)), len(filled)) == (placed, 1)


@pytest.mark.parametrize("rule", RULES)
async def test_a_change_in_a_skipped_rack_wakes_the_gang(rule):
    """The first rack is cordoned, so its reasons do not include the conflict in the second."""
    nodes = racks(3, 3)
    for node in nodes[:3]:
        node["spec"] = {"unschedulable": True}
    harness = await stage(*nodes, pod_json("other", labels={"app": "x"}, on="n1-0", **RULES[rule]), *gang(rule))
    await harness.drive()
    assert list(Pods().placed(harness)) == ["other"]
    await harness.delete("Pod", "other")
    harness.pump()
    await harness.advance(2)
    await harness.drive()
    assert sorted(Pods().placed(harness)) == ["m0", "m1", "m2"]
