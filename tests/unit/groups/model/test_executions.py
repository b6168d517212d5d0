"""Which controllers form one run: each row of the table in `groups/model/executions.py`, and the edges of each row."""

from collections import Counter

import msgspec
import pytest

from berth_server.groups.model.executions import by_founder, executions_of
from berth_server.groups.model.gang_execution import GangExecution, Likeness
from berth_server.objects.clock import SECOND
from berth_server.objects.gang_owners import WorkloadStart
from testkit.builders import state_of
from testkit.groups.gang_values import controller, declares, job_progress, membership, related, related_job


def pods(owner, count=1, *, minimum=4, task="", **fields):
    return [membership(owner, declares(minimum, task=task), **fields)] * count


def job(owner, size, *, at=0, ended=None, says=None, job_set=""):
    """Return a Job and one of its Pods."""
    says = says or declares(4)
    member = membership(owner, says, at=at, phase="Pending" if ended is None else "Succeeded")
    member = member._replace(owner=controller(owner, job_set=job_set))
    progress = job_progress(owner, size, at=at, ended=ended, declaration=says)
    return [member, related_job(msgspec.structs.replace(progress, owner=member.owner))]


def divided(*parts, minimum=0):
    things = [thing for part in parts for thing in part]
    members = [thing for thing in things if hasattr(thing, "likeness")]
    state = state_of(*(thing for thing in things if thing not in members))
    live = Counter(member.owner for member in members if member.is_live)
    return executions_of(state, "ns", "g", members, minimum, live_pods=live, placed={})


def names(runs):
    """Return the last letters of the controllers' names, with a space between two runs."""
    return " ".join("".join(sorted(owner.title[-1] for owner in run.owners)) for run in runs)


RAY = pods("Ray/a", 4, phase="Running")
ALL = declares(wants_all=True)
CASES = {
    "1: the next Job of a CronJob": ([job("CronJob/c > Job/a", 2), job("CronJob/c > Job/b", 2, at=9)], "a b"),
    "1: the first Job has ended since": (
        [job("CronJob/c > Job/a", 2, ended=9), job("CronJob/c > Job/b", 2, at=8)],
        "a b",
    ),
    "1: only a service is left": (
        [job("CronJob/c > Job/a", 2, ended=5), pods("StatefulSet/s"), job("CronJob/c > Job/b", 2, at=9)],
        "abs",
    ),
    "1: the first Job still runs beside the service": (
        [job("CronJob/c > Job/a", 2), pods("StatefulSet/s"), job("CronJob/c > Job/b", 2, at=9)],
        "as b",
    ),
    "2: two whole Jobs": ([job("Job/a", 4), job("Job/b", 4, at=9)], "a b"),
    "2: only the first is whole": ([job("Job/a", 4), job("Job/b", 3, at=9)], "ab"),
    "2: two halves are whole together": ([job("Job/a", 2), job("Job/b", 2, at=1), job("Job/c", 4, at=9)], "ab c"),
    "2: two JobSets": (
        [job("JobSet/x > Job/a", 1, job_set="x"), job("JobSet/y > Job/b", 1, at=9, job_set="y")],
        "a b",
    ),
    "2: the Jobs of one JobSet": ([job(f"JobSet/x > Job/{name}", 4, job_set="x") for name in "ab"], "ab"),
    "2: each asks for all its Pods": (
        [job(f"JobSet/x > Job/{name}", 2, says=ALL, job_set="x") for name in "ab"],
        "a b",
    ),
    "2: one asks for all its Pods": ([job("Job/a", 2, says=ALL), job("Job/b", 1, at=9, says=declares())], "a b"),
    "2: a minimum of 1 is no gang": ([job("Job/a", 1, says=declares(1)), job("Job/b", 4, at=9)], "ab"),
    "2: a minimum of 2 is one": ([job("Job/a", 2, says=declares(2)), job("Job/b", 4, at=9)], "a b"),
    "2: different tasks": ([job(f"Job/{name}", 4, says=declares(4, task=name)) for name in "ab"], "ab"),
    "2: the same task": ([job(f"Job/{name}", 4, says=declares(4, task="t")) for name in "ab"], "a b"),
    "3: two whole StatefulSets": (
        [[*pods(f"StatefulSet/{name}"), related(f"StatefulSet/{name}", replicas=4)] for name in "ab"],
        "a b",
    ),
    "3: one lacks a Pod": ([pods("StatefulSet/a", 4), pods("StatefulSet/b", 3, at=9)], "ab"),
    "3: different tasks": ([pods("StatefulSet/a", 4, task="a"), pods("StatefulSet/b", 4, task="b")], "ab"),
    "3: only the first has a task": ([pods("StatefulSet/a", 4, task="a"), pods("StatefulSet/b", 4)], "a b"),
    "4: the first Pod of a copy": ([RAY, pods("Ray/b", at=2)], "a b"),
    "4: applied together": ([RAY, pods("Ray/b", at=1)], "ab"),
    "4: another kind": ([RAY, pods("Spark/b", at=9)], "ab"),
    "4: another size": ([RAY, pods("Ray/b", at=9, requests=(("cpu", 1),))], "ab"),
    "4: another role": ([RAY, pods("Ray/b", at=9, labels={"app.kubernetes.io/component": "eval"})], "ab"),
    "4: another label": ([RAY, pods("Ray/b", at=9, labels={"eval": ""})], "ab"),
    "4: the original has gained a label": ([pods("Ray/a", 4, labels={"ready": ""}), pods("Ray/b", at=9)], "a b"),
    "4: the original was scaled down": ([pods("Ray/a", 2, phase="Running"), pods("Ray/b", 4, at=9)], "a b"),
    "4: the original has never started": ([pods("Ray/a", 2), pods("Ray/b", 4, at=9)], "ab"),
    "4: both are small": ([pods("Ray/a", 2, phase="Running"), pods("Ray/b", 2, at=9)], "ab"),
    "5: the Job of the run is deleted": ([pods("Job/a"), job("Job/b", 2, at=9)], "a b"),
    "6: Berth sees no Job at all": ([pods("Job/a"), pods("Job/b", at=9)], "ab"),
    "6: a launcher after its workers": ([pods("StatefulSet/a", 3), job("Job/b", 1, at=9)], "ab"),
    "7: created before the end": ([job("Job/a", 2, ended=9), job("Job/b", 2, at=8)], "ab"),
    "7: before the end of the last Job": (
        [job("Job/a", 1, ended=9), job("Job/b", 1, at=1, ended=3), job("Job/c", 2, at=8)],
        "abc",
    ),
    "7: all in one second": ([job("Job/a", 2, ended=0), job("Job/b", 2)], "ab"),
    "9: created at the end": ([job("Job/a", 2, ended=9), job("Job/b", 2, at=9)], "a b"),
    "8: placed beside the run": ([pods("MPI/a", phase="Succeeded"), pods("Job/b", at=9, phase="Running")], "ab"),
    "8: a Job of the same kind": ([pods("Job/a", phase="Succeeded"), pods("Job/b", at=9, phase="Running")], "ab"),
    "9: a successor": ([pods("MPI/a", phase="Succeeded"), pods("MPI/b", at=9, phase="Running")], "a b"),
    "9: it has never been placed": ([pods("MPI/a", phase="Succeeded"), pods("Job/b", at=9)], "a b"),
    "of one second, the first to end is older": ([job("Job/b", 4, ended=1), job("Job/a", 4, ended=2)], "b a"),
    "of one second, an ended one is older": ([job("Job/b", 4, ended=1), job("Job/a", 4)], "b a"),
    "a Job without Pods is no run": ([job("Job/a", 4), job("Job/b", 4, at=9)[1:]], "a"),
}


@pytest.mark.parametrize(("parts", "want"), CASES.values(), ids=CASES)
def test_a_controller_joins_the_latest_run_or_begins_one(parts, want):
    assert names(divided(*parts)) == names(divided(*reversed(parts))) == want


@pytest.mark.parametrize(("minimum", "want"), [(2, "a b"), (3, "ab")])
@pytest.mark.parametrize("says", [declares(), ALL], ids=["no minimum", "all"])
def test_the_minimum_of_the_pod_group_counts_for_each_job(says, minimum, want):
    assert names(divided(job("Job/a", 2, says=says), job("Job/b", 2, says=says), minimum=minimum)) == want


@pytest.mark.parametrize(
    ("parts", "want"),
    [
        pytest.param([RAY, pods("Ray/b", at=9)], "Ray/a", id="it lacks its minimum"),
        pytest.param([RAY, pods("Ray/b", 4, at=9)], "", id="it has its minimum"),
        pytest.param([RAY, pods("Ray/b", at=9, phase="Running")], "", id="it has started"),
        pytest.param([pods("Ray/a", 4, phase="Succeeded"), pods("Ray/b", at=9)], "", id="the original has ended"),
        pytest.param([RAY, pods("Ray/a", at=9, owner_uid="again")], "", id="it was recreated"),
    ],
)
def test_a_run_knows_if_it_waits_only_because_it_looks_like_a_copy(parts, want):
    assert [run.copy_of for run in divided(*parts)] == ["", want]


def test_a_run_adds_up_its_controllers():
    first = GangExecution(
        [1], [1], [WorkloadStart("Job/a", "")], size=1, replicas=2, minimum=4, created=7, last_job_ended=9
    )
    first.domains = {"rack": "a"}
    first.nodes = {"n1"}
    first.wants_all = first.is_presumed_whole = first.is_active = True
    first.has_only_non_job_controllers = False
    first.copy_of = "Ray/a"
    second = GangExecution(
        [2], [2], [WorkloadStart("Job/b", "")], size=2, replicas=3, minimum=3, created=8, last_job_ended=8
    )
    second.domains = {"rack": "b", "zone": "z"}
    second.nodes = {"n2"}
    whole = GangExecution()
    whole.absorb(first)
    whole.absorb(second)
    assert whole == msgspec.structs.replace(
        first,
        members=[1, 2],
        jobs=[1, 2],
        starts=first.starts + second.starts,
        workloads={"Job/a", "Job/b"},
        size=3,
        replicas=5,
        domains={"rack": "a", "zone": "z"},
        nodes={"n1", "n2"},
    )


def test_only_the_pod_of_a_custom_controller_has_a_likeness():
    fields = {"labels": {"app.kubernetes.io/component": "head"}, "requests": (("cpu", 1),), "at": 3, "priority": 5}
    custom = membership("Ray/a", declares(task="t"), **fields)
    assert custom.likeness == Likeness(fields["requests"], ("t", "head"), frozenset(fields["labels"]))
    assert (custom.arrival, custom.priority) == (3 * SECOND, 5)
    assert membership("Ray/a").likeness == Likeness((), ("", ""))
    assert membership("Job/a", **fields).likeness == Likeness()


@pytest.mark.parametrize(
    ("before", "now", "want"),
    [
        pytest.param({}, ["ab", "c"], "ac", id="the oldest workload"),
        pytest.param({"a": "ab"}, ["b", "c"], "ac", id="the founder is deleted"),
        pytest.param({"b": "b"}, ["ab"], "b", id="an older workload joins"),
        pytest.param({"a": "a", "b": "b"}, ["ab"], "a", id="two runs merge"),
        pytest.param({"b": "ab"}, ["a", "b"], "ab", id="a run splits"),
        pytest.param({"a": "a"}, ["b"], "b", id="the run is gone"),
    ],
)
def test_a_run_keeps_its_founder(before, now, want):
    def starts_of(names):
        return [WorkloadStart(f"Job/{name}", "token") for name in names]

    runs = [GangExecution(starts=starts_of(names)) for names in now]
    earlier = {starts_of(founder)[0]: GangExecution(starts=starts_of(names)) for founder, names in before.items()}
    assert by_founder(runs, earlier, first_pod_of=repr) == dict(zip(starts_of(want), runs, strict=True))


@pytest.mark.parametrize(
    ("fields", "want_waits", "want_placed"),
    [
        pytest.param({}, True, False, id="pending"),
        pytest.param({"phase": "Running"}, False, True, id="running"),
        pytest.param({"phase": "Running", "terminating": True}, False, False, id="terminating"),
        pytest.param({"phase": "Failed"}, False, False, id="ended"),
    ],
)
def test_only_a_live_member_waits_or_is_placed(fields, want_waits, want_placed):
    member = membership(**fields)
    assert (member.waits, member.is_placed) == (want_waits, want_placed)
