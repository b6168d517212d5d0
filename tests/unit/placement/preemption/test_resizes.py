"""Preemption for a running Pod whose resize the kubelet has deferred."""

import pytest

from berth_server.api.ports import RefusedError
from berth_server.placement.preemption.resizes import RECHECK_SECONDS
from testkit.calls.replays import check_replay
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import budget_json, node_json, node_of, pod_json
from testkit.victims.preempting import ALL, Preempting

NODE = node_json("n1", cpu="6")


def growing(name="high", cpu="3", priority=100, reason="Deferred", **spec):
    """Build a Pod that has 2 cpu, and asks for `cpu`."""
    main = {"name": "main", "allocatedResources": {"cpu": "2"}, "resources": {"requests": {"cpu": "2"}}}
    pending = {"type": "PodResizePending", "status": "True", "reason": reason}
    status = {"containerStatuses": [main], "conditions": [pending]}
    return pod_json(name, cpu=cpu, on="n1", priority=priority, status=status, **spec)


def running(name, priority=0, cpu="2", **more):
    return pod_json(name, cpu=cpu, on="n1", priority=priority, **more)


FULL = [NODE, running("low", 1, labels={"app": "low"}), running("mid", 5)]
OUTDATED = growing()
OUTDATED["metadata"]["generation"] = 3
OUTDATED["status"]["conditions"][0]["observedGeneration"] = 2
OPTED_OUT = node_json("n1", cpu="6", podPreemptionPolicy={"disableResizePreemption": ["example.com/autoscaler"]})
UNIT = [
    pod_group("u", 2, disruptionMode=ALL),
    *(member_pod(f"u{number}", "u", cpu="2", on=f"n{number}") for number in (1, 2)),
]
NOMINEE = pod_json("nominee", cpu="2", priority=200, scheduler="other", status={"nominatedNodeName": "n1"})
LEAVING = running("leaving", terminating=True)
IN_G = {"schedulingGroup": {"podGroupName": "g"}}
CASES = {
    "the lowest priority": ([*FULL, growing()], ["low"]),
    "as many as it needs": ([*FULL, growing(cpu="5")], ["low", "mid"]),
    "a budget": ([*FULL, budget_json(app="low"), growing()], ["mid"]),
    "a whole unit": ([NODE, node_json("n2"), *UNIT, running("mid", 5), growing()], ["u1", "u2"]),
    "a Node that no filter accepts": ([node_json("n1", cpu="6", unschedulable=True), *FULL[1:], growing()], ["low"]),
    "it fits now": ([NODE, running("low"), growing()], []),
    "another deferred resize takes nothing": ([NODE, running("low", cpu="1"), growing("b", "9"), growing()], []),
    "a deferred victim frees only what it has": ([NODE, FULL[2], growing("b", "9", 1), growing(cpu="5")], ["b", "mid"]),
    "a Pod is leaving": ([NODE, LEAVING, running("low"), growing()], []),
    "it is leaving for a nominee": ([NODE, LEAVING, NOMINEE, running("low"), growing()], ["low"]),
    "no victims would do": ([*FULL, growing(cpu="7")], []),
    "equal priority": ([*FULL, growing(priority=1)], []),
    "infeasible": ([*FULL, growing(reason="Infeasible")], []),
    "the kubelet has not seen the spec": ([*FULL, OUTDATED], []),
    "policy Never": ([*FULL, growing(preemptionPolicy="Never")], []),
    "a member": ([*FULL, pod_group("g", 1, priority=100), growing(**IN_G)], ["low"]),
    "its group's policy is Never": (
        [*FULL, pod_group("g", 1, priority=100, preemptionPolicy="Never"), growing(**IN_G)],
        [],
    ),
    "its group is unknown": ([*FULL, growing(**IN_G)], []),
    "another scheduler": ([*FULL, growing(scheduler="default-scheduler")], []),
    "terminating": ([*FULL, growing(terminating=True)], []),
    "the Node opts out": ([OPTED_OUT, *FULL[1:], growing()], []),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("things", "want"), CASES.values(), ids=CASES)
async def test_the_victims_of_a_resize_are_evicted_once(things, want):
    harness = await Preempting(*things).start()
    await harness.run_for(2 * RECHECK_SECONDS + 1, step=3)
    assert harness.evicted == want


async def test_a_hard_budget_is_kept():
    harness = await Preempting(*FULL, budget_json(), growing(), hard_budgets=True).start()
    await harness.run_for(1)
    assert harness.evicted == []


async def test_nobody_is_evicted_while_preemption_is_off():
    harness = await Preempting(*FULL, growing(), enabled=False).start()
    await harness.run_for(RECHECK_SECONDS + 1, step=5)
    assert harness.evicted == []


async def test_the_limit_on_repeats_outlasts_updates_of_the_pod():
    harness = await Preempting(*FULL, growing(), max_repeats=1).start()
    await harness.run_for(1)
    await harness.terminate("low")
    harness.put(running("replacement"))  # it names its Node, and the kubelet counts only what it has granted
    await harness.label("Pod", "high", changed="yes")
    await harness.run_for(2 * RECHECK_SECONDS, step=5)
    assert harness.evicted == ["low"]


async def test_a_pod_that_is_being_evicted_evicts_nobody():
    unit = [pod_group("g", 1, priority=100, disruptionMode=ALL), member_pod("other", "g", cpu="2", on="n2")]
    harness = await Preempting(*FULL, node_json("n2"), *unit, running("high", 100, **IN_G)).start()
    harness.api.refusals["high"] = [RefusedError("no connection", code=0, reason="")] * 2
    harness.put(pod_json("urgent", cpu="2", priority=200, nodeSelector={"kubernetes.io/hostname": "n2"}))
    await harness.drive()
    resized = growing(cpu="5")
    await harness.change("Pod", "high", {"spec": {"containers": resized["spec"]["containers"]}})
    await harness.set_status("Pod", "high", **resized["status"])
    await harness.run_for(3, step=0.1)
    assert harness.evicted == ["high", "other"]


async def test_the_freed_capacity_stays_with_the_resize(tmp_path):
    harness = await Preempting(*FULL, growing(), pod_json("next", cpu="2", priority=1)).start()
    await harness.run_for(1)
    assert harness.condition("low", "DisruptionTarget")["reason"] == "PreemptionByScheduler"
    assert harness.events.preempted == [("low", "Preempted by pod ns/high on node n1", "")]
    await harness.terminate("low")
    await harness.run_for(2 * RECHECK_SECONDS, step=5)
    assert (harness.evicted, node_of(harness, "next"), harness.nominated("high")) == (["low"], "", "")
    await check_replay(harness, tmp_path)


async def test_a_resize_that_ends_after_the_announcement_evicts_nobody():
    harness = await Preempting(*FULL).start()
    harness.store.held = True
    harness.put(growing())
    harness.pump()
    await harness.advance(0.1)
    await harness.rest()
    await harness.delete("Pod", "high")
    harness.pump()
    harness.store.held = False
    await harness.store.answer(harness.store.writes[0])
    await harness.run_for(1)
    assert (harness.evicted, harness.condition("low", "DisruptionTarget")["status"]) == ([], "False")


async def test_after_a_refused_eviction_another_victim_is_chosen():
    harness = await Preempting(*FULL).start()
    harness.store.failures.append(RefusedError("denied", code=403, reason="Forbidden"))
    harness.put(growing())
    await harness.run_for(RECHECK_SECONDS + 2)
    assert harness.evicted == ["mid"]


async def test_a_standby_replica_evicts_only_once_it_leads():
    harness = await Preempting(*FULL).start()
    harness.service.reader.replica.leader = False
    harness.put(growing())
    harness.pump()
    await harness.advance(1)
    await harness.rest()
    assert harness.evicted == []
    harness.service.reader.replica.leader = True
    await harness.run_for(RECHECK_SECONDS)
    assert harness.evicted == ["low"]


EVALUATED = "SchedulerEvaluationCompleted"
LACKS = "the resize lacks cpu on node n1. preemption: "
REPORTS = {
    "it fits now": "",
    "the lowest priority": "preempting 1 victims",
    "a Pod is leaving": "not eligible due to a terminating pod on the node.",
    "no victims would do": "no evictions below priority 100 would make it fit",
    "equal priority": "nothing runs with a priority below 1",
    "policy Never": "its preemptionPolicy is Never",
    "its group is unknown": "the priority and policy of its group are unknown",
    "the Node opts out": "preemption for a resize is turned off",
}


@pytest.mark.parametrize(("case", "want_why"), REPORTS.items(), ids=REPORTS)
async def test_a_resize_gets_the_condition_if_it_fits_and_otherwise_an_event(case, want_why):
    harness = await Preempting(*CASES[case][0]).start()
    await harness.run_for(1)
    assert harness.events.failed == ([("high", LACKS + want_why)] if want_why else [])
    assert bool(harness.condition("high", EVALUATED)) is not bool(want_why)
    assert (harness.condition("high"), harness.condition("high", "PodResizePending")["reason"]) == ({}, "Deferred")


@pytest.mark.parametrize(
    "case", ["infeasible", "the kubelet has not seen the spec", "another scheduler", "terminating"]
)
@pytest.mark.parametrize("fits", [True, False], ids=["fits", "full"])
async def test_other_resizes_get_no_report(case, fits):
    *_, pod = CASES[case][0]
    harness = await Preempting(*([NODE] if fits else FULL), pod).start()
    await harness.run_for(1)
    assert (harness.events.failed, harness.condition("high", EVALUATED)) == ([], {})


async def test_a_resize_that_a_limit_delays_says_so():
    harness = await Preempting(*FULL, growing(), max_repeats=1).start()
    await harness.run_for(RECHECK_SECONDS + 1)
    assert harness.events.failed[-1][1].startswith(f"{LACKS}paused, because it has preempted 1 times")


@pytest.mark.parametrize(
    "free",
    [
        pytest.param(lambda harness: harness.delete("Pod", "mid"), id="deleted"),
        pytest.param(lambda harness: harness.set_status("Pod", "mid", phase="Succeeded"), id="finished"),
        pytest.param(lambda harness: harness.change("Pod", "mid", {"spec": pod_json("mid")["spec"]}), id="shrunk"),
    ],
)
async def test_the_condition_is_set_as_soon_as_the_resize_fits(free):
    pod = growing(preemptionPolicy="Never")
    pod["metadata"]["generation"] = 7
    harness = await Preempting(*FULL, pod).start()
    await harness.run_for(1)
    await free(harness)
    await harness.run_for(1)
    condition = harness.condition("high", EVALUATED)
    assert (condition["status"], condition["reason"], condition["observedGeneration"]) == (
        "True",
        "DeferredPodResize",
        7,
    )


@pytest.mark.parametrize(("shown_for", "want_writes"), [(None, 1), (1, 1), (2, 0)], ids=["none", "outdated", "current"])
async def test_the_condition_is_written_once_for_each_generation(shown_for, want_writes):
    pod = growing()
    pod["metadata"]["generation"] = 2
    if shown_for:
        pod["status"]["conditions"].append({"type": EVALUATED, "status": "True", "observedGeneration": shown_for})
    harness = await Preempting(NODE, pod).start()
    await harness.run_for(2 * RECHECK_SECONDS, step=5)
    assert (harness.store.written, harness.condition("high", EVALUATED)["observedGeneration"]) == (want_writes, 2)


async def test_a_condition_that_an_old_kubelet_leaves_does_not_stop_a_preemption():
    harness = await Preempting(NODE, growing()).start()
    await harness.run_for(1)
    for pod in FULL[1:]:
        harness.put(pod)
    await harness.run_for(RECHECK_SECONDS + 1)
    assert (bool(harness.condition("high", EVALUATED)), harness.evicted) == (True, ["low"])
