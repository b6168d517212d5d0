"""Custom plugins in the queue, in gangs and in preemption."""

import pytest

from berth.plugins import Filter, Reads, Score
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.result import NoPreemption
from testkit import builders
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.plugins.samples import Shortest, Tier, minutes
from testkit.plugins.staging import add_metadata, pod_of, stage
from testkit.pods import condition_of, node_json, node_of, pod_json


class Half(Filter):
    reasons = ("OverHalf",)
    reads = Reads(item_requests=["cpu"], candidate_capacity=["cpu"], candidate_used=["cpu"])

    def filter(self, item, candidate):
        return "OverHalf" if 2 * (candidate.used["cpu"] + item.requests["cpu"]) > candidate.capacity["cpu"] else None


class Order(Filter):
    """An item with the label `after` needs a candidate on which exactly that many millicores are used."""

    reasons = ("OutOfOrder",)
    reads = Reads(item_labels=["after"], candidate_used=["cpu"])

    def filter(self, item, candidate):
        return None if item.labels.get("after") in (None, str(candidate.used["cpu"])) else "OutOfOrder"


async def settle(harness):
    """Deliver the events, and let the backoff end. It is too early for the periodic sweep."""
    harness.pump()
    await harness.advance(2)
    await harness.drive()


async def added(harness, thing):
    harness.put(thing)


def patched(kind, name, field):
    return lambda h: h.change(
        kind, name, {"metadata": {field: {"t": "gold" if kind == "Node" else None}}}, "ns" * (kind == "Pod")
    )


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("cls", "pod", "change"),
    [
        pytest.param(Tier, {"labels": {"t": "gold"}}, patched("Node", "n1", "labels"), id="Node's label"),
        pytest.param(Tier, {"labels": {"t": "gold"}}, patched("Node", "n1", "annotations"), id="Node's annotation"),
        pytest.param(Tier, {"labels": {"t": "gold"}}, patched("Pod", "a", "labels"), id="Pod's label"),
        pytest.param(Tier, {"annotations": {"t": "gold"}}, patched("Pod", "a", "annotations"), id="Pod's annotation"),
        pytest.param(Half, {}, lambda h: added(h, node_json("n2")), id="new Node"),
        pytest.param(Half, {}, lambda h: h.delete("Pod", "there"), id="less use"),
        pytest.param(Half, {}, lambda h: h.set_status("Node", "n1", "", allocatable={"cpu": "4"}), id="capacity"),
        pytest.param(Order, {"labels": {"after": "2000"}}, lambda h: added(h, pod_json("b", on="n1")), id="more use"),
    ],
)
@pytest.mark.parametrize("in_gang", [pytest.param(False, id="alone"), pytest.param(True, id="in a gang")])
async def test_a_rejected_item_is_woken_by_a_change_of_what_the_plugin_reads(cls, pod, change, in_gang):
    waiting = (
        [add_metadata(member_pod("a"), **pod), pod_group(minimum=1)] if in_gang else [add_metadata(pod_json(), **pod)]
    )
    harness = await stage([cls], node_json(cpu="3"), pod_json("there", on="n1"), *waiting)
    await harness.drive()
    assert cls.reasons[0] in condition_of(harness, "a")["message"]
    assert (
        harness.metric("kruntimes_scheduler_filter_rejections_total", plugin=cls.__name__, reason=cls.reasons[0])
        or in_gang
    )
    await change(harness)
    await settle(harness)
    assert node_of(harness, "a")


async def test_an_unrelated_change_wakes_nothing():
    harness = await stage([Tier], node_json(), pod_json(labels={"t": "gold"}), pod_json("there", on="n1"))
    await harness.drive()
    await harness.delete("Pod", "there")
    await harness.change("Node", "n1", {"metadata": {"annotations": {"other": "x"}}}, "")
    harness.pump()
    await harness.advance(2)
    assert await harness.drive() == 0


async def test_a_rejected_item_does_not_block_one_that_differs_only_in_an_annotation():
    pods = [
        add_metadata(pod_json(name), annotations={"t": tier}) for name, tier in (("a", "x"), ("b", "x"), ("c", "y"))
    ]
    harness = await stage([Tier], node_json(), *pods)
    await harness.drive()
    await harness.label("Node", "n1", "", t="y")
    await settle(harness)
    assert [node_of(harness, name) for name in "abc"] == ["", "", "n1"]


async def test_runs_are_filtered_and_scored():
    class Newest(Score):
        reads = Reads(candidate_name=True)

        def score(self, item, candidate):
            return 10.5 * int(candidate.name[1])

    pods = [add_metadata(builders.runtime_pod(f"p{n}"), annotations={"t": tier}) for n, tier in enumerate("xxy")]
    harness = await stage([Tier, Newest], *pods, builders.run(annotations={"t": "x"}))
    await harness.drive()
    assert harness.status("a")["assignedPod"] == "p1"


async def test_members_that_differ_only_in_an_annotation_go_to_their_own_tiers():
    nodes = [node_json(f"{rack}{t}", labels={"t": t, RACK: rack}) for rack, t in ("ax", "bx", "by")]
    members = [add_metadata(member_pod(t), annotations={"t": t}) for t in "xy"]
    harness = await stage([Tier], *nodes, *members, pod_group(key=RACK))
    await harness.drive()
    assert [node_of(harness, t) for t in "xy"] == ["bx", "by"]


@pytest.mark.parametrize(("size", "want"), [(4, ["n1", "n1", "n2", "n2"]), (5, [""] * 5)])
async def test_a_filter_sees_the_use_of_earlier_members(size, want):
    members = [member_pod(f"m{n}") for n in range(size)]
    harness = await stage([Half], node_json("n1", cpu="4"), node_json("n2", cpu="4"), *members, pod_group(minimum=size))
    await harness.drive()
    assert sorted(node_of(harness, f"m{n}") for n in range(size)) == want


@pytest.mark.parametrize("uses", [("0", "1000"), ("1000", "0")], ids=["in order", "the search reorders them"])
async def test_later_members_do_not_fail_the_bind_of_an_earlier_one(uses):
    members = [member_pod(f"m{n}", labels={"after": use}) for n, use in enumerate(uses)]
    harness = await stage([Order], node_json(labels={RACK: "r"}), *members, pod_group(key=RACK))
    await harness.drive()
    assert [node_of(harness, name) for name in ("m0", "m1")] == ["n1", "n1"]


async def test_a_failure_for_a_member_names_the_plugin_on_the_group():
    class Broken(Half):
        reads = Reads()

    harness = await stage([Broken], node_json(), member_pod("a"), pod_group(minimum=1))
    await harness.drive()
    await settle(harness)
    (condition,) = harness.api.get(harness.ref("PodGroup", "g"))["status"]["conditions"]
    assert condition["reason"] == "SchedulerError"
    assert "plugin Broken: UndeclaredReadError" in condition["message"]


async def victims_of(harness):
    plan = await PreemptionPlanner(harness.service.reader).for_item(pod_of(harness))
    return plan.reason.value if isinstance(plan, NoPreemption) else sorted(item.name for item in plan.items)


@pytest.mark.parametrize(("tier", "want"), [("y", ["costly"]), ("z", "NotHelpful")])
async def test_preemption_evicts_only_where_the_plugin_accepts(tier, want):
    harness = await stage(
        [Tier],
        *(node_json(f"n{t}", cpu="1", labels={"t": t}) for t in "xy"),
        pod_json("cheap", on="nx", priority=1),
        pod_json("costly", on="ny", priority=5),
        pod_json(priority=9, labels={"t": tier}),
    )
    assert await victims_of(harness) == want


async def test_preemption_frees_what_a_filter_of_use_needs():
    there = [pod_json(f"v{n}", on="n1", priority=n) for n in range(4)]
    harness = await stage([Half], node_json(cpu="4"), *there, pod_json(priority=9))
    assert await victims_of(harness) == ["v0", "v1", "v2"]


def queued(harness):
    harness.service.run_due_timers()
    return [row.entry.uid.rpartition("/")[2] for row in harness.service.queue.rows()]


async def test_the_queue_is_ordered_by_priority_then_by_the_plugin():
    harness = await stage(
        [Shortest],
        minutes(pod_json("broken"), "soon"),
        pod_json("default"),
        minutes(pod_json("long"), "90"),
        minutes(pod_json("short"), "-5"),
        minutes(pod_json("urgent", priority=1), "999"),
        pod_group("gang"),
        minutes(member_pod("m1", "gang"), "500"),
        minutes(member_pod("m2", "gang"), "10"),
    )
    assert queued(harness) == ["urgent", "short", "gang", "default", "long", "broken"]
    assert harness.metric("berth_plugin_errors_total", plugin="Shortest") == 1

    for name, text in (("long", "1"), ("m2", "70")):
        await harness.change("Pod", name, {"metadata": {"annotations": {"minutes": text}}})
    harness.pump()
    assert queued(harness) == ["urgent", "short", "long", "default", "gang", "broken"]


async def test_freed_capacity_goes_to_the_waiting_item_with_the_smallest_key():
    pods = [minutes(pod_json(name), text) for name, text in (("a", "30"), ("b", "10"), ("c", "20"))]
    harness = await stage([Shortest], node_json(cpu="1"), pod_json("there", on="n1"), *pods)
    await harness.drive()
    await harness.delete("Pod", "there")
    await settle(harness)
    assert [node_of(harness, name) for name in "abc"] == ["", "n1", ""]
