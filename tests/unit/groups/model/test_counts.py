"""How a group counts its members: its Headcount, the Leaf that is evaluated, and the message if too few exist."""

from dataclasses import replace

import pytest

from berth_server.groups.model.assembly import assemble
from berth_server.groups.model.draft_execution import drafted_group
from berth_server.groups.model.executions import executions_of
from berth_server.groups.model.headcount import Headcount, headcount
from berth_server.objects.candidate import Candidate
from berth_server.objects.declarations import VOLCANO
from berth_server.objects.foreign_podgroups import FOREIGN_GROUPS
from berth_server.objects.group import Group
from testkit.builders import see, state_of
from testkit.groups.gang_values import (
    OWN_LABEL,
    controller,
    declares,
    gang_group,
    gang_pod,
    job_progress,
    membership,
    related,
    related_job,
)

RAY = "Ray/r"


def world(*things):
    """Return a state with the Nodes n1 and n2, which are in the racks a and b."""
    state = state_of()
    for name, rack in (("n1", "a"), ("n2", "b")):
        see(state, Candidate(name, "Node", gang_pod().pool, name, 1, {}, labels={"rack": rack}))
    for thing in things:
        if isinstance(thing, Group):
            state.put_group(thing)
        else:
            see(state, thing)
    return state


def pods(names, owner="", *, task="", **fields):
    fields = {"declaration": declares(task=task)} | fields
    return [gang_pod(name, owner, **fields) for name in names]


def running(names, owner="", **fields):
    return pods(names, owner, phase="Running", **fields)


def assembled(group, *things, member=""):
    return assemble(world(group, *things), group, takes_part=bool, member=member)


WITH_HEAD = gang_group(3, source=VOLCANO, tasks=(("head", 1),))
JOB = related_job(job_progress("Job/j", 4, done=3, owed=3))


@pytest.mark.parametrize(
    ("group", "things", "want"),
    [
        pytest.param(
            gang_group(),
            [*running("a"), *pods("b"), *pods("cd", phase="Succeeded"), *running("e", terminating=True)],
            Headcount(4, scheduled=3, reserved=0, active=1, waiting=1),
            id="successes count, and a member that leaves does not",
        ),
        pytest.param(
            gang_group(), [JOB, *running("a", "Job/j")], Headcount(4, 4, 0, 1, 0), id="a Job replaces a Pod shortly"
        ),
        pytest.param(
            gang_group(),
            [JOB, *running("a", "Job/j"), *pods("b", "Job/j")],
            Headcount(4, 2, 0, 1, 1),
            id="once a Pod waits, those that the Job owes are missing",
        ),
        pytest.param(
            WITH_HEAD,
            [*running("abc"), *pods("d", phase="Succeeded"), *pods("h", task="head")],
            Headcount(5, 4, 0, 3, 1),
            id="a task lacks a member",
        ),
        pytest.param(
            gang_group(), [*running("a", RAY), *pods("b", RAY)], Headcount(4, 1, 0, 1, 1, forgone=2), id="scaled down"
        ),
    ],
)
def test_the_headcount_of_a_pod_group(group, things, want):
    assert headcount(world(group, *things), group) == want


def test_a_composite_counts_its_children():
    root = Group("c", "CompositePodGroup", "ns", "c", 1, 3, gang=True)
    children = [replace(gang_group(2), uid=name, name=name, parent="c") for name in "xyz"]
    members = [*running("ab", group="x"), *running("c", RAY, group="y"), *pods("de", group="z")]
    assert headcount(world(root, *children, *members), root) == Headcount(3, 1, 0, active=3, waiting=2, forgone=1)


@pytest.mark.parametrize(("minimum", "want"), [(3, "111"), (4, "011"), (5, "011"), (6, "001"), (9, "001"), (10, "000")])
def test_what_a_headcount_allows(minimum, want):
    count = Headcount(minimum, scheduled=3, reserved=2, active=1, waiting=8, forgone=4)
    assert (count.has_minimum, count.has_minimum_soon, count.may_bind) == tuple(digit == "1" for digit in want)
    assert (count.succeeded, count.size) == (2, 17)


LOWER = "PodGroup ns/g has 2 of 4 members; if the missing 2 will not be created, lower {} to 2"
MIN_COUNT = "the annotation berth.dev/min-count of "


@pytest.mark.parametrize(
    ("group", "things", "want"),
    [
        pytest.param(gang_group(), pods("ab", "Job/j"), "PodGroup ns/g has 2 of 4 members", id="a Job"),
        pytest.param(gang_group(hint="why"), pods("ab", RAY), "PodGroup ns/g has 2 of 4 members; why", id="a hint"),
        pytest.param(gang_group(), pods("ab", RAY), LOWER.format("minCount in the PodGroup"), id="the Workload API"),
        pytest.param(
            gang_group(source=VOLCANO), pods("ab", RAY), LOWER.format("minMember in the PodGroup"), id="Volcano"
        ),
        pytest.param(
            gang_group(source=VOLCANO),
            pods("ab", RAY, declaration=declares(4)),
            LOWER.format(f"{MIN_COUNT}the waiting Pods and of their template"),
            id="the annotation of an operator's Pods",
        ),
        pytest.param(
            gang_group(source=OWN_LABEL),
            pods("ab", "StatefulSet/s"),
            LOWER.format(f"{MIN_COUNT}their template"),
            id="the annotation of a StatefulSet",
        ),
        pytest.param(
            gang_group(),
            [*running("a", "StatefulSet/s"), *pods("b", "StatefulSet/s"), related("StatefulSet/s", replicas=3)],
            "PodGroup ns/g has 2 of 4 members, and needs 3 because it has started; if the missing 1 will not be"
            " created, lower minCount in the PodGroup to 2",
            id="it has started",
        ),
        pytest.param(
            replace(WITH_HEAD, tasks=(("head", 3),)),
            [*pods("ab"), *pods("h", task="head")],
            "PodGroup ns/g has 1 of the 3 members with volcano.sh/task-spec=head in minTaskMember or subGroupPolicy",
            id="a task",
        ),
    ],
)
def test_an_incomplete_group_says_what_it_lacks_and_where_to_lower_that(group, things, want):
    assert assembled(group, *things).message == want


def test_the_members_that_a_task_needs_are_required_and_go_first():
    group = replace(WITH_HEAD, tasks=(("head", 3),))
    leaf = assembled(group, *pods("ab"), *running("h", task="head"), *pods("xyz", task="head")).tree
    assert ("".join(item.name for item in leaf.pending), leaf.required, leaf.needed) == ("xyabz", {"x", "y"}, 2)


def test_a_single_run_is_not_listed_as_overlapping():
    ready = assembled(gang_group(2), *pods("abc", RAY))
    assert (list(ready.executions), ready.tree.required) == ([], set())


def run_of(name, at):
    owner = f"CronJob/c > Job/{name}"
    return [related_job(job_progress(owner, 3, at=at)), *pods([f"{name}{n}" for n in range(3)], owner, at=at)]


@pytest.mark.parametrize(("member", "want", "other"), [("", "a", "b"), ("b1", "b", "a")])
def test_of_overlapping_runs_one_is_evaluated_and_needs_a_minimum_of_its_own(member, want, other):
    ready = assembled(gang_group(2), *run_of("a", 0), *run_of("b", 9), member=member)
    assert [item.name for item in ready.tree.pending] == [f"{want}{n}" for n in range(3)]
    assert [item.name for item in ready.aside] == [f"{other}{n}" for n in range(3)]
    assert ready.tree.required == {f"{want}0", f"{want}1"}
    assert [sorted(run) for run in ready.executions] == [["a0", "a1", "a2"], ["b0", "b1", "b2"]]


@pytest.mark.parametrize(("placed", "want"), [("x", {"a0"}), ("xy", set())])
def test_the_placed_members_of_an_overlapping_run_count_for_its_minimum(placed, want):
    things = *run_of("a", 0), *running(placed, "CronJob/c > Job/a"), *run_of("b", 9)
    assert assembled(gang_group(2), *things, member="a0").tree.required == want


@pytest.mark.parametrize(
    ("node", "own_key", "key", "want_domains"),
    [
        pytest.param("n2", "rack", "", [{"rack": "a"}, {"rack": "b"}], id="another rack"),
        pytest.param("n2", "", "rack", [{"rack": "a"}, {"rack": "b"}], id="the key of the PodGroup"),
        pytest.param("n1", "rack", "", [{"rack": "a"}], id="the same rack"),
        pytest.param("gone", "rack", "", [{"rack": "a"}], id="an unknown Node"),
        pytest.param("n2", "", "", [{}], id="no key"),
    ],
)
def test_controllers_that_run_in_different_domains_are_different_runs(node, own_key, key, want_domains):
    owners = {"a": "Ray/a", "b": "Spark/b"}
    state = world(*running("a"), *running("b", assigned_name=node))
    members = [membership(owner, declares(4, key=own_key), phase="Running") for owner in owners.values()]
    placed = {controller(owner): [name] for name, owner in owners.items()}
    runs = executions_of(state, "ns", "g", members, 0, live_pods={}, placed=placed, key=key)
    assert [run.domains for run in runs] == want_domains
    assert set().union(*(run.nodes for run in runs)) == ({"n1", node} if own_key or key else set())


def manifests(names, owner, says, **fields):
    return pods(names, owner, declaration=says, owner_uid="", at=99, **fields)


FOUR = declares(4)
OF_VOLCANO = declares(source=VOLCANO)
STORED = related(f"{FOREIGN_GROUPS[VOLCANO].kind}/g", declares(4, VOLCANO, key="rack"))
DRAFTS = {
    "a Job alone": (manifests("ab", "Job/j", declares(wants_all=True)), [], None, (2, set())),
    "a PodGroup alone": ([], [], declares(3, VOLCANO), (3, set())),
    "a PodGroup for stored Pods": ([], running("ab", RAY, declaration=OF_VOLCANO), declares(3, VOLCANO), (3, set())),
    "a part of the stored run": (manifests("x", "Job/j", FOUR), running("ab", RAY, declaration=FOUR), None, (4, set())),
    "a run after a whole one": (
        manifests("wxyz", "StatefulSet/t", FOUR),
        running("abcd", RAY, declaration=FOUR),
        None,
        (4, {RAY}),
    ),
    "the stored PodGroup makes it a part": (
        manifests("xy", "StatefulSet/t", OF_VOLCANO),
        [*running("ab", RAY, declaration=OF_VOLCANO), STORED],
        None,
        (4, set()),
    ),
    "the key of the stored PodGroup tells runs apart": (
        manifests("x", "Spark/s", OF_VOLCANO),
        [
            *running("a", RAY, declaration=OF_VOLCANO),
            *running("b", "Spark/s", declaration=OF_VOLCANO, assigned_name="n2"),
            STORED,
        ],
        None,
        (4, {RAY}),
    ),
    "a new template for a stored controller": (
        manifests("a", "StatefulSet/s", declares(2)),
        [*pods("a", "StatefulSet/s", declaration=FOUR), related("StatefulSet/s", gang=FOUR)],
        None,
        (2, set()),
    ),
}


@pytest.mark.parametrize(("new", "things", "pod_group", "want"), DRAFTS.values(), ids=DRAFTS)
def test_the_minimum_that_manifests_would_have_and_the_runs_that_they_do_not_join(new, things, pod_group, want):
    state = world(*things)
    group = drafted_group(state, "ns", "g", new, list(state.items.values()), pod_group)
    assert (group.title, group.refusal) == ("PodGroup ns/g", "")
    assert (group.minimum, group.past_executions) == want


def test_manifests_that_declare_nothing_have_no_group():
    assert drafted_group(world(), "ns", "g", [gang_pod()], [], None) is None
