"""PlanGroup through the whole service, on groups and members that exist in the cluster, for Pods and Runs."""

from collections.abc import Callable
from typing import Any

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.group_results import GroupOutcome, GroupResult, MemberResult, PlanGroupResult
from berth_server.api.requests import ExistingItem, GroupRef, PlanGroupRequest
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from testkit.builders import NOW, Json, node_for_runs, runtime_pod
from testkit.fakes.clock import FakeClock
from testkit.groups.calls import GROUP, asked, goes
from testkit.groups.group_objects import RACK, composite, member_pod, member_run, pod_group, stage
from testkit.pods import node_json, unsubmitted_claim


def member_of(answer: PlanGroupResult, name: str) -> MemberResult:
    assert answer.root is not None
    return next(each for each in answer.root.members if each.name == name)


def pods_world(*more: Json) -> list[Json]:
    """Build two racks of Nodes, and a PodGroup that needs two Pods in one rack."""
    nodes = [
        node_json(name, cpu=cpu, labels={RACK: rack})
        for name, rack, cpu in (("n1", "r1", "1"), ("n2", "r2", "1"), ("n3", "r2", "1"))
    ]
    return [*nodes, pod_group("g", 2, key=RACK), *more]


def runs_world(*more: Json) -> list[Json]:
    """Build two racks of Runtime Pods, labelled through their Nodes, and a PodGroup that needs two Runs in one rack."""
    nodes = [node_for_runs(name, labels={RACK: rack}) for name, rack in (("m1", "r1"), ("m2", "r2"))]
    pods = [runtime_pod(name, node=on, capacity={"runs": 1}) for name, on in (("n1", "m1"), ("n2", "m2"), ("n3", "m2"))]
    return [*nodes, *pods, pod_group("g", 2, key=RACK), *more]


@pytest.mark.parametrize(
    ("world", "member"),
    [pytest.param(pods_world, member_pod, id="Pods"), pytest.param(runs_world, member_run, id="Runs")],
)
async def test_a_gang_in_one_rack(world: Callable[..., list[Json]], member: Callable[..., Json]) -> None:
    """For Pods and Runs, the response names the rack that fits both members and diagnoses the other rack."""
    harness = await stage(*world(member("a"), member("b")))
    answer = await asked(harness)
    assert (answer.outcome, answer.reason, answer.message) == (GroupOutcome.FITS, "", "")
    assert goes(answer) == {"a": "n2", "b": "n3"}
    assert answer.root is not None
    assert (answer.root.domain, answer.root.counts.minimum, answer.root.counts.placed) == ("r2", 2, 2)
    first, second = answer.root.domains
    assert (first.value, first.outcome, first.placed) == ("r1", GroupOutcome.UNSCHEDULABLE, 1)
    assert first.diagnosis is not None
    assert first.diagnosis.reasons[0].nearest is not None
    assert (second.value, second.outcome) == ("r2", GroupOutcome.FITS)


async def test_the_labels_of_a_node_are_followed() -> None:
    """The domain of a Runtime Pod follows the current labels of its Node."""
    harness = await stage(*runs_world(member_run("a"), member_run("b")))
    await asked(harness)
    await harness.label("Node", "m2", "", **{RACK: ""})
    await harness.label("Node", "m1", "", **{RACK: "r2"})
    harness.pump()
    assert (await asked(harness)).outcome is GroupOutcome.UNSCHEDULABLE
    await harness.label("Node", "m2", "", **{RACK: "r2"})
    harness.pump()
    assert goes(await asked(harness)) == {"a": "n1", "b": "n2"}
    await harness.delete("Node", "m2", "")
    harness.pump()
    assert (await asked(harness)).outcome is GroupOutcome.UNSCHEDULABLE


async def test_a_member_is_asked_about() -> None:
    """PlanGroup evaluates the member's whole tree, from the root."""
    things = [composite("c", 1), pod_group("g", 1, parent="c"), pod_group("h", 5, parent="c"), node_json("n1", cpu="9")]
    harness = await stage(*things, member_pod("a"), *(member_pod(f"h{number}", "h") for number in range(4)))
    answer = await asked(harness, ExistingItem("Pod", "ns", "a"))
    assert answer.outcome is GroupOutcome.FITS
    assert answer.root is not None
    assert answer.root.group.name == "c"
    assert [(each.group.name, each.outcome) for each in answer.root.children] == [
        ("g", GroupOutcome.FITS),
        ("h", GroupOutcome.UNRESOLVABLE),
    ]
    assert answer == await asked(harness, GroupRef("CompositePodGroup", "ns", "c"))


async def test_why_a_gang_waits() -> None:
    """Each member has its own message: what it lacks, that it would fit, or that it was not tried."""
    world = [node_json("n1", cpu="2"), pod_group("g", 4), *(member_pod(name) for name in "abcd")]
    answer = await asked(await stage(*world))
    assert (answer.outcome, answer.reason) == (GroupOutcome.UNSCHEDULABLE, "Unschedulable")
    assert answer.message == (
        "scheduling policy's minimum threshold (4) cannot be satisfied: 2 scheduled, 1 unschedulable, 1 not-evaluated"
    )
    assert goes(answer) == {}
    assert member_of(answer, "a").message == "it would fit, but not its whole group"
    assert member_of(answer, "c").message == "0/1 nodes: 1 Insufficient cpu"
    assert member_of(answer, "d").message == "not tried: the group can no longer reach its minimum"


async def test_members_that_are_somewhere() -> None:
    """Assigned members count and are listed first. A surplus member that does not fit gets its own diagnosis."""
    world = [node_json("n1", cpu="2"), pod_group("g", 2), member_pod("a", on="n1"), member_pod("b"), member_pod("c")]
    answer = await asked(await stage(*world))
    assert answer.outcome is GroupOutcome.FITS
    assert [(each.name, each.scheduled, each.candidate is not None) for each in _root(answer).members] == [
        ("a", True, True),
        ("b", False, True),
        ("c", False, False),
    ]
    diagnosis = member_of(answer, "c").diagnosis
    assert diagnosis is not None
    assert diagnosis.message == "0/1 nodes: 1 Insufficient cpu"


def _root(answer: PlanGroupResult) -> GroupResult:
    assert answer.root is not None
    return answer.root


async def test_members_of_another_scheduler() -> None:
    """Berth does not place the members of other schedulers, but PlanGroup still evaluates them."""
    world = [*pods_world(), member_pod("a", scheduler="default-scheduler"), member_pod("b", scheduler="x")]
    answer = await asked(await stage(*world, claims=Ownership()))
    assert goes(answer) == {"a": "n2", "b": "n3"}


async def test_what_is_not_judged_is_said() -> None:
    """An unbound claim affects placement but is not evaluated, so the member fits with a caveat."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    world = [
        node_json(),
        pod_group("g", 2),
        unsubmitted_claim("data"),
        member_pod("a", volumes=volumes),
        member_pod("b"),
    ]
    answer = await asked(await stage(*world))
    assert answer.outcome is GroupOutcome.FITS
    assert list(member_of(answer, "a").caveats) == ["VolumeBinding (1 unbound claim)"]
    assert not member_of(answer, "b").caveats


@pytest.mark.parametrize(
    ("things", "reason"),
    [
        pytest.param([pod_group("g", 2), member_pod("a")], "WaitingForGroupMembers", id="a member is missing"),
        pytest.param([pod_group("g", 1), member_pod("a", gates=["later"])], "Gated", id="gated"),
        pytest.param([pod_group("g", 1, parent="c"), member_pod("a")], "GroupNotFound", id="no parent"),
        pytest.param([pod_group("g", 1, parent="c"), composite("c", parent="c")], "PodGroupError", id="a cycle"),
    ],
)
async def test_no_decision_yet(things: list[Json], reason: str) -> None:
    """The response says what the group is waiting for, or why it is invalid."""
    answer = await asked(await stage(*things))
    assert (answer.reason, answer.root) == (reason, None)
    assert answer.message


async def test_a_member_whose_group_is_not_there() -> None:
    """The member waits for its group, and is not placed alone in the meantime."""
    answer = await asked(await stage(member_pod("a")), ExistingItem("Pod", "ns", "a"))
    assert (answer.outcome, answer.reason) == (GroupOutcome.HELD, "GroupNotFound")
    assert answer.message == "Pod ns/a names PodGroup ns/g, which does not exist"


@pytest.mark.parametrize(
    ("what", "reason"),
    [
        pytest.param(GroupRef("PodGroup", "ns", "none"), Reason.UNKNOWN_ITEM, id="no such group"),
        pytest.param(GroupRef("PodGroup", "ns", "g", "another"), Reason.STALE_ITEM, id="another uid"),
        pytest.param(ExistingItem("Pod", "ns", "none"), Reason.UNKNOWN_ITEM, id="no such member"),
        pytest.param(ExistingItem("Pod", "ns", "alone"), Reason.INVALID_FIELD, id="a member of nothing"),
    ],
)
async def test_what_cannot_be_asked(what: GroupRef | ExistingItem, reason: Reason) -> None:
    """Each invalid reference has its own error reason."""
    alone: dict[str, Any] = member_pod("alone")
    del alone["spec"]["schedulingGroup"]
    harness = await stage(pod_group("g", 1), alone)
    with pytest.raises(PlacementError) as error:
        await asked(harness, what)
    assert error.value.reason is reason


async def test_groups_that_are_not_followed() -> None:
    """A server that does not watch PodGroups says so, and names the setting that enables the watch."""
    harness = await stage(member_pod("a"), followed=False)
    with pytest.raises(PlacementError, match="does not watch PodGroups: see `groups`"):
        await asked(harness, ExistingItem("Pod", "ns", "a"))


async def test_a_recreated_group() -> None:
    """A new PodGroup with the same name and a different spec replaces the old one."""
    harness = await stage(*pods_world(member_pod("a"), member_pod("b")))
    await harness.delete("PodGroup", "g")
    harness.put(pod_group("g", 3, uid="new", key=RACK))
    harness.pump()
    assert (await asked(harness)).reason == "WaitingForGroupMembers"
    await harness.delete("PodGroup", "g")
    harness.pump()
    with pytest.raises(PlacementError):
        await asked(harness)


async def test_others_have_their_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Members tried one by one see the current state after each pause, so none is placed on a deleted Node."""
    monkeypatch.setattr("berth_server.groups.algorithm.member_classes.MAX_CLASSES", 1)
    members = [member_pod(f"m{number}", cpu=f"{number + 1}") for number in range(4)]
    harness = await stage(node_json("n1", cpu="99"), node_json("n2", cpu="99"), pod_group("g", 4), *members)
    paused = 0

    async def pause(_: object) -> bool:
        nonlocal paused
        paused += 1
        if paused == 3:
            await harness.delete("Node", "n1", "")
            harness.pump()
        return True

    monkeypatch.setattr(ShortSteps, "__call__", pause)
    answer = await harness.service.plan_group(PlanGroupRequest(GROUP))
    assert answer.outcome is GroupOutcome.FITS
    assert paused > len(members)
    assert [member_of(answer, f"m{number}").candidate for number in range(1, 4)] == [CandidateRef("n2", "node/n2")] * 3


async def test_a_step_is_short() -> None:
    """ShortSteps yields to the event loop only after STEP_SECONDS have passed."""
    clock = FakeClock(wall=NOW)
    steps = ShortSteps(clock)
    assert not await steps()
    clock.advance(STEP_SECONDS)
    assert await steps()
    assert not await steps()
