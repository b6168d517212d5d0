"""The choice of victims in small cases. tests/property/test_preemption.py has the recorded and the random worlds."""

import gzip
import json
from pathlib import Path
from random import Random

import pytest

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Placed
from berth_server.placement.preemption.search.filter_summaries import filter_summaries_of
from berth_server.placement.preemption.search.group_search import VictimSearch
from berth_server.placement.preemption.search.index import current_index
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.row_covers import ConstraintChecker
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import InFlight, Units, VictimRules
from berth_server.placement.preemption.search.work import FILTER_WORK, SEARCH_WORK
from testkit.builders import ago, metadata
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import budget_json, node_json, pod_json
from testkit.property.preemption_worlds import PRIORITY, CrowdedWorld, RandomWorld
from testkit.victims.preemption import World

WORLDS = json.loads(gzip.decompress((Path(__file__).parents[3] / "vectors/preemption.json.gz").read_bytes()))


def names(choice):
    return {f"{item.namespace}/{item.name}" for unit in choice.victims for item in unit.items}


async def test_pods_with_anti_affinity_to_the_gang_are_not_spared():
    """In world 044 the gang can start once the victims are gone."""
    world = World(WORLDS["044"]["objects"])
    choice = await world.choose(**WORLDS["044"]["preemptor"])
    for unit in choice.victims:
        for item in unit.items:
            world.state.remove_item(item.uid)
    assert _fits(world, (), [(each.item, each.candidate) for each in choice.placed])


async def test_a_terminating_pod_is_awaited_instead_of_a_victim():
    objects = [node_json("n1"), node_json("n2"), pod_json("job", cpu="2", priority=9)]
    objects += [pod_json("low", cpu="2", on="n1"), pod_json("going", cpu="2", on="n2", priority=5, terminating=True)]
    choice = await World(objects).choose("Pod", "ns", "job")
    assert (names(choice), [each.name for each in choice.awaited]) == (set(), ["going"])
    assert names(await World(objects).choose("Pod", "ns", "job", can_await=lambda _: False)) == {"ns/low"}


@pytest.mark.parametrize(("hard", "victims"), [(False, {"ns/low"}), (True, None)], ids=["soft", "hard"])
async def test_a_budget_forbids_an_eviction_only_if_it_is_hard(hard, victims):
    budget = {"kind": "PodDisruptionBudget", "metadata": metadata("b", "ns", "b", 1), "spec": {"selector": {}}}
    objects = [node_json(), pod_json("job", cpu="2", priority=9), pod_json("low", cpu="2", on="n1"), budget]
    choice = await World(objects).choose("Pod", "ns", "job", hard_budgets=hard)
    assert (choice and names(choice)) == victims


def _fits(world, gone, placement):
    context = world.context()
    for item in gone:
        context.trial.remove(item.uid)
    for item, candidate in placement:
        cycle = context.cycle(item)
        if cycle.filter_one(cycle.view.columns.row_of_uid[candidate]):
            return False
        context.trial.place(item, candidate)
    return True


async def test_a_terminating_pod_on_another_node_is_awaited_if_it_repels_the_preemptor():
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "job"}}}
    away = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    objects = [node_json("n1", labels={"zone": "z"}), node_json("n2", labels={"zone": "z"}, unschedulable=True)]
    objects += [pod_json("job", priority=9, labels={"app": "job"}), pod_json("other", on="n2", terminating=True)]
    choice = await World([*objects, pod_json("going", on="n2", terminating=True, affinity=away)]).choose(
        "Pod", "ns", "job"
    )
    assert (names(choice), [each.name for each in choice.awaited]) == (set(), ["going"])


def _member(name, node, group="g"):
    return member_pod(name, group, cpu="2", on=node)


PINNED = {"nodeSelector": {"pool": "full"}}
TIES = {
    "can-run-elsewhere": lambda spared, evicted: [
        pod_json("spared", cpu="2", on=spared, **PINNED),
        pod_json("evicted", cpu="2", on=evicted),
    ],
    "gang-stays-at-its-minimum": lambda spared, evicted: [
        *(pod_group(name, 1) for name in ("small", "large")),
        _member("spared", spared, "small"),
        _member("evicted", evicted, "large"),
        _member("sibling", "free", "large"),
    ],
    "gang-before-elsewhere": lambda spared, evicted: [
        pod_group("g", 1),
        _member("spared", spared),
        pod_json("evicted", cpu="2", on=evicted, **PINNED),
    ],
    "latest-start": lambda spared, evicted: [
        pod_json("spared", cpu="2", on=spared, status={"startTime": ago(50)}),
        pod_json("evicted", cpu="2", on=evicted, status={"startTime": ago(5)}),
    ],
}


@pytest.mark.parametrize("kind", ["Pod", "PodGroup"])
@pytest.mark.parametrize("nodes", [("n1", "n2"), ("n2", "n1")], ids=["first", "second"])
@pytest.mark.parametrize("running", TIES.values(), ids=TIES)
async def test_ties_between_equal_costs(running, nodes, kind):
    objects = [node_json("free", cpu="8"), *(node_json(each, labels={"pool": "full"}) for each in nodes)]
    if kind == "Pod":
        objects.append(pod_json("job", cpu="2", priority=9, **PINNED))
    else:
        objects += [pod_group("job", 2, priority=9), *(member_pod(each, "job", **PINNED) for each in "ab")]
    assert names(await World([*objects, *running(*nodes)]).choose(kind, "ns", "job")) == {"ns/evicted"}


@pytest.mark.costly
async def test_a_large_gang_finds_the_nodes_without_a_budget():
    """The index ranks the protected Nodes first, and there are more of them than one batch."""
    objects = [budget_json(app="safe"), pod_group("job", 12, priority=9)]
    objects += [member_pod(f"m{at}", "job", cpu="2") for at in range(12)]
    for at in range(40):
        objects += [node_json(f"a{at}"), pod_json(f"safe{at}", cpu="2", on=f"a{at}", labels={"app": "safe"})]
    for at in range(12):
        objects += [node_json(f"b{at}"), *(pod_json(f"{each}{at}", on=f"b{at}") for each in "xy")]
    world = World(objects)
    context, (tree, priority) = world.context(), world.preemptor("PodGroup", "ns", "job")
    scenario = Scenario(context, Units(world.state, priority, VictimRules()))
    index = await current_index(scenario.units, world.state.view(tree.pending[0]).pool, ["cpu", "pods"], context.pause)
    search = VictimSearch(await Problem.prepare(scenario, tree, {each.uid for each in tree.pending}, index))
    await search.run()
    assert search.best.cost == (0, 0, 24)


async def test_the_index_leaves_out_earlier_victims_until_they_are_spared():
    world = World([node_json("n"), pod_json("a", on="n", priority=1), pod_json("b", on="n", priority=2)])
    state, pause = world.state, world.context().pause
    victim = next(each for each in state.items.values() if each.name == "a")
    for evicting, priorities in ((set(), {1, 2}), ({victim.uid}, {2}), (set(), {1, 2})):
        index = await current_index(
            Units(state, 9, VictimRules(in_flight=InFlight(evicting))), state.view(victim).pool, ["cpu"], pause
        )
        assert set(index.arrays.count_by_priority) == priorities


@pytest.mark.parametrize("number", range(6))
async def test_a_search_on_a_small_cluster_runs_the_filters_a_bounded_number_of_times(number, monkeypatch):
    crowded = CrowdedWorld(Random(number), nodes=8)
    cycles = []
    cycle = PlacementContext.cycle
    monkeypatch.setattr(PlacementContext, "cycle", lambda *arguments: cycles.append(1) or cycle(*arguments))
    await World(crowded.objects).choose(crowded.kind, "ns", "job")
    assert 0 < len(cycles) <= 2 * SEARCH_WORK // FILTER_WORK


@pytest.mark.parametrize("number", range(8))
async def test_the_remembered_verdicts_are_those_of_the_filters(seed, number):
    """The checker leaves out the victims and members that cannot matter. The filters get all of them."""
    rng = Random(f"{seed}/{number}")
    generated = RandomWorld(rng, nodes=6, workloads=18, members=4, rules=True)
    world = World(generated.objects)
    members = [item for item in world.state.items.values() if not item.assigned]
    scenario = Scenario(world.context(), world.units(PRIORITY))
    filter_summaries = await filter_summaries_of(scenario.context, members, world.state.view(members[0]).columns)
    checker = ConstraintChecker(scenario, members, filter_summaries)
    nodes = sorted(world.state.candidates)
    units = list(dict.fromkeys(unit for node in nodes for unit in scenario.units.on(node)))
    for _ in range(40):
        victims = rng.sample(units, rng.randint(0, len(units)))
        member, *earlier = (Placed(item, rng.choice(nodes)) for item in rng.sample(members, len(members)))
        remembered = await checker.find_rejection(checker.circumstances(member, victims, earlier))
        real = await scenario.find_rejection(victims, earlier, member, filter_summaries[member.item.uid].capacity_codes)
        assert (remembered is None) == (real is None)
