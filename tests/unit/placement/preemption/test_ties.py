"""Among plans of equal cost: single Pods before whole groups, and then the topology domain that gets fullest."""

import pytest

from testkit.builders import ago
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import budget_json, node_json, pod_json
from testkit.victims.preempting import ALL, Preempting
from testkit.victims.preemption import World

YOUNG = {"status": {"startTime": ago(5)}}
OLD = {"status": {"startTime": ago(500)}}


def lone(name, on, size=2, priority=1, **more):
    return [pod_json(f"{name}-{number}", on=on, priority=priority, **more) for number in range(size)]


def members(name, on, size=2, priority=1, **more):
    return [member_pod(f"{name}-{number}", name, on=on, priority=priority, **more) for number in range(size)]


def single(name, on, **more):
    """Build a gang whose members can be evicted one by one."""
    return [pod_group(name, 2, priority=1), *members(name, on, **more)]


def whole(name, on, size=2, priority=1, **more):
    return [pod_group(name, size, priority=priority, disruptionMode=ALL), *members(name, on, size, priority, **more)]


def two_small(name, on, **more):
    return [*whole(f"{name}-a", on, 1, **more), *whole(f"{name}-b", on, 1, **more)]


def tree(name, on, **more):
    root = composite(f"{name}-root", 1, priority=1, disruptionMode=ALL)
    return [root, pod_group(name, 2, priority=1, parent=f"{name}-root"), *members(name, on, **more)]


PAIRS = [
    pytest.param(lone, whole, id="lone Pods before a PodGroup"),
    pytest.param(lone, tree, id="lone Pods before a composite"),
    pytest.param(single, whole, id="single members before a PodGroup"),
    pytest.param(single, tree, id="single members before a composite"),
    pytest.param(whole, tree, id="a PodGroup before a composite"),
]
PREEMPTORS = {
    "Pod": ("Pod", [pod_json("job", cpu="2", priority=9)]),
    "gang": ("PodGroup", [pod_group("job", 2, priority=9), *members("job", "", priority=9)]),
    "gang with a key": (
        "PodGroup",
        [pod_group("job", 2, priority=9, key="kubernetes.io/hostname"), *members("job", "", priority=9)],
    ),
}
any_preemptor = pytest.mark.parametrize(("kind", "preemptor"), PREEMPTORS.values(), ids=PREEMPTORS)


async def evicted(world, kind="PodGroup"):
    """Return the first parts of the victims' names."""
    choice = await world.choose(kind, "ns", "job")
    return {item.name.partition("-")[0] for item in choice.items}


@any_preemptor
@pytest.mark.parametrize("nodes", [("n1", "n1"), ("n1", "n2"), ("n2", "n1")], ids=["one Node", "first", "second"])
@pytest.mark.parametrize(("lesser", "greater"), [*PAIRS, pytest.param(two_small, whole, id="small groups first")])
async def test_the_lesser_unit_goes_although_it_is_older(lesser, greater, nodes, kind, preemptor):
    objects = [node_json(name, cpu=str(2 * nodes.count(name))) for name in set(nodes)]
    objects += [*lesser("goes", nodes[0], **OLD), *greater("stays", nodes[1], **YOUNG)]
    assert await evicted(World([*objects, *preemptor]), kind) == {"goes"}


@pytest.mark.one_in(2)
@any_preemptor
@pytest.mark.parametrize(("lesser", "greater"), PAIRS)
async def test_the_lesser_unit_is_found_behind_many_ties(lesser, greater, kind, preemptor):
    objects = [node_json("z"), *lesser("goes", "z")]
    for number in range(60):
        objects += [node_json(f"n{number}"), *greater(f"stays-{number}", f"n{number}")]
    assert await evicted(World([*objects, *preemptor]), kind) == {"goes"}


async def test_the_search_notices_that_a_composite_has_changed_its_mode():
    objects = [node_json("z"), *tree("goes", "z"), *PREEMPTORS["Pod"][1]]
    for number in range(60):
        objects += [node_json(f"n{number}"), *whole(f"stays-{number}", f"n{number}")]
    world = World(objects)
    assert await evicted(world, "Pod") == {"stays"}
    changed = World([composite("goes-root", 1, priority=1)]).state
    world.state.put_group(changed.groups.named("CompositePodGroup", "ns", "goes-root"))
    assert await evicted(world, "Pod") == {"goes"}


@pytest.mark.parametrize(
    ("on_n1", "on_n2"),
    [
        pytest.param(whole("goes", "n1"), lone("stays", "n2", priority=5), id="a lower priority before lone Pods"),
        pytest.param(lone("goes", "n1", **OLD), whole("stays", "n2", **YOUNG), id="lone Pods among the lower ones"),
    ],
)
async def test_below_the_highest_victim_priority_decides_first(on_n1, on_n2):
    """Either Node also loses one Pod of priority 5, so both cost the same."""
    objects = [node_json("n1", cpu="3"), *on_n1, *lone("goes-top", "n1", 1, priority=5)]
    objects += [node_json("n2", cpu="3"), *on_n2, *lone("stays-top", "n2", 1, priority=5)]
    assert await evicted(World([*objects, pod_json("job", cpu="3", priority=9)]), "Pod") == {"goes"}


@pytest.mark.parametrize(("lesser", "greater"), PAIRS)
async def test_a_resize_evicts_the_lesser_unit(lesser, greater):
    granted = {"name": "main", "allocatedResources": {"cpu": "1"}}
    deferred = {"type": "PodResizePending", "status": "True", "reason": "Deferred"}
    status = {"containerStatuses": [granted | {"resources": {"requests": {"cpu": "1"}}}], "conditions": [deferred]}
    growing = pod_json("job", cpu="3", on="n1", priority=9, status=status)
    running = [*lesser("goes", "n1", **OLD), *greater("stays", "n1", **YOUNG)]
    harness = await Preempting(node_json("n1", cpu="5"), *running, growing).start()
    await harness.run_for(1)
    assert harness.evicted == ["goes-0", "goes-1"]


@any_preemptor
@pytest.mark.parametrize("nodes", [("n1", "n1"), ("n1", "n2"), ("n2", "n1")], ids=["one Node", "first", "second"])
async def test_a_pod_that_a_budget_selects_is_spared_although_it_has_not_started(nodes, kind, preemptor):
    objects = [node_json(name, cpu=str(2 * nodes.count(name))) for name in set(nodes)]
    objects += lone("goes", nodes[0], phase="Pending", **OLD)
    objects += lone("stays", nodes[1], phase="Pending", labels={"app": "db"}, **YOUNG)
    assert await evicted(World([*objects, budget_json(app="db"), *preemptor]), kind) == {"goes"}


def rack(name, *pods, **more):
    """Build a rack of Nodes with 2 cpu. Each Node has a Pod of 2 cpu with that priority, or none."""
    objects = []
    for number, priority in enumerate(pods):
        node = f"{name}-{number}"
        objects.append(node_json(node, labels={"rack": name, "zone": "z"}))
        if priority is not None:
            objects.append(pod_json(node, cpu="2", on=node, priority=priority, **more))
    return objects


WORKERS = members("job-leaf", "", 3, priority=9)
TREES = {
    "PodGroup": ("PodGroup", [pod_group("job", 3, priority=9, key="rack"), *members("job", "", 3, priority=9)]),
    "composite": (
        "CompositePodGroup",
        [composite("job", 1, priority=9, key="rack"), pod_group("job-leaf", 3, priority=9, parent="job"), *WORKERS],
    ),
    "inner group": (
        "CompositePodGroup",
        [
            composite("job", 1, priority=9, key="zone"),
            pod_group("job-leaf", 3, priority=9, parent="job", key="rack"),
            *WORKERS,
        ],
    ),
}


@pytest.mark.one_in(2)
@pytest.mark.parametrize(("kind", "preemptor"), TREES.values(), ids=TREES)
@pytest.mark.parametrize("name", ["a", "z"], ids=["first by name", "last by name"])
@pytest.mark.parametrize("others", [1, 40], ids=["two racks", "many racks"])
@pytest.mark.parametrize(
    ("fuller", "emptier"),
    [
        pytest.param((1, None, 50), (1, None), id="5 of 6 cpu before 3 of 4"),
        pytest.param((1, None), (1, 1, None), id="lower priorities do not count"),
    ],
)
async def test_a_gang_takes_the_domain_that_gets_fullest(fuller, emptier, others, name, kind, preemptor):
    """The victim in the fuller rack is the older one, which would otherwise spare it."""
    objects = rack(name, *fuller, **OLD)
    for number in range(others):
        objects += rack(f"m{number}", *emptier, **YOUNG)
    assert await evicted(World([*objects, *preemptor]), kind) == {name}


@pytest.mark.parametrize(
    "in_fuller",
    [
        pytest.param(lone("stays", "a-0", 1, priority=2, cpu="2"), id="a higher priority"),
        pytest.param(whole("stays", "a-0", 1, cpu="2"), id="a whole group"),
    ],
)
async def test_fullness_is_no_reason_for_a_greater_loss(in_fuller):
    objects = [*rack("a", None, None, 50), *in_fuller, *rack("b", 1, None), *TREES["PodGroup"][1]]
    assert await evicted(World(objects)) == {"b"}
