"""The planner: policies, options, and the effects of earlier preemptions. `test_choice.py` tests the search."""

import pytest

from berth_server.config.file import PreemptionConfig
from berth_server.objects.budget import BUDGET
from berth_server.objects.related import FORBIDDEN, Related
from berth_server.placement.preemption.search.result import Obstacle
from berth_server.placement.preemption.search.units import InFlight, Units, VictimRules
from berth_server.state.trial import Trial
from testkit.builders import ago, run, runtime_pod
from testkit.groups.group_objects import member_pod, member_run, pod_group, stage
from testkit.pods import budget_json, node_json, pod_json
from testkit.victims.plans import HARD, JOB, outcome, plan
from testkit.victims.preempting import ALL, Preempting

LOW = pod_json("low", cpu="2", on="n1", labels={"app": "low"})
HIGHER = [node_json("n2"), pod_json("higher", cpu="2", on="n2", priority=5)]
OLD_ONLY = PreemptionConfig(min_run_time=30)


def low(**changes):
    return pod_json("low", cpu="2", on="n1", **changes)


def gang(member=None, **spec):
    return [pod_group("job", 1, **spec), member_pod("m", "job", cpu="2", **member or {})]


def static():
    mirror = low()
    mirror["metadata"]["ownerReferences"] = [{"kind": "Node", "name": "n1", "uid": "node/n1", "controller": True}]
    return mirror


NEVER = {"preemptionPolicy": "Never"}
CASES = {
    "lower-priority": ([JOB, LOW], None, ["low"]),
    "fits": ([JOB, LOW, node_json("n2")], None, []),
    "equal-priority": ([JOB, low(priority=9)], None, Obstacle.NO_VICTIMS),
    "too-large": ([pod_json("job", cpu="3", priority=9), LOW], None, Obstacle.NOT_HELPFUL),
    "static-pod": ([JOB, static()], None, Obstacle.NOT_HELPFUL),
    "never": ([pod_json("job", cpu="2", priority=9, **NEVER), LOW], None, Obstacle.NEVER),
    "group-never": ([*gang(priority=9, **NEVER), LOW], None, Obstacle.NEVER),
    "member-never": ([*gang(NEVER, priority=9), LOW], None, Obstacle.NEVER),
    "group-policy-wins": ([*gang(NEVER, priority=9, preemptionPolicy="PreemptLowerPriority"), LOW], None, ["low"]),
    "group-priority-is-higher": ([*gang({"priority": 0}, priority=9), LOW], None, ["low"]),
    "group-priority-is-lower": ([*gang({"priority": 9}, priority=0), LOW], None, Obstacle.NO_VICTIMS),
    "victim-group-is-higher": (
        [JOB, pod_group("g", 1, priority=9), member_pod("low", cpu="2", on="n1")],
        None,
        Obstacle.NOT_HELPFUL,
    ),
    "budget-avoided": ([JOB, LOW, *HIGHER, budget_json(app="low")], None, ["higher"]),
    "budget-elsewhere": ([JOB, LOW, *HIGHER, budget_json(namespace="other", app="low")], None, ["low"]),
    "soft-budget": ([JOB, LOW, budget_json()], None, ["low"]),
    "hard-budget": ([JOB, LOW, budget_json()], HARD, Obstacle.NOT_HELPFUL),
    "hard-budget-allows": ([JOB, LOW, budget_json(allowed=1)], HARD, ["low"]),
    "young": ([JOB, low(status={"startTime": ago(29)}), *HIGHER], OLD_ONLY, ["higher"]),
    "old": ([JOB, low(status={"startTime": ago(31)}), *HIGHER], OLD_ONLY, ["low"]),
}


@pytest.mark.parametrize(("objects", "options", "expected"), CASES.values(), ids=CASES)
async def test_victims(objects, options, expected):
    harness = await stage(node_json(), *objects)
    assert outcome(await plan(harness, config=options or PreemptionConfig())) == expected


@pytest.mark.parametrize(
    ("phase", "runs", "expected"),
    [("Scheduled", True, ["low"]), ("Scheduled", False, Obstacle.NOT_HELPFUL), ("Running", True, Obstacle.NOT_HELPFUL)],
    ids=["unclaimed", "switched-off", "claimed"],
)
async def test_a_run_is_a_victim_only_while_it_is_unclaimed(phase, runs, expected):
    runtime = runtime_pod("p1", capacity={"runs": 1})
    objects = [runtime, run("low", phase=phase, on=runtime), pod_group("job", 1, priority=9)]
    harness = await stage(*objects, member_run("m", "job"))
    assert outcome(await plan(harness, config=PreemptionConfig(runs=runs))) == expected


async def test_budgets_follow_the_watch_and_earlier_evictions():
    harness = await stage(node_json(), JOB, LOW, budget_json())
    (use,) = (await plan(harness)).budgets
    assert (use.budget.name, use.allowed, use.evictions, use.broken) == ("b", 0, 1, True)
    await harness.set_status(BUDGET, "b", disruptionsAllowed=1)
    harness.pump()
    (use,) = (await plan(harness)).budgets
    assert not use.broken
    spent = InFlight(spent={(use.budget.uid, use.budget.version): 1})
    assert (await plan(harness, in_flight=lambda: spent)).budgets[0].broken


async def test_an_earlier_victim_is_awaited():
    found = await plan(await stage(node_json(), JOB, LOW), in_flight=lambda: InFlight(evicting={"ns/low"}))
    assert (found.items, [each.name for each in found.awaited]) == ([], ["low"])


async def test_hard_budgets_that_cannot_be_listed_forbid_every_eviction():
    harness = await stage(node_json(), JOB, LOW)
    state = harness.service.state
    state.put_related(Related(state.items["ns/job"].pool, FORBIDDEN, "", BUDGET, "", 0, None))
    assert outcome(await plan(harness)) == ["low"]
    assert outcome(await plan(harness, config=HARD)) is Obstacle.BUDGETS_UNKNOWN


async def test_a_view_shows_the_assigned_items_that_its_trial_has_removed():
    state = (await stage(node_json(), JOB, LOW)).service.state
    trial, job = Trial(state), state.items["ns/job"]
    trial.remove("ns/low")
    trial.remove("ns/job")
    assert dict(trial.view(job).removed) == {"ns/low": state.items["ns/low"]}
    trial.undo(0)
    assert not trial.view(job).removed


async def test_a_unit_is_not_offered_where_a_member_has_come_since():
    nodes = node_json(), node_json("n2")
    harness = await Preempting(*nodes, pod_group("g", 1, disruptionMode=ALL), member_pod("old", on="n1")).start()
    units = Units(harness.service.state, 10, VictimRules())
    assert len(units.on("node/n1")) == 1
    harness.put(member_pod("new", on="n2"))
    harness.pump()
    assert units.on("node/n2") == []
