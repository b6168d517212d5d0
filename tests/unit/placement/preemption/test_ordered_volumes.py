"""A Pod that is in a preemptor's way while it waits for its volume: whether it is deleted, or only gives way."""

import pytest

from berth_server.api.ports import RefusedError, ThrottledError
from berth_server.api.preemption import PreviewRequest
from testkit.builders import ago
from testkit.calls.holders import hold_on
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.volumes import (
    CLAIM,
    HOSTNAME,
    SELECTED_NODE,
    STATIC,
    complete,
    ephemeral,
    ephemeral_claim,
    free_volume,
    mounts,
    waiting_claim,
)
from testkit.pods import budget_json, class_json, named, node_json, node_of, pod_json
from testkit.victims.other_schedulers import rival
from testkit.victims.preempting import ALL, Preempting

NODE = node_json("n1", cpu="2")
DYNAMIC = class_json()
URGENT = pod_json("urgent", cpu="2", priority=1000)
THROTTLED = ThrottledError("429", retry_after=1)
DENIED = RefusedError("denied by a webhook", code=403, reason="Forbidden")


def scratch(name="low", build=pod_json, **spec):
    return [ephemeral_claim(name), build(name, volumes=ephemeral(), **{"cpu": "2"} | spec)]


async def waiting_for_volumes(*things, **settings):
    harness = await Preempting(NODE, *things, **settings).start()
    await harness.run_for(2)
    assert (harness.nominated("low"), node_of(harness, "low")) == ("n1", "")
    return harness


@pytest.mark.parametrize(
    ("things", "evicted"),
    [
        pytest.param([DYNAMIC, *scratch()], ["low"], id="an ephemeral volume"),
        pytest.param(
            [class_json(provisioner=STATIC), free_volume("v", on=["n1"]), *scratch()],
            ["low"],
            id="an ephemeral claim that takes an existing volume",
        ),
        pytest.param([DYNAMIC, *scratch(cpu="1"), *scratch("too", cpu="1")], ["low", "too"], id="two such Pods"),
        pytest.param(
            [DYNAMIC, *scratch(cpu="1"), pod_json("runs", on="n1")], ["low", "runs"], id="beside a running Pod"
        ),
        pytest.param(
            [DYNAMIC, *scratch(cpu="1"), waiting_claim("db"), pod_json("db", volumes=mounts("db"))],
            ["low"],
            id="beside a Pod that gives way",
        ),
        pytest.param(
            [DYNAMIC, budget_json(app="a"), *scratch(labels={"app": "a"})],
            ["low"],
            id="a budget does not cover a Pod that has not started",
        ),
        pytest.param([DYNAMIC, pod_group("g", 1), *scratch(build=member_pod)], ["low"], id="a member of a gang"),
        pytest.param(
            [DYNAMIC, pod_group("g", 1, disruptionMode=ALL), *scratch(build=member_pod)],
            [],
            id="a member of a gang that is evicted whole",
        ),
        pytest.param(
            [DYNAMIC, pod_group("g", 2), *scratch(build=member_pod, cpu="1"), member_pod("launcher")],
            [],
            id="a member of a gang whose other member gives way",
        ),
        pytest.param(
            [DYNAMIC, waiting_claim("db"), pod_json("low", cpu="2", volumes=mounts("db"))],
            [],
            id="a claim that outlives its Pod",
        ),
    ],
)
async def test_a_pod_is_deleted_only_if_that_frees_its_volume(things, evicted):
    harness = await waiting_for_volumes(*things, hard_budgets=True)

    harness.put(URGENT)
    await harness.run_for(2)
    assert harness.evicted == evicted
    assert sorted(name for name, *_ in harness.events.preempted) == evicted
    assert all(harness.condition(name, "DisruptionTarget")["status"] == "True" for name in evicted)

    await harness.terminate(*evicted)
    await harness.run_for(2)
    assert node_of(harness, "urgent") == "n1"
    await harness.service.stop()


@pytest.mark.parametrize(
    ("own", "other", "evicted"),
    [
        pytest.param(900, 0, ["other"], id="a running Pod of lower priority goes first"),
        pytest.param(0, 900, ["low"], id="a running Pod of higher priority stays"),
        pytest.param(1000, 1000, [], id="the preemptor's own priority"),
    ],
)
async def test_it_is_weighed_like_a_running_pod(own, other, evicted):
    running = pod_json("other", cpu="2", on="n2", priority=other)
    harness = await waiting_for_volumes(DYNAMIC, node_json("n2", cpu="2"), running, *scratch(priority=own))

    harness.put(URGENT)
    await harness.run_for(5)
    assert harness.evicted == evicted
    await harness.service.stop()


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("seconds", [10, 500], ids=["started after it was created", "started before"])
async def test_it_goes_before_a_running_pod_of_its_priority(node, seconds):
    running = pod_json("other", on=node, status={"startTime": ago(seconds)})
    room = [pod_json("stays", on="n1", priority=1000), node_json("n2", cpu="1")] if node == "n2" else []
    harness = await waiting_for_volumes(DYNAMIC, *room, running, *scratch(cpu="1"))

    harness.put(pod_json("urgent", priority=1000))
    await harness.run_for(2)
    assert harness.evicted == ["low"]
    await harness.service.stop()


@pytest.mark.parametrize(
    ("min_run_time", "refusals", "rivals", "evicted"),
    [
        pytest.param(600, [], [], [], id="younger than minRunTime"),
        pytest.param(30, [], [], ["low"], id="older than minRunTime"),
        pytest.param(0, [DENIED], [], [], id="its deletion is forbidden"),
        pytest.param(0, [THROTTLED], [], ["low"], id="its deletion is throttled"),
        pytest.param(0, [], [rival(nodeSelector={HOSTNAME: "n1"})], [], id="another scheduler wants its Node"),
        pytest.param(0, [], [rival(cpu="3")], ["low"], id="another scheduler cannot use its Node"),
    ],
)
async def test_it_still_gives_way_if_it_may_not_be_deleted(min_run_time, refusals, rivals, evicted):
    bystander = pod_json("other", cpu="2", on="n2", priority=500, status={"startTime": ago(3600)})
    harness = await waiting_for_volumes(DYNAMIC, node_json("n2"), bystander, *scratch(), min_run_time=min_run_time)
    harness.api.refusals["low"] = list(refusals)

    for pod in (*rivals, URGENT):
        harness.put(pod)
    await harness.run_for(5)
    assert (harness.evicted, node_of(harness, "urgent")) == (evicted, "n1")
    assert (harness.condition("low", "DisruptionTarget").get("status") == "True") == bool(evicted)
    await harness.service.stop()


@pytest.mark.parametrize(("is_held", "node"), [(True, "n1"), (False, "")], ids=["a caller's Pod", "a running Pod"])
async def test_another_scheduler_does_not_shield_the_reservation_of_a_caller(is_held, node):
    mine = pod_json("mine", priority=10, on="" if is_held else "n1")
    harness = await Preempting(NODE, pod_json("runs", on="n1"), mine).start()
    if is_held:
        await hold_on(harness, "mine")
    await harness.run_for(2)

    harness.put(rival(cpu="1"))
    harness.put(pod_json("urgent", priority=1000))
    await harness.run_for(5)
    assert node_of(harness, "urgent") == node
    await harness.service.stop()


@pytest.mark.parametrize(("moves", "evicted"), [(True, ["runs"]), (False, ["low", "runs"])], ids=["moves", "stays"])
async def test_it_is_spared_once_it_is_reserved_elsewhere(moves, evicted):
    harness = await waiting_for_volumes(DYNAMIC, *scratch(cpu="1"), pod_json("runs", on="n1"))
    harness.api.refusals["low"] = [THROTTLED] * 3  # so that the deletion outlasts its backoff
    harness.put(URGENT)
    await harness.run_for(0.3, step=0.1)

    harness.put(node_json("n2", cpu="1"))
    if moves:  # the provisioner refuses n1
        await harness.change(CLAIM, "low-data", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    await harness.run_for(6, step=0.25)
    assert (harness.evicted, harness.nominated("low")) == (evicted, "n2" if moves else "n1")
    await harness.service.stop()


async def test_a_preview_names_it_as_a_victim():
    harness = await waiting_for_volumes(DYNAMIC, *scratch(), enabled=False)
    harness.put(URGENT)
    await harness.run_for(2)

    preview = await harness.inspector.preview_preemption(PreviewRequest(named("urgent")))
    assert [(victim.name, victim.candidate) for victim in preview.evictions.victims] == [("low", "n1")]
    assert harness.evicted == []
    await harness.service.stop()


async def test_two_preemptors_share_it():
    harness = await waiting_for_volumes(DYNAMIC, *scratch())
    harness.api.refusals["low"] = [THROTTLED]  # so that the second one plans while the victim is still there

    harness.put(pod_json("first", priority=1000))
    harness.put(pod_json("second", priority=1000))
    await harness.run_for(5)
    assert (harness.evicted, node_of(harness, "first"), node_of(harness, "second")) == (["low"], "n1", "n1")
    await harness.service.stop()


async def bind_it(harness):
    await complete(harness.api)


async def delete_the_preemptor(harness):
    await harness.delete("Pod", "urgent")


async def bind_it_and_delete_the_preemptor(harness):
    await bind_it(harness)
    await harness.run_for(0.1, step=0.05)
    await delete_the_preemptor(harness)


@pytest.mark.parametrize(
    ("meanwhile", "evicted"),
    [
        pytest.param(bind_it, ["low"], id="its volume is ready"),
        pytest.param(delete_the_preemptor, [], id="the preemptor has gone"),
        pytest.param(bind_it_and_delete_the_preemptor, [], id="both"),
    ],
)
async def test_a_change_between_the_announcement_and_the_deletion(meanwhile, evicted):
    harness = await waiting_for_volumes(DYNAMIC, *scratch())
    harness.api.refusals["low"] = [THROTTLED]
    harness.put(URGENT)
    await harness.drive()
    assert harness.condition("low", "DisruptionTarget")["status"] == "True"

    await meanwhile(harness)
    await harness.run_for(1, step=0.05)
    await complete(harness.api)
    await harness.run_for(5)
    assert harness.evicted == evicted
    assert (harness.condition("low", "DisruptionTarget").get("status") == "True") == bool(evicted)
    assert node_of(harness, "low") == "n1"
    await harness.service.stop()
