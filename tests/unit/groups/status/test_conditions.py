"""The conditions that the groups of a tree should have, given the current state of their members."""

from typing import Any

import pytest

from berth_server.groups.status import (
    INITIALLY_SCHEDULED,
    MIN_COUNT_SATISFIED,
    SCHEDULED_IN_V1ALPHA2,
    GroupFailure,
    wanted_conditions,
)
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from testkit.builders import Json, runtime_pod
from testkit.groups.group_objects import composite, member_run, pod_group, stage

LEAF, TREE = INITIALLY_SCHEDULED[POD_GROUP], INITIALLY_SCHEDULED[COMPOSITE_POD_GROUP]
POD = runtime_pod("p1")
FULL = GroupFailure("Unschedulable", "no room")


def running(name: str, group: str = "g", phase: str = "Running") -> Json:
    """Build a member that is assigned."""
    return member_run(name, group, phase=phase, on=POD)


def with_condition(group: Json, kind: str, status: str = "True") -> Json:
    """Return the group with a condition in its status."""
    stored = {"type": kind, "status": status, "reason": "Scheduled", "message": "", "lastTransitionTime": None}
    return {**group, "status": {"conditions": [stored]}}


async def found(
    *things: Json, failures: dict[str, GroupFailure] | None = None, **more: Any
) -> dict[str, dict[str, str]]:
    """Return group -> condition type -> status and reason, for the tree whose root is the first object."""
    harness = await stage(POD, *things)
    state = harness.service.state
    root = state.groups.named(things[0]["kind"], "ns", things[0]["metadata"]["name"])
    assert root is not None
    return {
        group.name: {each.type: f"{each.status} {each.reason}" for each in conditions}
        for group, conditions in wanted_conditions(state, root, failures or {}, **more)
    }


@pytest.mark.parametrize(
    ("group", "members", "failures", "want"),
    [
        pytest.param(pod_group(), [member_run("a")], {}, {}, id="it waits for members"),
        pytest.param(
            pod_group(),
            [member_run("a"), member_run("b")],
            {"PodGroup/ns/g": FULL},
            {LEAF: "False Unschedulable"},
            id="an attempt failed",
        ),
        pytest.param(
            pod_group(),
            [running("a"), running("b")],
            {"PodGroup/ns/g": FULL},
            {LEAF: "True Scheduled", MIN_COUNT_SATISFIED: "True Satisfied"},
            id="scheduled, whatever the attempt before said",
        ),
        pytest.param(
            pod_group(),
            [running("a"), member_run("b")],
            {},
            {MIN_COUNT_SATISFIED: "False PartiallyBound"},
            id="half bound",
        ),
        pytest.param(
            with_condition(pod_group(), LEAF),
            [running("a"), member_run("b")],
            {"PodGroup/ns/g": FULL},
            {MIN_COUNT_SATISFIED: "False BelowMinCount"},
            id="it lost a member, which has no room now: it was scheduled all the same",
        ),
        pytest.param(
            with_condition(pod_group(), LEAF, "False"),
            [running("a"), running("b", phase="Succeeded")],
            {},
            {LEAF: "True Scheduled", MIN_COUNT_SATISFIED: "True Satisfied"},
            id="a member that is done is not missed",
        ),
        pytest.param(
            pod_group(),
            [running("a"), running("b", phase="Failed")],
            {},
            {MIN_COUNT_SATISFIED: "False PartiallyBound"},
            id="one that failed is",
        ),
        pytest.param(
            with_condition(pod_group(), MIN_COUNT_SATISFIED),
            [member_run("a"), member_run("b")],
            {},
            {MIN_COUNT_SATISFIED: "False PartiallyBound"},
            id="all are lost and wait again",
        ),
        pytest.param(
            with_condition(pod_group(), MIN_COUNT_SATISFIED),
            [],
            {},
            {MIN_COUNT_SATISFIED: "False PartiallyBound"},
            id="all are gone, and none has succeeded",
        ),
    ],
)
async def test_a_group(
    group: Json, members: list[Json], failures: dict[str, GroupFailure], want: dict[str, str]
) -> None:
    """The initially-scheduled condition stays true. A separate condition tracks whether the minimum is met now."""
    assert await found(group, *members, failures=failures) == {"g": want}


async def test_a_tree() -> None:
    """A group with enough members is scheduled once all its ancestors are. Condition types depend on the kind."""
    things = [composite("c", 2), pod_group("g", 1, parent="c"), pod_group("h", 1, parent="c"), running("a")]
    half = await found(*things, member_run("b", "h"))
    assert half == {
        "c": {MIN_COUNT_SATISFIED: "False PartiallyBound"},
        "g": {MIN_COUNT_SATISFIED: "True Satisfied"},
        "h": {},
    }
    whole = await found(*things, running("b", "h"))
    assert whole == {
        "c": {TREE: "True Scheduled", MIN_COUNT_SATISFIED: "True Satisfied"},
        "g": {LEAF: "True Scheduled", MIN_COUNT_SATISFIED: "True Satisfied"},
        "h": {LEAF: "True Scheduled", MIN_COUNT_SATISFIED: "True Satisfied"},
    }


async def test_the_words_of_an_older_api() -> None:
    """v1alpha2 has a different name for the initially-scheduled condition."""
    got = await found(pod_group("g", 1), running("a"), condition_types=SCHEDULED_IN_V1ALPHA2)
    assert got["g"]["PodGroupScheduled"] == "True Scheduled"
