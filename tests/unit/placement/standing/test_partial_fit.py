"""A waiting gang steers other Pods away from the domains that can hold it, and not into them."""

from random import Random

import pytest

from berth_server.config.file import QueueConfig
from berth_server.kube.memory.edits import merge_patch
from berth_server.placement.standing.progress import REVIEW_SECONDS
from testkit.builders import ago
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group, stage
from testkit.pods import node_json, node_of, pod_json
from testkit.queueing.kept_room import checked, on

ONLY_STEERS = QueueConfig(reserve_after=10_000.0)


def created(thing, age):
    return merge_patch(thing, {"metadata": {"creationTimestamp": ago(age)}})


def racks(age=3600, **cpus):
    """Build Nodes that are named after their zone and rack: `ax1` is in zone a, and in rack ax."""
    nodes = (node_json(name, cpu=str(cpu), labels={"zone": name[0], RACK: name[:-1]}) for name, cpu in cpus.items())
    return [created(node, age) for node in nodes]


def gang(size, name="g", **group):
    return [pod_group(name, size, **group), *(member_pod(f"{name}{number}", name, cpu="1") for number in range(size))]


async def waiting(*things, checks=0):
    harness = await stage(*things, queue=ONLY_STEERS)
    await harness.drive()
    for _ in range(checks):
        await checked(harness, REVIEW_SECONDS, ONLY_STEERS)
    assert not node_of(harness, "g0")
    return harness


async def nodes_of_small_pods(harness, count=3):
    names = [f"small{number}" for number in range(count)]
    for name in names:
        harness.put(created(pod_json(name, cpu="1"), 0))
        harness.pump()
        await harness.drive()
    return [node_of(harness, name) for name in names]


def partial_fit(harness):
    [standing] = harness.service.state.kept_places.all_standings
    return {node.removeprefix("node/") for _member, node in standing.partial_fit}


BUSY_RACK = [*racks(ax1=4, ax2=4), on("ax1", cpu="3"), on("ax2", cpu="2")]
IN_A_RACK = gang(8, key=RACK)
TAINTED = merge_patch(*racks(bx3=2), {"spec": {"taints": [{"key": "broken", "effect": "NoSchedule"}]}})


@pytest.mark.parametrize("checks", [0, 2], ids=["after the attempt", "after reviews"])
@pytest.mark.parametrize(
    "things",
    [
        pytest.param(IN_A_RACK, id="one group"),
        pytest.param([*IN_A_RACK, TAINTED], id="the other rack has enough only with a tainted Node"),
        pytest.param([composite(key=RACK), *gang(4, parent="c"), *gang(4, "h", parent="c")], id="a tree in a rack"),
        pytest.param([composite("c", 1), *gang(8, parent="c", key=RACK)], id="a child in a rack"),
        pytest.param([composite("c", 1, key="zone"), *gang(8, parent="c", key=RACK)], id="a rack in a zone"),
    ],
)
async def test_small_pods_go_to_the_rack_that_can_never_hold_the_gang(things, checks):
    harness = await waiting(*BUSY_RACK, *racks(bx1=4, bx2=2), *things, checks=checks)
    assert partial_fit(harness) == {"ax1", "ax2"}
    assert set(await nodes_of_small_pods(harness)) <= {"bx1", "bx2"}


def resident(node, owner, **requests):
    reference = {"apiVersion": "apps/v1", "kind": owner, "name": "agent", "uid": "agent", "controller": True}
    return merge_patch(pod_json(f"agent-{node}", on=node, **requests), {"metadata": {"ownerReferences": [reference]}})


@pytest.mark.parametrize(
    "things",
    [
        pytest.param(IN_A_RACK, id="one group"),
        pytest.param([composite("c", 1, key="zone"), *gang(8, parent="c", key=RACK)], id="a tree"),
    ],
)
@pytest.mark.parametrize(
    ("others", "want"),
    [
        pytest.param([resident("bx1", "DaemonSet", cpu="100m")], "ax", id="the Pod of a DaemonSet"),
        pytest.param([resident("bx1", "Node", cpu="100m")], "ax", id="a static Pod"),
        pytest.param([resident("bx1", "DaemonSet", cpu="5", memory="999Ti")], "ax", id="more than its Node has"),
        pytest.param([resident("bx1", "Job", cpu="100m")], "bx", id="a Pod that will end"),
        pytest.param(
            [resident("bx1", "Job", cpu="1"), resident("bx2", "DaemonSet", cpu="0")],
            "bx",
            id="the Pod of a DaemonSet that leaves enough",
        ),
    ],
)
async def test_a_rack_is_too_small_if_pods_that_never_leave_make_it_so(things, others, want):
    harness = await waiting(*BUSY_RACK, *racks(bx1=4, bx2=4), *others, *things)
    assert {node[:2] for node in partial_fit(harness)} == {want}


async def test_a_zone_whose_racks_are_each_too_small_cannot_hold_the_tree():
    tree = [composite("c", 1, key="zone"), *gang(8, parent="c", key=RACK)]
    assert partial_fit(await waiting(*BUSY_RACK, *racks(bx1=6, by1=6), *tree)) == {"ax1", "ax2"}


@pytest.mark.parametrize("checks", [0, 2], ids=["after the attempt", "after reviews"])
@pytest.mark.parametrize(
    "things",
    [
        pytest.param(gang(12, key=RACK), id="one group"),
        pytest.param([composite("c", 1, key="zone"), *gang(12, parent="c", key=RACK)], id="a tree"),
    ],
)
async def test_while_no_rack_is_large_enough_the_one_with_most_places_is_used_last(things, checks):
    harness = await waiting(*BUSY_RACK, *racks(bx1=4), *things, checks=checks)
    assert partial_fit(harness) == {"bx1"}
    assert set(await nodes_of_small_pods(harness)) <= {"ax1", "ax2"}


@pytest.mark.parametrize(
    ("size", "more", "want"),
    [
        pytest.param(12, [], {"ax1", "ax2"}, id="no rack can hold the gang"),
        pytest.param(8, racks(cx1=3), {"cx1"}, id="another rack can"),
    ],
)
async def test_the_first_node_of_an_autoscalers_rack_is_used_last(size, more, want):
    harness = await waiting(*BUSY_RACK, *more, *gang(size, key=RACK))
    harness.put(*racks(age=0, bx1=4))
    await checked(harness, REVIEW_SECONDS, ONLY_STEERS)
    assert set(await nodes_of_small_pods(harness)) == want


@pytest.mark.parametrize(
    "things",
    [
        pytest.param(IN_A_RACK, id="one group"),
        pytest.param([composite("c", 1, key="zone"), *gang(8, parent="c", key=RACK)], id="a tree"),
    ],
)
async def test_a_rack_that_grows_for_the_gang_is_protected_although_a_busy_rack_could_hold_it(things):
    harness = await waiting(*BUSY_RACK, *things)
    harness.put(*racks(age=0, bx1=4))
    await checked(harness, REVIEW_SECONDS, ONLY_STEERS)
    assert partial_fit(harness) == {"bx1"}
    assert set(await nodes_of_small_pods(harness)) == {"ax1", "ax2"}


async def test_a_new_node_in_one_small_rack_does_not_protect_another():
    harness = await waiting(*BUSY_RACK, *racks(bx1=4, bx2=2), *IN_A_RACK)
    harness.put(*racks(age=0, cx1=1))
    await checked(harness, REVIEW_SECONDS, ONLY_STEERS)
    assert partial_fit(harness) == {"ax1", "ax2"}


async def test_a_gang_whose_running_members_fix_a_small_rack_keeps_its_places_there():
    running = member_pod("running", cpu="1", on="bx1")
    harness = await waiting(*racks(ax1=20, bx1=4), running, *gang(8, key=RACK))
    assert partial_fit(harness) == {"bx1"}


@pytest.mark.costly
async def test_no_small_pod_goes_to_the_only_rack_that_can_hold_the_gang_while_it_fits_elsewhere(seed):
    """The gang needs the whole of the large rack, and each other rack has less capacity."""
    for number in range(25):
        rng = Random(1000 * seed + number)
        large, *others = rng.sample(["ax", "ay", "bx", "by"], rng.randint(2, 4))
        cpus = {f"{large}{index}": rng.randint(3, 6) for index in range(rng.randint(2, 3))}
        size = sum(cpus.values())
        running = [on(node, cpu=str(rng.randint(1, cpu))) for node, cpu in cpus.items()]
        small = {f"{rack}{index}": rng.randint(1, (size - 1) // 2) for rack in others for index in range(2)}
        split = rng.randrange(1, size)
        tree = [composite(key=RACK), *gang(split, parent="c"), *gang(size - split, "h", parent="c")]
        things = rng.choice([gang(size, key=RACK), tree])

        harness = await waiting(*racks(**cpus, **small), *running, *things, checks=rng.randrange(3))
        found = await nodes_of_small_pods(harness, min(sum(small.values()), 6))
        assert set(found) <= small.keys(), (number, cpus, small)
