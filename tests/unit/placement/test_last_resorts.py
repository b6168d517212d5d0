"""The members of a gang avoid the same Runtime Pods as single Runs, however they are evaluated."""

import pytest

from berth_server.api.requests import GroupRef, PlanGroupRequest
from berth_server.config.file import Config, PluginConfig, ProfileConfig
from berth_server.groups.algorithm.evaluators import LeafInRegions
from testkit.builders import avoids, node_for_runs, run, runtime_pod, term, workspace
from testkit.groups.group_objects import RACK, composite, gang, member_run, pod_group
from testkit.harness import Harness
from testkit.queueing.shares import BY_TEAM

CAPACITY = {"runs": 4, "memory": 100}
AVOIDED = runtime_pod("avoided", capacity=CAPACITY, node="n1")
OTHER = runtime_pod("other", capacity=CAPACITY)


async def cordon(harness):
    await harness.change("Node", "n1", {"spec": {"unschedulable": True}}, "")


async def fail_runs(harness):
    for name in "xyz":
        harness.put(run(name, on=AVOIDED))
        await harness.set_status("Run", name, phase="Failed")


@pytest.mark.parametrize("trouble", [cordon, fail_runs], ids=["cordoned", "failing"])
@pytest.mark.parametrize("sizes", [1, 2], ids=["equal", "unequal"])
@pytest.mark.parametrize(("count", "want_on_avoided"), [(2, 0), (3, 0), (5, 2)], ids=["2", "3", "5"])
@pytest.mark.parametrize("is_gang", [False, True], ids=["single", "gang"])
async def test_only_the_runs_that_fit_nowhere_else_go_there(is_gang, count, want_on_avoided, sizes, trouble):
    harness = Harness(node_for_runs("n1"), AVOIDED, OTHER, run("busy", on=OTHER), config=Config(), kinds=BY_TEAM)
    await harness.start()
    await trouble(harness)
    harness.put(pod_group(minimum=count))
    for number in range(count):
        harness.put((member_run if is_gang else run)(f"r{number}", requests={"memory": 1 + number % sizes}))
    harness.pump()
    await harness.drive()
    pods = [harness.status(f"r{number}")["assignedPod"] for number in range(count)]
    assert pods.count("avoided") == want_on_avoided


SPREADING = Config()
PACKING = Config(profiles=(ProfileConfig("default", (PluginConfig("LeastLoaded", enabled=False),)),))


async def racks(slots_by_rack, cordoned="", failing="", config=SPREADING):
    """Start with a Node and a Runtime Pod for each number of slots. Those of rack a are named a0, a1 and so on."""
    nodes, pods = [], {}
    for rack, slots in slots_by_rack.items():
        for number, count in enumerate(slots):
            name = f"{rack}{number}"
            nodes.append(node_for_runs(name, labels={RACK: rack}) | {"spec": {"unschedulable": name in cordoned}})
            pods[name] = runtime_pod(name, node=name, capacity={"runs": count, "memory": 100})
    harness = await Harness(*nodes, *pods.values(), config=config, kinds=BY_TEAM).start()
    for name in failing.split():
        for attempt in "xyz":
            harness.put(run(name + attempt, on=pods[name]))
            await harness.set_status("Run", name + attempt, phase="Failed")
    return harness


async def pods_of(harness, groups, members):
    """Return the sorted Pods that the members get, and check that PlanGroup has announced the same."""
    for thing in (*groups, *members):
        harness.put(thing)
    harness.pump()
    plan = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", "ns", "g")))
    await harness.drive()
    assigned = (harness.status(member["metadata"]["name"]).get("assignedPod") for member in members)
    pods = sorted(filter(None, assigned))
    assert {leaf.domain for leaf in plan.root.children or [plan.root]} - {""} <= {pod[0] for pod in pods}
    assert plan.root.counts.placed == len(pods)
    return " ".join(pods)


GROUPS = {
    "gang": lambda minimum: [pod_group(minimum=minimum, key=RACK)],
    "key-on-child": lambda minimum: [composite(minimum=1), pod_group(minimum=minimum, key=RACK, parent="c")],
    "key-on-parent": lambda minimum: [composite(minimum=1, key=RACK), pod_group(minimum=minimum, parent="c")],
}
MEMBERS = {
    "counted": lambda _number: {},
    "unequal": lambda number: {"requests": {"memory": 1 + number}},
    "one-by-one": lambda _number: {"affinity": avoids(preferred=[(1, term(app="other"))])},
}


@pytest.mark.parametrize("config", [SPREADING, PACKING], ids=["spreading", "packing"])
@pytest.mark.parametrize(
    ("trouble", "members"),
    # A few failures do not override a Run's own preferences.
    [
        (trouble, kind)
        for trouble in ("cordoned", "failing")
        for kind in MEMBERS
        if trouble != "failing" or kind != "one-by-one"
    ],
)
@pytest.mark.parametrize("groups", GROUPS)
@pytest.mark.parametrize(
    ("slots", "troubled", "minimum", "want"),
    [
        pytest.param({"a": [3], "b": [9]}, "a0", 3, "b0 b0 b0", id="healthy-rack"),
        pytest.param({"a": [3], "b": [2, 9]}, "a0 b1", 3, "b0 b0 b1", id="fewer-last-resorts"),
        pytest.param({"a": [1, 2], "b": [2, 9]}, "a1 b1", 3, "b0 b0 b1", id="every-member-counts"),
        pytest.param({"a": [3, 1], "b": [9]}, "a1", 3, "a0 a0 a0", id="last-resort-not-needed"),
        pytest.param({"a": [3], "b": [2]}, "a0", 3, "a0 a0 a0", id="fits-only-there"),
        pytest.param({"a": [3], "b": [2]}, "a0", 2, "a0 a0 a0", id="no-member-is-given-up"),
        pytest.param({"a": [3], "b": [2], "c": [30]}, "a0", 2, "c0 c0 c0", id="whole-beats-part"),
    ],
)
async def test_a_gang_takes_the_domain_with_the_least_last_resorts(
    slots, troubled, minimum, want, groups, trouble, members, config
):
    harness = await racks(slots, config=config, **{trouble: troubled})
    runs = [member_run(f"r{number}", **MEMBERS[members](number)) for number in range(3)]
    assert await pods_of(harness, GROUPS[groups](minimum), runs) == want


@pytest.mark.parametrize("members", ["counted", "unequal"])
async def test_a_plan_places_members_in_few_of_the_domains_that_it_describes(members, monkeypatch):
    harness = await racks({"a": [3]} | {f"b{number}x": [9] for number in range(20)}, cordoned="a0")
    for thing in (*GROUPS["gang"](3), *(member_run(f"r{number}", **MEMBERS[members](number)) for number in range(3))):
        harness.put(thing)
    harness.pump()
    completed = []
    complete = LeafInRegions.complete_outcome

    def record(subject, outcome, *args, **kwargs):
        completed.append(outcome.region[-1][1])
        return complete(subject, outcome, *args, **kwargs)

    monkeypatch.setattr(LeafInRegions, "complete_outcome", record)
    plan = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", "ns", "g")))
    assert set(completed) == {"a", plan.root.domain}
    assert [domain.score is not None for domain in plan.root.domains] == [False] + [True] * 20


@pytest.mark.parametrize("session", [0, 1], ids=["first", "last"])
@pytest.mark.parametrize(("avoided", "want"), [("a", "b0 b1"), ("b", "a0 a1")], ids=["a", "b"])
async def test_a_last_resort_of_one_member_decides_the_domain(avoided, want, session):
    """Only the session avoids the Pods that have a workspace."""
    harness = await racks({"a": [1, 1], "b": [1, 1]})
    for number in range(2):
        harness.put(workspace(f"w{number}", bound=f"{avoided}{number}"))
    specs = [{"mode": {"session": {}}} if number == session else {} for number in range(2)]
    runs = [member_run(f"r{number}", **spec) for number, spec in enumerate(specs)]
    assert await pods_of(harness, GROUPS["gang"](2), runs) == want


async def test_a_few_failures_are_milder_than_a_cordon():
    harness = await racks({"a": [2], "b": [9]}, cordoned="a0", failing="b0")
    assert await pods_of(harness, GROUPS["gang"](2), gang(2)) == "b0 b0"


async def test_children_that_avoid_last_resorts_do_not_crowd_out_their_siblings():
    """The small children would take the healthy racks, which the large ones need. The search cannot undo so much."""
    sizes = dict.fromkeys("ghijkl", 2) | dict.fromkeys("mnopqr", 3)
    harness = await racks({rack: [size] for rack, size in sizes.items()}, cordoned="g0 h0 i0 j0 k0 l0")
    children = [pod_group(name, size, key=RACK, parent="c") for name, size in sizes.items()]
    members = [member for name, size in sizes.items() for member in gang(size, name)]
    pods = await pods_of(harness, [composite(minimum=len(sizes)), *children], members)
    assert len(pods.split()) == len(members)
