"""What members that have ended or started say about the next wave: leftovers, successes and forgone members."""

import json
from dataclasses import replace

import pytest

from berth_server.groups.model.forgone import count_forgone
from berth_server.groups.model.leftovers import gone_owners, uids_of_finished_executions
from berth_server.groups.model.succeeded import MAX_NAMES_LENGTH, condition_for, count_succeeded, record_of
from berth_server.groups.model.waves import most_done, waves_of
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Stage
from berth_server.objects.related import FORBIDDEN, ParentRef
from berth_server.objects.timestamps import format_time, instant
from testkit.builders import state_of
from testkit.groups.gang_values import declares, gang_group, gang_pod, job_progress, membership, related, related_job


def done(name, owner="", **fields):
    return gang_pod(name, owner, phase="Succeeded", **fields)


def failed(name, owner="", **fields):
    return gang_pod(name, owner, phase="Failed", **fields)


def running(name, owner="", **fields):
    return gang_pod(name, owner, phase="Running", **fields)


# --- leftovers --------------------------------------------------------------------------------------------------------

AB = [done("a", ended=5), done("b", ended=4)]
UNTIMED = [done("a", version=5), done("b", version=6)]
FINISHED = {
    "after the end": ([*AB, gang_pod("c", at=5)], "ab"),
    "before the last one ended": ([*AB, gang_pod("c", at=4)], ""),
    "one still runs": ([AB[0], running("b"), gang_pod("c", at=9)], ""),
    "too few have succeeded": ([AB[0], failed("b", ended=4), gang_pod("c", at=9)], ""),
    "a deleted Pod has not succeeded": ([AB[0], done("b", ended=4, terminating=True), gang_pod("c", at=9)], ""),
    "its own minimum was lower": ([done("a", ended=5, declaration=declares(1)), gang_pod("c", at=9)], "a"),
    "the second run has not finished": ([*AB, done("c", at=6, ended=7), gang_pod("d", at=9)], "ab"),
    "two runs": ([*AB, done("c", at=6, ended=7), done("d", at=6, ended=7), gang_pod("e", at=9)], "abcd"),
    "no times, and a later version": ([*UNTIMED, gang_pod("c", version=7)], "ab"),
    "no times, and an earlier version": ([*UNTIMED, gang_pod("c", version=6)], ""),
    "no times, and a minimum was placed later": ([*UNTIMED, running("c", at=1), running("d", at=1)], "ab"),
    "no times, and fewer were placed later": ([*UNTIMED, running("c", at=1)], ""),
    "no times, and all of one second": ([*UNTIMED, running("c"), running("d")], ""),
    "nobody retries a bare Pod": ([*AB, failed("x", ended=6), gang_pod("c", at=9)], "abx"),
    "an operator retries the last to end": ([*AB, failed("x", "Ray/r", ended=6), gang_pod("c", at=9)], ""),
    "an operator retries an earlier failure": (
        [done("a", "Ray/r", ended=5), AB[1], failed("x", ended=2), gang_pod("c", at=9)],
        "",
    ),
    "the failure has had its retry": (
        [AB[1], failed("x", ended=2), done("a", "Ray/r", at=2, ended=5), gang_pod("c", at=9)],
        "abx",
    ),
}


@pytest.mark.parametrize(("pods", "want"), FINISHED.values(), ids=FINISHED)
def test_the_pods_of_a_run_that_had_finished_count_for_no_later_one(pods, want):
    assert uids_of_finished_executions(pods, 2) == set(want)


def child(title, kind, uid):
    return related(title, parent=ParentRef(kind=kind, name="d", uid=uid))


GONE = {
    "both exist": (["StatefulSet/a", "StatefulSet/b"], [related("StatefulSet/a"), related("StatefulSet/b")], ""),
    "one is missing": (["StatefulSet/a", "StatefulSet/b"], [related("StatefulSet/b")], "a"),
    "none of that kind is known": (["StatefulSet/a", "ReplicaSet/b"], [related("ReplicaSet/b")], ""),
    "a Job speaks for itself": (["Job/a", "Job/b"], [related("Job/b")], ""),
    "a driver Pod": (["Pod/a", "Pod/b"], [gang_pod("Pod/b")], "a"),
    "a recreated Deployment": (
        ["ReplicaSet/a", "ReplicaSet/b"],
        [child("ReplicaSet/a", "Deployment", "old"), child("ReplicaSet/b", "Deployment", "new")],
        "a",
    ),
    "a rollout": (["ReplicaSet/a", "ReplicaSet/b"], [child(f"ReplicaSet/{n}", "Deployment", "d") for n in "ab"], ""),
    "the leader of its workers": (
        ["StatefulSet/a", "StatefulSet/b"],
        [child("StatefulSet/a", "Pod", "old"), child("StatefulSet/b", "Pod", "new"), gang_pod("new")],
        "a",
    ),
}


@pytest.mark.parametrize(("owners", "things", "want"), GONE.values(), ids=GONE)
def test_the_controllers_that_are_gone(owners, things, want):
    members = [membership(owner, at=age) for age, owner in enumerate(owners)]
    assert {owner.title[-1] for owner in gone_owners(state_of(*things), "ns", members[::-1])} == set(want)


def test_of_two_custom_controllers_of_one_name_the_older_is_gone():
    members = [membership("Ray/r", owner_uid="a"), membership("Ray/r", owner_uid="b", phase="Running"), membership()]
    assert {owner.uid for owner in gone_owners(state_of(), "ns", members)} == {"b"}


# --- the record of successes ------------------------------------------------------------------------------------------


def recorded(message, minimum=4, at=10, **fields):
    since = format_time(instant(at * SECOND))
    condition = {
        "type": "berth.dev/MembersSucceeded",
        "status": "True",
        "message": message,
        "lastTransitionTime": since,
    }
    return gang_group(minimum, conditions=json.dumps([condition]).encode(), **fields)


@pytest.mark.parametrize(
    ("group", "succeeded", "want"),
    [
        pytest.param(gang_group(), "ba", "2 succeeded: a,b", id="the first"),
        pytest.param(recorded("1 succeeded: c"), "ac", "2 succeeded: c,a", id="one more"),
        pytest.param(recorded("1 succeeded: c"), "c", None, id="nothing new"),
        pytest.param(recorded("1 succeeded: c", 2), "ab", "2 succeeded: c,a", id="only up to the minimum"),
        pytest.param(recorded("edited"), "a", "1 succeeded: a", id="an unreadable record"),
        pytest.param(gang_group(1), "a", None, id="no gang"),
        pytest.param(gang_group(1, parent="c"), "a", "1 succeeded: a", id="the child of a composite"),
        pytest.param(gang_group(source="volcano"), "a", None, id="a declared gang"),
    ],
)
def test_the_record_grows_by_name(group, succeeded, want):
    condition = condition_for(group, set(succeeded))
    assert (condition and condition.message) == want
    assert not want or (condition.type, condition.status, condition.reason) == (
        "berth.dev/MembersSucceeded",
        "True",
        "Succeeded",
    )


@pytest.mark.parametrize(("spare", "want"), [(0, {"b"}), (-1, set())])
def test_a_name_that_does_not_fit_in_the_record_is_still_counted(spare, want):
    long = "a" * (MAX_NAMES_LENGTH - len(",b,") - spare)
    record = record_of(recorded(condition_for(gang_group(), {long, "b"}).message))
    assert (record.count, record.names - {long}) == (2, want)


@pytest.mark.parametrize(
    ("message", "succeeded", "unfinished", "want"),
    [("2 succeeded: a,b", "bc", "", 3), ("2 succeeded: a,b", "", "ax", 1), ("3 succeeded: ", "a", "", 3)],
)
def test_a_success_counts_once_unless_its_name_is_used_again(message, succeeded, unfinished, want):
    assert count_succeeded(recorded(message), set(succeeded), set(unfinished)) == want


# --- forgone members --------------------------------------------------------------------------------------------------

RAY = "Ray/r"
SET = "StatefulSet/s"
NEW = gang_pod("new", RAY, at=9)
FORGONE = {
    "a scaled-down run loses its head": ([running("a", RAY), NEW], 2),
    "it has never started": ([gang_pod("a", RAY), NEW], 0),
    "its Pod is being evicted": ([running("a", RAY, eviction_mark="x"), NEW], 0),
    "a Spark driver runs first": ([running("Pod/d"), gang_pod("new", "Pod/d")], 0),
    "a Pod of a Job waits too": ([running("a", RAY), NEW, gang_pod("b", "Job/j")], 0),
    "another workload has started with fewer": ([running("a", SET, declaration=declares(1)), NEW], 0),
    "another workload has started with this minimum": ([running("a", SET, declaration=declares(4)), NEW], 2),
    "its own workload has started with fewer": ([running("a", RAY, declaration=declares(1)), NEW], 2),
    "a StatefulSet announces more": ([running("a", SET), NEW, related(SET, replicas=2)], 1),
    "a StatefulSet replaces its last Pod": ([running("a", RAY), NEW, failed("b", SET), related(SET, replicas=1)], 1),
    "a Job owes more": ([running("a", RAY), NEW, job_progress("Job/j", 4, owed=1)], 1),
    "the Pods of another workload have ended": ([failed("a", "Ray/other"), NEW], 0),
    "three retries are owed": ([done("a", RAY), *(failed(name, RAY, ended=5) for name in "bcd"), NEW], 1),
    "one of them has come and failed": (
        [*(done(name, RAY) for name in "ab"), failed("c", RAY, ended=5), failed("d", RAY, at=5, ended=5), NEW],
        3,
    ),
    "two retries without times": ([done("a", RAY, at=1), done("b", RAY), failed("c", RAY), failed("d", RAY), NEW], 2),
    "ended Pods were deleted": ([failed("b", RAY, ended=5), failed("c", RAY, ended=5), NEW], 3),
}


@pytest.mark.parametrize(("things", "want"), FORGONE.values(), ids=FORGONE)
def test_a_run_that_has_started_does_without_the_members_that_nobody_will_create(things, want):
    jobs = [thing for thing in things if hasattr(thing, "owed")]
    pods = [thing for thing in things if hasattr(thing, "stage")]
    state = state_of(*(thing for thing in things if thing not in jobs))
    ended = [pod for pod in pods if pod.stage is Stage.TERMINAL]
    assert count_forgone(state, gang_group(), jobs, [pod for pod in pods if pod not in ended], ended) == want


# --- waves ------------------------------------------------------------------------------------------------------------


def waves(group, *things):
    pods = [thing for thing in things if hasattr(thing, "stage")]
    ended = [pod for pod in pods if pod.stage is Stage.TERMINAL]
    return waves_of(state_of(*things), group, [pod for pod in pods if pod not in ended], ended)


def job(owner="Job/j", size=4, **fields):
    return related_job(job_progress(owner, size, **fields))


OF_JOB = gang_pod("new", "Job/j", at=9)
TWO = recorded("2 succeeded: a,b")
DECLARED = gang_group(source="volcano", jobs=frozenset({"j"}))
PAST = [done(name, ended=5) for name in "abcd"]
WAVES = {
    "successes stand in": (gang_group(), [done("a"), gang_pod("new")], (1, 1)),
    "so do recorded ones": (TWO, [done("c"), gang_pod("new")], (3, 3)),
    "but not for a Pod that a Job owes": (gang_group(), [job(done=3, owed=2), OF_JOB], (3, 2)),
    "nor for a Pod of another workload": (gang_group(), [job(done=3, owed=1), OF_JOB, gang_pod("x")], (3, 2)),
    "a success beside the Job": (DECLARED, [job(done=1, owed=1), OF_JOB, done("a", "Job/j"), done("x")], (2, 2)),
    "the record of this Job": (TWO, [job(at=9, owed=1), OF_JOB], (2, 2)),
    "the record of an earlier Job": (TWO, [job(at=10, owed=1), OF_JOB], (0, 0)),
    "the record, before the Job is seen": (TWO, [OF_JOB], (0, 0)),
    "the record, if Jobs may not be listed": (TWO, [OF_JOB, related(f"{FORBIDDEN}/Job", namespace="")], (2, 2)),
    "the record of a recreated controller": (TWO, [done("c", RAY, owner_uid="old"), NEW], (0, 0)),
    "the record of the same controller": (TWO, [done("c", RAY), NEW], (3, 3)),
    "a finished run of a declared gang": (gang_group(source="volcano"), [*PAST, gang_pod("new", at=9)], (0, 0)),
    "a PodGroup is one run": (gang_group(), [*PAST, gang_pod("new", at=9)], (4, 4)),
    "unless it was recreated": (replace(TWO, arrival=6 * SECOND), [*PAST, gang_pod("new", at=9)], (0, 0)),
    "or has another workload now": (TWO, [*(done(name, "MPI/m", ended=5) for name in "abcd"), NEW], (0, 0)),
    "the Pods of a past run": (replace(DECLARED, past_executions=frozenset({RAY})), [done("a", RAY), OF_JOB], (0, 0)),
}


@pytest.mark.parametrize(("group", "things", "want"), WAVES.values(), ids=WAVES)
def test_how_many_members_are_done_and_how_many_of_them_stand_in(group, things, want):
    [wave] = waves(group, *things)
    assert (wave.done, wave.excused) == want


@pytest.mark.parametrize(
    ("things", "want"),
    [
        pytest.param([done("a", declaration=declares(task="t")), done("b")], 1, id="a Pod"),
        pytest.param([job(done=5, owed=1, declaration=declares(task="t"))], 2, id="a Job that owes one"),
        pytest.param([job(done=5, owed=3, declaration=declares(task="t"))], 0, id="a Job that owes all"),
        pytest.param([job(done=5, declaration=declares(task="other"))], 0, id="a Job of another task"),
    ],
)
def test_a_success_stands_in_only_within_its_task(things, want):
    [wave] = waves(replace(DECLARED, tasks=(("t", 3),)), OF_JOB, *things)
    assert wave.excused_by_task["t"] == want


def run_of(name, waiting, placed=0, at=0):
    owner = f"CronJob/c > Job/{name}"
    phases = ["Running"] * placed + ["Pending"] * waiting
    pods = [gang_pod(f"{name}{number}", owner, at=at, phase=phase) for number, phase in enumerate(phases)]
    return [job(owner, at=at), *pods]


@pytest.mark.parametrize(
    ("old", "new", "want_first"),
    [
        pytest.param((4, 0), (4, 0), "a", id="the older"),
        pytest.param((0, 4), (3, 0), "b", id="one that waits"),
        pytest.param((1, 0), (4, 0), "b", id="a complete one"),
        pytest.param((2, 2), (1, 3), "b", id="the one that misses fewer"),
        pytest.param((5, 0), (4, 0), "a", id="spare members are not missed"),
        pytest.param((1, 4), (1, 3), "b", id="one below its minimum"),
        pytest.param((1, 4), (2, 2), "a", id="but not if it misses more"),
    ],
)
def test_which_of_two_runs_has_its_turn(old, new, want_first):
    first, _ = waves(gang_group(), *run_of("a", *old), *run_of("b", *new, at=9))
    assert {pod.name[0] for pod in first.live} == {want_first}


@pytest.mark.parametrize(
    ("owners", "placed", "want"),
    [
        pytest.param([RAY] * 4, 0, False, id="it has its minimum"),
        pytest.param([RAY] * 3, 0, False, id="it cannot start"),
        pytest.param([RAY] * 3, 1, True, id="it does without absent members"),
        pytest.param([RAY, RAY, "Ray/b", "Ray/b"], 0, True, id="two halves of one kind"),
        pytest.param([RAY, RAY, "Spark/b", "Spark/b"], 0, False, id="two kinds"),
        pytest.param([SET, SET, "StatefulSet/b", "StatefulSet/b"], 0, False, id="controllers that say their size"),
        pytest.param(["Ray/b", *[RAY] * 4], 1, False, id="the waiting one is whole"),
    ],
)
def test_a_wave_may_grow_if_an_operator_may_be_creating_its_pods(owners, placed, want):
    pods = [(running if number < placed else gang_pod)(str(number), owner) for number, owner in enumerate(owners)]
    [wave] = waves(gang_group(), *pods)
    assert wave.may_grow(4) is want


def test_different_workloads_that_name_one_pod_group_are_one_wave():
    [wave] = waves(gang_group(), job("Job/a"), job("Job/b", at=9), gang_pod("a", "Job/a"), gang_pod("b", "Job/b"))
    assert len(wave.live) == 2


def test_the_bound_of_deleted_members_counts_the_record_and_each_job_once():
    state = state_of(job(done=3), job("Job/other", done=1), OF_JOB)
    assert (most_done(state, TWO), most_done(state, DECLARED)) == (6, 3)
