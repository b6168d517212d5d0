"""The choice of victims, against kube-scheduler's recorded verdicts and against exhaustive search."""

import gzip
import json
from itertools import combinations, product
from pathlib import Path
from random import Random

import pytest

from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.preemption.cost import NO_PRIORITY
from testkit.builders import metadata
from testkit.pods import node_json, pod_json
from testkit.preemption import World

WORLDS = json.loads(gzip.decompress((Path(__file__).parents[3] / "vectors/preemption.json.gz").read_bytes()))


def cost_by_hand(objects, victims):
    """Return [evictions beyond a budget, highest priority, Pods] from the JSON alone."""
    pods = [
        each for each in objects if each["kind"] == "Pod" and "{namespace}/{name}".format(**each["metadata"]) in victims
    ]
    budgets = [each for each in objects if each["kind"] == "PodDisruptionBudget"]
    left, beyond = [each["status"]["disruptionsAllowed"] for each in budgets], 0
    for meta in (each["metadata"] for each in sorted(pods, key=lambda pod: -pod["spec"]["priority"])):
        hit = [at for at, budget in enumerate(budgets) if _covers(budget, meta)]
        for at in hit:
            left[at] -= 1
        beyond += any(left[at] < 0 for at in hit)
    return [beyond, max((each["spec"]["priority"] for each in pods), default=NO_PRIORITY), len(pods)]


def _covers(budget, meta):
    selector, labels = budget["spec"].get("selector"), meta.get("labels", {})
    return (
        selector is not None
        and budget["metadata"]["namespace"] == meta["namespace"]
        and meta["name"] not in budget["status"].get("disruptedPods", {})
        and selector.get("matchLabels", {}).items() <= labels.items()
        and all(
            (labels.get(e["key"]) in e["values"]) == (e["operator"] == "In")
            for e in selector.get("matchExpressions", ())
        )
    )


def names(choice):
    return {f"{item.namespace}/{item.name}" for unit in choice.victims for item in unit.items}


async def test_recorded_worlds():
    """It is never worse than kube-scheduler, and finds at least 90 % of the known optima."""
    worse, missed, known = [], [], 0
    for number, recorded in WORLDS.items():
        kind, who = recorded["description"].split(":")[0], recorded["preemptor"]
        # The caller checks the policy Never. In world 044, kube-scheduler's victims do not let the gang start.
        if kind == "never" or number == "044":
            continue
        world = World(recorded["objects"])
        if kind == "surplus gang":
            for each in (await evaluate(world.context(), world.preemptor(**who)[0])).placed:
                world.state.hold(each.item, each.candidate)
        choice = await world.choose(**who)
        assert (choice is None) == (kind == "hopeless"), number
        if choice is None:
            continue
        cost = cost_by_hand(recorded["objects"], names(choice))
        if recorded["deterministic"] and cost > cost_by_hand(recorded["objects"], recorded["victims"]):
            worse.append((number, cost))
        if "optimum" in recorded:
            known += 1
            if cost > recorded["optimum"]["cheapest"]["cost"]:
                missed.append((number, cost, recorded["optimum"]["cheapest"]["cost"]))
    assert not worse
    assert len(missed) <= known // 10, missed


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
    assert names(await World(objects).choose("Pod", "ns", "job", stuck={"ns/going"})) == {"ns/low"}


@pytest.mark.parametrize(("hard", "victims"), [(False, {"ns/low"}), (True, None)], ids=["soft", "hard"])
async def test_a_budget_forbids_an_eviction_only_if_it_is_hard(hard, victims):
    budget = {"kind": "PodDisruptionBudget", "metadata": metadata("b", "ns", "b", 1), "spec": {"selector": {}}}
    objects = [node_json(), pod_json("job", cpu="2", priority=9), pod_json("low", cpu="2", on="n1"), budget]
    choice = await World(objects).choose("Pod", "ns", "job", hard_budgets=hard)
    assert (choice and names(choice)) == victims


def _group(name, priority, **spec):
    spec = {"schedulingPolicy": {"gang": {"minCount": 2}}, "priority": priority, **spec}
    return {"kind": "PodGroup", "metadata": metadata(name, "ns", f"group/{name}", 1), "spec": spec}


def _pod(rng, name, **spec):
    term = {
        "labelSelector": {"matchLabels": {"app": rng.choice("ab")}},
        "topologyKey": rng.choice(("zone", "kubernetes.io/hostname")),
    }
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    spread = [{**term, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
    rules = [
        {"affinity": {"podAntiAffinity": required}},
        {"affinity": {"podAffinity": required}},
        {"topologySpreadConstraints": spread},
    ]
    pod = pod_json(
        name, cpu=rng.choice("112"), labels={"app": rng.choice("ab")}, **rng.choice([{}, {}, {}, *rules]), **spec
    )
    if rng.random() < 0.3:
        pod["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return pod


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


@pytest.mark.parametrize("number", range(60))
async def test_random_worlds_against_exhaustive_search(number):
    """With affinity, spread and ports: the victims suffice, are whole units of lower priority, and none is needless."""
    rng = Random(number)
    objects = [node_json(f"n{each}", labels={"zone": f"z{each % 2}"}) for each in range(3)]
    objects += [_pod(rng, f"p{each}", on=f"n{each % 3}", priority=rng.choice((0, 1, 5))) for each in range(3)]
    objects += [_group("all", 1, disruptionMode={"all": {}}), _group("job", 5)]
    objects += [
        _pod(rng, f"g{each}", on=f"n{each}", priority=1, schedulingGroup={"podGroupName": "all"}) for each in range(2)
    ]
    link = [{}, {"schedulingGroup": {"podGroupName": "job"}}][number % 2]
    objects += [_pod(rng, name, priority=5, **link) for name in ["job", "job2"][: 1 + number % 2]]
    world, who = World(objects), ("PodGroup" if link else "Pod", "ns", "job")
    members = world.preemptor(*who)[0].pending
    units = [(world.pod("ns", "g0"), world.pod("ns", "g1"))]
    units += [(pod,) for each in range(3) if (pod := world.pod("ns", f"p{each}")).priority < 5]

    def suffice(some):
        places = product(world.state.candidates, repeat=len(members))
        return any(_fits(world, sum(some, ()), zip(members, each, strict=True)) for each in places)

    choice = await world.choose(*who)
    if choice is None:
        assert not any(suffice(some) for size in range(len(units) + 1) for some in combinations(units, size))
        return
    victims = [unit.items for unit in choice.victims]
    assert all(each in units for each in victims)
    assert _fits(world, sum(victims, ()), [(each.item, each.candidate) for each in choice.placed])
    assert not any(suffice([other for other in victims if other is not each]) for each in victims)
