"""Standing reservations: a gang that has waited long gets the capacity that is freed, for Pods and for Runs."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.api.requests import ExistingItem
from berth_server.app.dump_records import RECORDS
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config, parse_config
from berth_server.config.queue import QueueConfig
from berth_server.inspection.replay import dump
from berth_server.inspection.replay.restore import Restored
from testkit.builders import pod, run
from testkit.group_objects import RACK, pod_group, stage
from testkit.members import KINDS
from testkit.pods import node_json, pod_json
from testkit.standing import Stream

ON = QueueConfig(reserve_after=30.0)
both = pytest.mark.parametrize("members", KINDS, ids=lambda members: members.kind)
PODS = KINDS[1]


def lone(members, name, on="", **more):
    return pod_json(name, on=on, **more) if members.kind == "Pod" else run(name, on=pod(on) if on else None, **more)


def gang(members, name="g", size=4, **more):
    return [pod_group(name, size, **more), *(members.member(f"{name}{number}", name) for number in range(size))]


async def settled(harness, config=ON, seconds=0.0):
    await harness.advance(seconds)
    harness.pump()
    await harness.drive()
    await harness.service.standing.check(config)
    await harness.drive()
    return harness


def kept(harness):
    names = harness.service.state.candidates
    return {each.name: sorted(names[uid].name for uid in each.kept) for each in harness.service.state.standings}


async def half_free(members, *more, config=ON):
    """A gang of 4 has waited for a minute, on one candidate of 4 with 2 in use."""
    running = [lone(members, f"old{number}", "n") for number in range(2)]
    return await settled(await stage(*members.place("n", 4), *running, *gang(members), *more), config)


@both
@pytest.mark.parametrize(("after", "starts"), [(0.0, False), (120.0, True)], ids=["off", "on"])
async def test_a_gang_starts_behind_a_stream_of_small_items(members, after, starts):
    stream = await Stream.on(members, {"n": 4}, QueueConfig(reserve_after=after))
    for number in range(20):
        if number == 4:
            stream.submit("gang", size=4, seconds=60)
        stream.submit(f"small{number}", size=1, seconds=60)
        await stream.run(15)
    assert ("gang" in stream.started) is starts
    assert len(stream.started) > 10


@both
async def test_both_sides_are_told(members):
    harness = await half_free(members)
    harness.put(lone(members, "small"))
    await settled(harness)
    assert "small" not in members.placed(harness)

    async def why(name):
        return await harness.inspector.explain(ExplainRequest(ExistingItem(members.kind, "ns", name, "")))

    (reason,) = (await why("small")).plan.diagnosis.reasons
    assert reason.reason == "ReservedForWaiting"
    assert "reserved for PodGroup ns/g, which has waited long" in reason.nearest_miss
    assert "PodGroup ns/g has a standing reservation" in (await why("g0")).notes[0]
    (row,) = (await harness.inspector.list_reservations(ListQuery(namespace="ns", page_size=10))).rows
    assert (row.state.value, row.kind, row.name, row.candidate.name) == ("STANDING", "PodGroup", "g", "n")
    assert not (await harness.inspector.list_reservations(ListQuery(namespace="other", page_size=10))).rows
    assert harness.metric("berth_standing_reservation_changes_total", change="created") == 1


async def test_another_namespace_is_not_told_the_owner():
    harness = await half_free(PODS)
    harness.put(pod_json("small", namespace="other"))
    await settled(harness)
    answer = await harness.inspector.explain(ExplainRequest(ExistingItem("Pod", "other", "small", "")))
    assert "a PodGroup of another namespace" in answer.plan.diagnosis.reasons[0].nearest_miss


@pytest.mark.parametrize(
    ("running", "spec", "is_placed"),
    [
        pytest.param(None, {}, False, id="equal priority"),
        pytest.param(None, {"priority": 1}, True, id="higher priority"),
        pytest.param(600, {"activeDeadlineSeconds": 590}, True, id="ends before the expected start"),
        pytest.param(600, {"activeDeadlineSeconds": 600}, False, id="may end after it"),
        pytest.param(600, {}, False, id="declares no run time"),
        pytest.param(None, {"activeDeadlineSeconds": 1}, False, id="the start is unknown"),
    ],
)
async def test_who_may_use_the_capacity(running, spec, is_placed):
    """A rejected Pod with the same requests is ahead in the queue, and must not speak for this one."""
    old = pod_json("old", on="n", cpu="2", activeDeadlineSeconds=running)
    harness = await settled(await stage(node_json("n", cpu="4"), old, *gang(PODS)))
    for each in (pod_json("a-plain"), pod_json("small", **spec)):
        harness.put(each)
        await settled(harness)
    assert sorted(PODS.placed(harness)) == ["old", *["small"] * is_placed]


@both
@pytest.mark.parametrize("end", ["placed", "deleted", "given up"])
async def test_the_capacity_is_released_when_the_reservation_ends(members, end):
    harness = await half_free(members)
    harness.put(lone(members, "small"))
    await settled(harness)
    if end == "placed":
        harness.api.load(members.place("m", 4))
    elif end == "deleted":
        await harness.delete(members.kind, "g0")
    await settled(harness, seconds=ON.give_up_after if end == "given up" else 15.0)
    assert kept(harness) == {}
    assert "small" in members.placed(harness)


@pytest.mark.parametrize(
    ("things", "config"),
    [
        pytest.param([node_json("n", cpu="3")], ON, id="it can never fit"),
        pytest.param([node_json("n", cpu="4"), pod_json("old", on="n")], QueueConfig(), id="it has not waited long"),
        pytest.param([node_json("n", cpu="4"), pod_json("old", on="n")], QueueConfig(0.0), id="the policy is off"),
    ],
)
async def test_no_reservation(things, config):
    assert kept(await settled(await stage(*things, *gang(PODS)), config)) == {}


async def test_the_pod_of_a_daemonset_never_ends():
    daemon = pod_json("daemon", on="n")
    daemon["metadata"]["ownerReferences"] = [{"kind": "DaemonSet", "name": "d", "controller": True}]
    assert kept(await settled(await stage(node_json("n", cpu="4"), daemon, *gang(PODS)))) == {}


async def test_a_lone_pod_is_placed_before_its_equals():
    pods = [pod_json(name, cpu="4") for name in "ab"]
    harness = await settled(await stage(node_json("n", cpu="4"), pod_json("old", on="n"), *pods))
    assert kept(await settled(harness)) == {"a": ["n"]}
    await harness.delete("Pod", "old")
    assert PODS.placed(await settled(harness)) == {"a": "n"}


@pytest.mark.parametrize("change", ["another rack drains", "the rack is cordoned", "its Node is deleted"])
async def test_a_reservation_moves(change):
    running = [pod_json(f"{rack}{number}", on=rack) for rack, count in (("a", 2), ("b", 3)) for number in range(count)]
    running[-1]["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z"
    racks = [*PODS.place("a", 4, rack="a"), *PODS.place("b", 4, rack="b")]
    harness = await settled(await stage(*racks, *running, *gang(PODS, key=RACK)))
    assert kept(harness) == {"g": ["a"]}
    if change == "another rack drains":
        for name in ("b0", "b2"):
            await harness.delete("Pod", name)
    elif change == "the rack is cordoned":
        await harness.change("Node", "a", {"spec": {"unschedulable": True}}, "")
    else:
        await harness.delete("Node", "a", "")
    assert kept(await settled(harness, seconds=30.0)) == {"g": ["b"]}


async def test_the_number_is_limited_and_priority_displaces():
    config, nodes = QueueConfig(30.0, max_reservations=2), [node_json(name, cpu="4") for name in "abc"]
    running = [pod_json(f"old-{name}", on=name) for name in "abc"]
    harness = await stage(*nodes, *running, *(pod_json(name, cpu="4") for name in "xyz"))
    for _ in range(4):
        await settled(harness, config)
    assert kept(harness) == {"x": ["a"], "y": ["b"]}
    harness.put(pod_json("urgent", cpu="4", priority=9))
    assert sorted(kept(await settled(harness, config))) == ["urgent", "x"]


@both
async def test_a_dump_has_the_reservation(members):
    harness = await half_free(members)
    taken = await dump.take(harness.service, Config(), None, redact=False)
    text = "".join([chunk async for chunk in dump.write(taken, RECORDS)])
    other = await stage()
    Restored(other.service, dump.read(text.encode(), RECORDS))
    assert list(other.service.state.standings) == list(harness.service.state.standings) != []


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("reserveAfter: soon", "queue.reserveAfter: must be a duration such as 5m, or 0 for never"),
        ("giveUpAfter: 0", "queue.giveUpAfter: must be a duration such as 5m"),
        ("maxReservations: 0", "queue.maxReservations: must be an integer, 1 to 64"),
    ],
    ids=["reserveAfter", "giveUpAfter", "maxReservations"],
)
def test_a_bad_setting(text, fault):
    with pytest.raises(ConfigError, match=fault):
        parse_config(f"queue: {{{text}}}")


def test_the_settings():
    text = "queue: {reserveAfter: 0, maxReservations: 1, giveUpAfter: 1h}"
    assert parse_config(text).queue == QueueConfig(0.0, 1, 3600.0)
