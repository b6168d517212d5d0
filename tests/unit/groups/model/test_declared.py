"""The Group that the members of a declared gang give, field by field."""

import uuid

import pytest

from berth_server.groups.model.declared import (
    declared_group,
    earlier_execution_name,
    execution_uid,
    field_of_minimum,
    uid_of,
)
from berth_server.groups.model.foreign_groups import is_unreadable, stored_key, stored_minimum
from berth_server.groups.model.gang_execution import GangExecution
from berth_server.objects.clock import SECOND
from berth_server.objects.declarations import COSCHEDULING, USE_THE_LABEL, VOLCANO, Declaration
from berth_server.objects.foreign_podgroups import FOREIGN_GROUPS
from berth_server.objects.gang_owners import WorkloadStart
from berth_server.objects.group import Group
from berth_server.objects.related import FORBIDDEN, NOT_SERVED
from testkit.groups.gang_values import OWN_LABEL, controller, declares, job_progress, membership, related

VOLCANO_KIND = FOREIGN_GROUPS[VOLCANO].kind
RESOURCE = FOREIGN_GROUPS[VOLCANO].api.resource
FORBIDDEN_GROUPS = related(f"{FORBIDDEN}/{VOLCANO_KIND}", namespace="")
FAILING_GROUPS = related(f"{FORBIDDEN}/{VOLCANO_KIND}", "the list fails", namespace="")
OF_VOLCANO = declares(source=VOLCANO)
ALL = declares(wants_all=True)


def pod_group(minimum=3, **terms):
    return related(f"{VOLCANO_KIND}/g", declares(minimum, VOLCANO, **terms))


def by_key(things):
    return {thing.key: thing for thing in things}


def group_of(members, *things, given=None, name="g", **run):
    return declared_group(by_key(things), "ns", name, GangExecution(list(members), **run), given)


def test_the_members_give_every_field():
    terms = declares(3, key="rack", disruption_mode="all")
    members = membership("Job/j", terms, at=5, priority=7), membership("Job/j", terms, at=2, priority=9)
    assert group_of(members, name="g-run-1", jobs=[job_progress("Job/j", 3)]) == Group(
        uid=uid_of("ns", "g-run-1"),
        kind="PodGroup",
        namespace="ns",
        name="g-run-1",
        version=0,
        minimum=3,
        gang=True,
        key="rack",
        priority=7,
        has_priority=False,
        all_together=True,
        arrival=2 * SECOND,
        source=OWN_LABEL,
        jobs=frozenset({"j"}),
    )


STORED = pod_group(key="zone", arrival=9, disruption_mode="all")


@pytest.mark.parametrize(
    ("group", "want"),
    [
        pytest.param(
            lambda: group_of([], given=declares(2, VOLCANO)),
            {"minimum": 2, "gang": True, "source": VOLCANO, "priority": 0, "arrival": 0, "refusal": ""},
            id="a PodGroup without members",
        ),
        pytest.param(
            lambda: group_of([membership("", declares())]),
            {"minimum": 1, "gang": False, "all_together": False, "source": OWN_LABEL},
            id="no terms",
        ),
        pytest.param(lambda: group_of([membership("", declares(1))]), {"gang": False}, id="one is no gang"),
        pytest.param(
            lambda: group_of([membership("", declares(2, VOLCANO, key="rack"), at=1)], STORED, name="g-run-1"),
            {"minimum": 3, "key": "zone", "arrival": 9, "all_together": True, "source": VOLCANO},
            id="the PodGroup goes first, also for an earlier run",
        ),
        pytest.param(
            lambda: group_of([membership("", declares(5, VOLCANO))], STORED), {"minimum": 5}, id="the higher minimum"
        ),
        pytest.param(
            lambda: group_of([membership("", OF_VOLCANO)], STORED, FAILING_GROUPS, given=declares(2, VOLCANO)),
            {"minimum": 2, "refusal": ""},
            id="a given PodGroup replaces the stored one",
        ),
        pytest.param(
            lambda: group_of([membership("", declares(2))], given=declares(5, VOLCANO)),
            {"minimum": 2, "source": OWN_LABEL},
            id="a given PodGroup of another source",
        ),
        pytest.param(
            lambda: group_of([membership("", declares()), membership("", OF_VOLCANO)], STORED),
            {"source": VOLCANO, "refusal": ""},
            id="the label alone joins any source",
        ),
        pytest.param(
            lambda: group_of(
                [membership("", declares(4, key="rack"), phase="Running"), membership("", declares(2), at=1)]
            ),
            {"minimum": 2, "key": "rack", "refusal": ""},
            id="each term of the newest member that has it",
        ),
        pytest.param(
            lambda: group_of([membership("", declares(4), at=1, phase="Failed"), membership("", declares(2))]),
            {"minimum": 2},
            id="an ended member is ignored",
        ),
        pytest.param(
            lambda: group_of([membership("", declares(4), phase="Failed")]), {"minimum": 4}, id="unless alone"
        ),
        pytest.param(
            lambda: group_of(
                [membership("Job/a", ALL), membership("Job/b", ALL)],
                jobs=[job_progress("Job/a", 3), job_progress("Job/b", 0), job_progress("Job/c", 9)],
            ),
            {"minimum": 4, "refusal": ""},
            id="all Pods of the Jobs that ask for it",
        ),
        pytest.param(
            lambda: group_of([membership("", OF_VOLCANO)], pod_group(tasks=(("a", 1),), sub_groups=(("b", 2),))),
            {"tasks": (("a", 1),)},
            id="tasks",
        ),
        pytest.param(
            lambda: group_of([membership("", declares(0, VOLCANO, task="b"))], pod_group(sub_groups=(("b", 2),))),
            {"tasks": (("b", 2),)},
            id="subgroups that the members name",
        ),
        pytest.param(
            lambda: group_of([membership("", OF_VOLCANO)], pod_group(sub_groups=(("b", 2),))),
            {"tasks": ()},
            id="subgroups that no member names",
        ),
    ],
)
def test_where_each_term_comes_from(group, want):
    found = group()
    assert {field: getattr(found, field) for field in want} == want


NO_JOB = "berth.dev/min-count is all, but Berth has not seen the Job of its Pods"
NO_GROUP = f"its Pods name a PodGroup of {VOLCANO} that does not exist: create it"
DIFFER = "its waiting members differ in the annotation berth.dev/{}: give them the same value"


@pytest.mark.parametrize(
    ("terms", "things", "want"),
    [
        ([declares()], [], "it has no minimum: set the annotation berth.dev/min-count on its Pods"),
        ([declares(accepts_split=True)], [], ""),
        ([declares(2, refusal="b", accepts_split=True), declares(2, refusal="a")], [], "a"),
        ([declares(2), declares(3)], [], DIFFER.format("min-count")),
        ([declares(2, key="a"), declares(2, key="b")], [], DIFFER.format("topology-key")),
        ([declares(2, key="a"), declares()], [], ""),
        (
            [declares(2), declares(source=COSCHEDULING)],
            [],
            f"its members declare it through both {OWN_LABEL} and {COSCHEDULING}: give each gang its own name",
        ),
        ([OF_VOLCANO], [], NO_GROUP),
        ([declares(2, VOLCANO, accepts_split=True)], [], NO_GROUP),
        ([OF_VOLCANO], [pod_group(refusal="no")], "no"),
        ([declares(0, VOLCANO, accepts_split=True)], [pod_group(0, refusal="no")], ""),
        ([OF_VOLCANO], [FORBIDDEN_GROUPS], f"Berth may not list {RESOURCE}: add list and watch to its ClusterRole"),
        (
            [declares(0, VOLCANO, accepts_split=True)],
            [pod_group(), FAILING_GROUPS],
            f"Berth cannot list {RESOURCE}: check the API server",
        ),
        (
            [OF_VOLCANO],
            [related(f"{NOT_SERVED}/{VOLCANO_KIND}", namespace="")],
            f"the cluster has no {RESOURCE}: install that CRD, or {USE_THE_LABEL}",
        ),
        ([declares(wants_all=True, accepts_split=True)], [], NO_JOB),
        (
            [ALL],
            [related(f"{FORBIDDEN}/Job", namespace="")],
            "berth.dev/min-count is all, but Berth cannot list jobs.batch: check its ClusterRole",
        ),
    ],
    ids=lambda value: value[:40] if isinstance(value, str) else "",
)
def test_a_refusal_names_the_fix_for_as_long_as_a_member_waits(terms, things, want):
    assert group_of([membership("Job/j", says) for says in terms], *things).refusal == want
    assert not group_of([membership("Job/j", says, phase="Running") for says in terms], *things).refusal


def test_only_a_job_can_ask_for_all_its_pods():
    want = "berth.dev/min-count can be all only for the Pods of a Job: give a number"
    assert group_of([membership("StatefulSet/s", ALL)]).refusal == want


SMALL_JOB = {"jobs": [job_progress("Job/j", 3)], "starts": [controller("Job/j").start], "size": 3}


@pytest.mark.parametrize(
    ("terms", "run", "want"),
    [
        pytest.param([declares(4, hint="b"), declares(4, hint="a")], {}, "a", id="all members have a hint"),
        pytest.param([declares(4, hint="b"), declares(4)], {}, "", id="one has none"),
        pytest.param(
            [declares(4)],
            SMALL_JOB,
            "Job/j runs only 3 at once: lower the minimum, unless another workload is to join",
            id="a small Job",
        ),
        pytest.param([declares(3)], SMALL_JOB, "", id="a Job with the minimum"),
        pytest.param([declares(4)], SMALL_JOB | {"is_presumed_whole": True}, "", id="the first Job of a JobSet"),
        pytest.param(
            [declares(4, VOLCANO)],
            {"starts": [controller("Ray/b").start], "copy_of": "Ray/a"},
            "Ray/b looks like a copy of Ray/a, so it needs a minimum of its own: if it has all its Pods, lower the"
            " annotation berth.dev/min-count of the waiting Pods and of their template to their number",
            id="a copy",
        ),
    ],
)
def test_the_hint_for_members_that_may_never_come(terms, run, want):
    assert group_of([membership("Job/j", says) for says in terms], **run).hint == want


def template(title, minimum, revision=0, name="g"):
    return related(title, gang=Declaration(OWN_LABEL, name, minimum, revision=revision))


OLD, NEW = "Deployment/d > ReplicaSet/old", "Deployment/d > ReplicaSet/new"


@pytest.mark.parametrize(
    ("owners", "things", "want_minimum"),
    [
        pytest.param([NEW, OLD], [template("ReplicaSet/new", 5, 2), template("ReplicaSet/old", 6, 1)], 5, id="rollout"),
        pytest.param([NEW, OLD], [template("ReplicaSet/old", 6, 1)], 2, id="the new ReplicaSet is not seen yet"),
        pytest.param(["StatefulSet/s"] * 2, [template("StatefulSet/s", 5)], 5, id="a changed template"),
        pytest.param(["StatefulSet/s"] * 2, [template("StatefulSet/s", 5, name="h")], 3, id="of another gang"),
        pytest.param(["StatefulSet/s"] * 2, [related("StatefulSet/s")], 3, id="of no gang"),
    ],
)
def test_the_pods_of_a_rolling_workload_have_the_terms_of_its_current_template(owners, things, want_minimum):
    """The older Pod says 2, and the newer one 3."""
    members = [membership(owner, declares(2 + age, hint="own"), at=age) for age, owner in enumerate(owners)]
    group = group_of(members, *things)
    assert (group.minimum, group.refusal, group.hint) == (want_minimum, "", "own")


def test_a_template_does_not_take_away_that_a_pod_accepts_a_split():
    members = [membership("StatefulSet/s", declares(accepts_split=True))]
    assert group_of(members, template("StatefulSet/s", 0)).refusal == ""


def test_two_rolling_workloads_keep_their_own_terms():
    for owners in (["StatefulSet/a", "StatefulSet/b"], [OLD, "Deployment/e > ReplicaSet/e"]):
        members = [membership(owner, declares(2 + number)) for number, owner in enumerate(owners)]
        assert group_of(members).refusal == DIFFER.format("min-count")


@pytest.mark.parametrize(("says", "want"), [(OF_VOLCANO, (3, "zone")), (declares(), (0, ""))], ids=["volcano", "label"])
def test_the_terms_of_the_stored_pod_group(says, want):
    arguments = by_key([STORED]), "ns", "g", [membership("", says)]
    assert (stored_minimum(*arguments), stored_key(*arguments)) == want


def test_only_the_groups_of_another_project_can_be_unreadable():
    forbidden = by_key([FORBIDDEN_GROUPS])
    assert [is_unreadable(forbidden, source) for source in (VOLCANO, COSCHEDULING, OWN_LABEL)] == [True, False, False]


@pytest.mark.parametrize(
    ("source", "annotated", "want"),
    [
        (VOLCANO, 3, "minMember in the PodGroup"),
        (VOLCANO, 4, "the annotation berth.dev/min-count of their template"),
        (OWN_LABEL, 3, "the annotation berth.dev/min-count of their template"),
    ],
)
def test_where_a_minimum_can_be_lowered(source, annotated, want):
    assert field_of_minimum(source, 4, annotated=annotated, is_custom=False) == want


def test_names_and_uids_are_the_same_in_every_release():
    def hashed(path):
        return str(uuid.uuid5(uuid.NAMESPACE_URL, f"berth.dev/pod-group-name/{path}"))

    founder = WorkloadStart("Job/j", "token")
    assert uid_of("ns", "g") == hashed("ns/g")
    assert execution_uid("ns", "g", founder) == hashed("ns/g/Job/j/token")
    assert earlier_execution_name("g" * 253, founder) == f"{'g' * 240}-run-{hashed('Job/j/token')[:8]}"
