"""The search for a Pod without a group, among Pods that all differ: its bounds, its index, its victims and its work."""

from dataclasses import replace
from itertools import combinations
from random import Random

import numpy as np
import pytest

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Placed
from berth_server.placement.preemption.search.capacity import least_costs
from berth_server.placement.preemption.search.cost import cost_of
from berth_server.placement.preemption.search.index import current_index
from berth_server.placement.preemption.search.item_arrays import ItemTable
from berth_server.placement.preemption.search.item_search import MAX_SAMPLE, MAX_SEARCHED
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import InFlight, Units, VictimRules
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import budget_json, node_json, pod_json
from testkit.victims.preempting import ALL
from testkit.victims.preemption import World

APPS = "abcdefgh"
TERM = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "a"}}}
APART = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}


def requesting(cpu, memory):
    return [{"name": "main", "resources": {"requests": {"cpu": f"{cpu}m", "memory": f"{memory}Mi"}}}]


def full_node(rng, name, size=12):
    cpus = rng.choices([100, 250, 500, 1000, 2000], k=size)
    pods = [
        pod_json(
            f"{name}-{at}",
            on=name,
            priority=rng.randrange(3),
            labels={"app": rng.choice(APPS)},
            containers=requesting(cpu, rng.randrange(100, 680)),
        )
        for at, cpu in enumerate(cpus)
    ]
    return [node_json(name, cpu=f"{sum(cpus)}m"), *pods]


def varied(rng, nodes, size=12):
    return [thing for number in range(nodes) for thing in full_node(rng, f"n{number}", size)]


@pytest.mark.parametrize("resources", [1, 2], ids=["one-resource-exactly", "two-resources"])
def test_bounds_against_all_subsets(seed, resources):
    rng, shape = np.random.default_rng(Random(seed).getrandbits(32)), (6, 60)
    amounts = rng.integers(1, 9, (resources, *shape)).astype(float)
    slots = ItemTable(rng.integers(0, 4, shape), rng.random(shape) < 0.5, list(amounts))
    deficits = np.ceil(amounts.sum(axis=1) * rng.uniform(0.01, 1, (resources, shape[1])))
    subsets = [list(some) for size in range(1, 7) for some in combinations(range(6), size)]
    for row, bound in enumerate(least_costs(slots, deficits, range(4)).T.tolist()):
        want = min(
            [slots.protected[some, row].sum(), slots.priorities[some, row].max(), len(some)]
            for some in subsets
            if (amounts[:, some, row].sum(axis=1) >= deficits[:, row]).all()
        )
        assert bound == want if resources == 1 else bound <= want


async def kube_schedulers_costs(world):
    """Reprieve on every Node, with all filters."""
    units = Units(world.state, 9, VictimRules())
    scenario, costs = Scenario(world.context(), units), []
    for node in world.state.candidates:
        placed, local = [Placed(world.pod("ns", "job"), node)], units.reprieve_order(units.on(node))
        if await scenario.all_fit(local, placed):
            costs.append(cost_of(units, await scenario.spare(local, placed)))
    return costs


@pytest.mark.one_in(3)
@pytest.mark.parametrize("rules", [{}, APART], ids=["requests", "anti-affinity"])
@pytest.mark.parametrize("allowed", [[9], [0, 1, 9], [1], [0]], ids=["ample", "mixed", "one-each", "spent"])
async def test_victims_are_never_worse_than_kube_schedulers_on_any_node(seed, rules, allowed):
    rng = Random(f"{seed}/{rules}/{allowed}")
    job = pod_json("job", priority=9, containers=requesting(rng.randrange(2000, 6000), rng.randrange(6000)), **rules)
    budgets = [budget_json(app, rng.choice(allowed), app=app) for app in APPS]
    world = World([*varied(rng, MAX_SEARCHED + 10), *budgets, job])
    assert (await world.choose("Pod", "ns", "job")).cost <= min(await kube_schedulers_costs(world))


@pytest.mark.costly
@pytest.mark.parametrize("budgets", [[], [budget_json()]], ids=["no-budget", "every-plan-breaks-one"])
async def test_only_nodes_that_can_win_are_read(budgets):
    world, read = World([*varied(Random(1), 60), *budgets, pod_json("job", cpu="4", priority=9)]), set()
    choice = await world.choose("Pod", "ns", "job", can_evict=lambda pod: not read.add(pod.assigned_name))
    assert choice.cost == (2 * len(budgets), 0, 2)
    assert len(read) <= MAX_SEARCHED


@pytest.mark.parametrize(
    ("budgets", "cheap_nodes"),
    [pytest.param([], 5, id="by-the-sample"), pytest.param([budget_json(allowed=2)], 1, id="to-save-a-budget")],
)
async def test_cheap_nodes_are_found_behind_many_that_only_seem_cheaper(budgets, cheap_nodes):
    objects = [pod_json("job", cpu="2", priority=9), pod_group("g", 1, disruptionMode=ALL), *budgets]
    for at in range(MAX_SEARCHED + 2 * MAX_SAMPLE):
        objects += [node_json(f"a{at}"), member_pod(f"m{at}", "g", cpu="2", on=f"a{at}")]
    for at in range(cheap_nodes):
        objects += [node_json(f"b{at}"), *(pod_json(f"{name}{at}", on=f"b{at}") for name in "xy")]
    assert (await World(objects).choose("Pod", "ns", "job")).cost == (0, 0, 2)


ZONE_TERM = TERM | {"topologyKey": "zone"}
PORT = {"containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
SPREAD = {
    "topologySpreadConstraints": [ZONE_TERM | {"maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}]
}


@pytest.mark.parametrize(
    ("rules", "want_cycles"),
    [
        pytest.param(APART, 1, id="anti-affinity"),
        pytest.param(SPREAD, 1, id="spread"),
        pytest.param(PORT, 11, id="port"),
    ],
)
async def test_nodes_that_no_eviction_opens_cost_one_cycle_at_most(monkeypatch, rules, want_cycles):
    objects, cycles, cycle = [pod_json("job", priority=9, **rules)], [], PlacementContext.cycle
    for node in map("n{}".format, range(10)):
        objects += [
            node_json(node, cpu="8", labels={"zone": "z"}),
            pod_json(node, on=node, priority=9, labels={"app": "a"}, **PORT),
        ]
        objects += [pod_json(f"{node}-{priority}", on=node, priority=priority) for priority in range(3)]
    monkeypatch.setattr(PlacementContext, "cycle", lambda *arguments: cycles.append(1) or cycle(*arguments))
    assert await World(objects).choose("Pod", "ns", "job") is None
    assert len(cycles) == want_cycles


def change(rng, state):
    pod = rng.choice(list(state.items.values()))
    match rng.randrange(7):
        case 0:
            state.put_item(replace(pod, unready=not pod.unready))
        case 1:
            state.put_item(replace(pod, phase=rng.choice(["Pending", "Running"])))
        case 2:
            state.put_item(replace(pod, labels={"app": rng.choice(APPS)}, terminating=rng.random() < 0.3))
        case 3:
            state.remove_candidate(f"node/n{rng.randrange(1, 6)}")
        case 4:
            new = World(full_node(rng, f"n{rng.randrange(6)}", 3)).state
            state.put_candidate(*new.candidates.values(), monotonic=0, wall=0)
            for item in new.items.values():
                state.put_item(item)
        case 5:
            budget = budget_json(rng.choice(APPS), rng.randrange(2), app=rng.choice(APPS))
            budget["spec"]["unhealthyPodEvictionPolicy"] = "AlwaysAllow"
            state.put_related(*World([budget]).state.related.values())
        case 6:
            state.remove_related(("Pod", "PodDisruptionBudget", "ns", rng.choice(APPS)))


@pytest.mark.costly
async def test_the_index_follows_nodes_pods_and_budgets(seed):
    rng = Random(seed)
    world = World(varied(rng, 4, 3))
    state, (pool,) = world.state, world.state.pools.values()
    for _ in range(200):
        for _ in range(3):
            change(rng, state)
        units = Units(state, 9, VictimRules(in_flight=InFlight(spent={(f"budget/ns/{rng.choice(APPS)}", 1): 1})))
        index = await current_index(units, pool, ["cpu"], world.context().pause)
        priorities, protected, (cpus,) = index.arrays.select(np.arange(len(pool)), ["cpu"])
        assert sorted(index.arrays.count_by_priority.elements()) == sorted(priorities[priorities < 9])
        for row, node in enumerate(pool.columns().uids):
            slots = zip(priorities[:, row], protected[:, row], cpus[:, row], strict=True)
            want = [
                (one.priority, units.budgets.count_violations([one]), dict(one.items[0].requests)["cpu"])
                for one in units.on(node)
            ]
            assert sorted(slot for slot in slots if slot[0] < 9) == sorted(want)
            assert len(index.terminating.get(row, ())) == len([*state.occupancy.ledger.items_on(node)]) - len(want)


async def test_the_index_forgets_a_missing_group_with_its_last_member():
    world = World([node_json(), member_pod("a", "gone", on="n1"), member_pod("b", "gone", on="n1")])
    state, (pool,) = world.state, world.state.pools.values()
    for want, leaves in ((1, "ns/a"), (1, "ns/b"), (0, "")):
        index = await current_index(Units(state, 9, VictimRules()), pool, ["cpu"], world.context().pause)
        assert len(vars(index)["_groups"]) == want
        state.remove_item(leaves)
