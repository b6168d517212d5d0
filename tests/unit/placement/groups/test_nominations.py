"""A tree goes to the domains of its members' nominations, and a nomination waits for its group for a limited time."""

import pytest

from berth_server.placement.queueing.group_entries import REPORT_SECONDS
from berth_server.placement.status.reporter import GROUP_WAIT_SECONDS
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

ZONE = "example.com/zone"


def node_in_rack(name, cpu):
    """Build a Node whose name is its zone and its rack: a1 is in rack 1 of zone a."""
    return node_json(name, cpu=str(cpu), labels={ZONE: name[0], RACK: name[1]})


def nominee(name, group, to, **more):
    return member_pod(name, group, status={"nominatedNodeName": to}, **more)


NODES = [node_in_rack("a1", 2), node_in_rack("a2", 5), node_in_rack("b1", 8), node_in_rack("b2", 20)]
"""Without nominations, a group takes zone a and rack 1, because they get fullest."""


def chain(*keys):
    """Build composites above the PodGroup g, one in the other. `keys` has the key of each level, from the root down."""
    *above, of_leaf = keys
    names = [f"c{level}" for level in range(len(above))]
    parents = ["", *names]
    composites = [composite(name, 1, parent=parents[level], key=above[level]) for level, name in enumerate(names)]
    return [*composites, pod_group("g", 1, parent=parents[-1], key=of_leaf)]


@pytest.mark.parametrize(
    "keys",
    [
        pytest.param([RACK], id="a lone PodGroup"),
        pytest.param([RACK, ""], id="the root has the key"),
        pytest.param(["", RACK], id="the leaf has the key"),
        pytest.param(["", RACK, ""], id="a nested composite has the key"),
        pytest.param([ZONE, RACK], id="two levels have keys"),
        pytest.param([ZONE, "", RACK, "", RACK], id="five levels"),
    ],
)
@pytest.mark.parametrize("to", ["a2", "b1", "b2"])
async def test_a_tree_goes_where_its_member_is_nominated(keys, to):
    harness = await Preempting(*NODES, *chain(*keys), nominee("m", "g", to)).start()
    await harness.drive()
    assert node_of(harness, "m") == to


@pytest.mark.parametrize(
    ("first", "second", "want"),
    [
        pytest.param(("a2", "1"), ("", "1"), ("a2", "a1"), id="a sibling without a nomination follows its scores"),
        pytest.param(("a2", "1"), ("a1", "1"), ("a2", "a1"), id="each child has its own rack"),
        pytest.param(("b2", "1"), ("", "1"), ("b2", "b1"), id="one child takes the tree to its zone"),
        pytest.param(("b2", "1"), ("a2", "1"), ("a1", "a2"), id="nominations in two zones choose none"),
        pytest.param(("gone", "1"), ("", "1"), ("a1", "a1"), id="the nominated Node is gone"),
        pytest.param(("a1", "3"), ("", "3"), ("b1", "b1"), id="the nominated zone is too small"),
    ],
)
async def test_each_child_follows_its_own_nominations(first, second, want):
    """Each child has one member, given as its nomination and its cpu."""
    children = [pod_group(name, 1, parent="c", key=RACK) for name in "xy"]
    members = [nominee(name, name, to, cpu=cpu) for name, (to, cpu) in zip("xy", (first, second), strict=True)]
    harness = await Preempting(*NODES, composite(key=ZONE), *children, *members).start()
    await harness.drive()
    assert (node_of(harness, "x"), node_of(harness, "y")) == want


async def test_a_nomination_that_takes_the_only_place_of_a_sibling_ends():
    """As under kube-scheduler, the first attempt fails and clears the nomination."""
    children = [pod_group(name, 1, parent="c", key=RACK) for name in "xy"]
    members = [nominee("x", "x", "a1"), member_pod("y", "y", cpu="2")]
    harness = await Preempting(
        node_in_rack("a1", 2), node_in_rack("a2", 1), composite(key=ZONE), *children, *members
    ).start()
    await harness.run_for(2)
    assert (node_of(harness, "x"), node_of(harness, "y")) == ("a2", "a1")


CHILD = pod_group("g", 1, parent="c", key=RACK)
incomplete_trees = pytest.mark.parametrize(
    ("first", "rest", "reason"),
    [
        pytest.param([], [pod_group("g", 1, key=RACK)], "GroupNotFound", id="no PodGroup"),
        pytest.param([CHILD], [composite("c", 1)], "GroupNotFound", id="no parent"),
        pytest.param([pod_group(key=RACK)], [member_pod("peer")], "WaitingForGroupMembers", id="too few members"),
        pytest.param(
            [composite(), CHILD],
            [pod_group("h", 1, parent="c"), member_pod("peer", "h")],
            "WaitingForGroupMembers",
            id="too few children",
        ),
        pytest.param(
            [pod_group(key=RACK), member_pod("gated", gates=["wait"])], [member_pod("peer")], "Gated", id="a gate"
        ),
    ],
)


@incomplete_trees
async def test_a_nomination_waits_for_the_rest_of_the_tree(first, rest, reason):
    harness = await Preempting(node_in_rack("a1", 2), node_in_rack("a2", 8), *first, nominee("m", "g", "a2")).start()
    await harness.run_for(GROUP_WAIT_SECONDS - 5, step=5)
    assert (harness.nominated("m"), harness.condition("m")["reason"]) == ("a2", reason)
    for thing in rest:
        harness.put(thing)
    await harness.run_for(1)
    assert node_of(harness, "m") == "a2"


@incomplete_trees
@pytest.mark.parametrize("is_late", [False, True], ids=["nominated from the start", "nominated while it waits"])
async def test_a_nomination_ends_if_the_tree_stays_incomplete(first, rest, reason, is_late):
    """The Pod that it held back is then bound. New attempts meanwhile do not postpone that."""
    harness = await Preempting(node_in_rack("a1", 1), *first, nominee("m", "g", "" if is_late else "a1")).start()
    if is_late:
        await harness.run_for(100, step=50)
        await harness.set_status("Pod", "m", nominatedNodeName="a1")
    harness.put(pod_json("held-back"))
    await harness.run_for(30, step=REPORT_SECONDS)
    await harness.label("Pod", "m", tried="again")
    await harness.run_for(GROUP_WAIT_SECONDS - 36, step=REPORT_SECONDS)
    assert not node_of(harness, "held-back")
    await harness.run_for(15, step=REPORT_SECONDS)
    assert (harness.nominated("m"), harness.condition("m")["reason"]) == ("", reason)
    assert node_of(harness, "held-back") == "a1"


async def test_the_nomination_of_an_invalid_tree_does_not_wait():
    harness = await Preempting(node_in_rack("a1", 1), pod_group(minimum=0), nominee("m", "g", "a1")).start()
    await harness.run_for(2 * REPORT_SECONDS)
    assert harness.nominated("m") == ""


@pytest.mark.parametrize("is_terminating", [False, True], ids=["it preempts", "its victim is already terminating"])
async def test_the_wait_for_a_group_does_not_end_the_nomination_of_a_preemptor(is_terminating):
    victim = pod_json("victim", on="a1", terminating=is_terminating)
    harness = await Preempting(node_in_rack("a1", 1), victim, nominee("m", "g", "a1", priority=100)).start()
    await harness.run_for(GROUP_WAIT_SECONDS - 5, step=5)
    harness.put(pod_group("g", 1, priority=100))
    await harness.run_for(10)
    assert harness.nominated("m") == "a1"
    await harness.terminate("victim")
    assert node_of(harness, "m") == "a1"
