"""Reconciliation by the example controller: what it creates, in which order, and what it leaves unchanged."""

import logging
from typing import Any

import pytest
from msgspec.structs import replace

from berth.workload import (
    CompositePodGroup,
    ObjectMeta,
    OwnerReference,
    PodGroup,
    PriorityClass,
    PriorityClasses,
    TypedLocalObjectReference,
    Workload,
    WorkloadReference,
    basic,
    composite_gang,
)
from berth.workload import gang as gang_policy
from berth.workload.builder import counts_of, generate_pod_group_name, generate_workload_name, with_counts
from berth.workload.models import Pod, PodSchedulingGroup
from examples.job_controller.client import ApiError
from examples.job_controller.controller import Controller, NotReadyError
from examples.job_controller.discovery import (
    PARENT_ANNOTATION,
    TEMPLATE_ANNOTATION,
    WORKLOAD_ANNOTATION,
    Management,
    management_of,
)
from examples.job_controller.job import Job
from examples.job_controller.scheduling import builder_of
from testkit.fakes.api_server import FakeApiServer, FakeClient
from testkit.job_controller.jobs import TEMPLATE, gang, job, rack, role, tree

FLAT = {"parallelism": 2, "scheduling": {"schedulingPolicy": gang(), "schedulingConstraints": rack()}}
ALL_ROLES: dict[str, Any] = {"schedulingPolicy": {"gang": {}}}
TREE = tree(role("workers", 2, schedulingPolicy=gang()), role("driver", schedulingPolicy=gang()), scheduling=ALL_ROLES)
PARENT = {"apiVersion": "batch.example.com/v1", "kind": "JobSet", "name": "set", "uid": "set-uid", "controller": True}


def _kinds(server: FakeApiServer) -> list[str]:
    return [" ".join(line.split()[:2]) for line in server.writes]


def _links(server: FakeApiServer) -> list[str | None]:
    groups = [pod.spec.scheduling_group for pod in server.list(Pod, "ml")]
    return [group.pod_group_name if group else None for group in groups]


def _count(group: PodGroup) -> int | None:
    return group.spec.scheduling_policy.gang.min_count if group.spec.scheduling_policy.gang else None


async def test_a_new_job_gets_workload_then_group_then_pods() -> None:
    """Every Pod is linked to the group, and a second pass writes nothing."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert _kinds(server) == ["create Workload", "create PodGroup", "create Pod", "create Pod"]
    (workload,), (group,) = server.list(Workload, "ml"), server.list(PodGroup, "ml")
    assert workload.spec.controller_ref == TypedLocalObjectReference(
        api_group="training.example.com", kind="TrainingJob", name="training"
    )
    assert [template.name for template in workload.spec.pod_group_templates] == ["training-pgt-0"]
    assert group.spec.scheduling_policy == gang_policy(2)
    assert [(owner.kind, owner.controller) for owner in group.metadata.owner_references] == [
        ("TrainingJob", True),
        ("Workload", None),
    ]
    assert _links(server) == [group.metadata.name] * 2
    server.writes.clear()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert server.writes == []


async def test_a_job_that_says_nothing_is_a_basic_group() -> None:
    """Every job gets a group, so that all jobs are handled uniformly."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job())
    (group,) = server.list(PodGroup, "ml")
    assert group.spec.scheduling_policy == basic()
    assert _links(server) == [group.metadata.name]


async def test_a_job_with_roles_gets_a_tree() -> None:
    """The composite group is created before its children, and each Pod is linked to the group of its role."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(TREE))
    assert _kinds(server)[:4] == ["create Workload", "create CompositePodGroup", "create PodGroup", "create PodGroup"]
    (root,) = server.list(CompositePodGroup, "ml")
    assert root.spec.scheduling_policy == composite_gang(2)
    groups = {
        group.spec.workload_ref.template_name: group for group in server.list(PodGroup, "ml") if group.spec.workload_ref
    }
    assert {name: group.spec.parent_composite_pod_group_name for name, group in groups.items()} == {
        "workers": root.metadata.name,
        "driver": root.metadata.name,
    }
    names = {name: group.metadata.name for name, group in groups.items()}
    assert sorted(filter(None, _links(server))) == sorted([names["workers"], names["workers"], names["driver"]])


@pytest.mark.parametrize("broken", ["Workload", "CompositePodGroup", "PodGroup", "Pod "])
async def test_a_failure_anywhere_is_completed_by_the_next_pass(broken: str) -> None:
    """A retry after a failure gives the same writes in the same order, without duplicates."""
    server, undisturbed = FakeApiServer(), FakeApiServer()
    server.broken = f"create {broken}"
    with pytest.raises(ApiError, match="500"):
        await Controller(FakeClient(server)).reconcile(job(TREE))
    server.broken = None
    await Controller(FakeClient(server)).reconcile(job(TREE))
    await Controller(FakeClient(undisturbed)).reconcile(job(TREE))
    assert server.writes == undisturbed.writes


@pytest.mark.parametrize(
    "started",
    [
        pytest.param({"startTime": "2026-09-01T00:00:00Z"}, id="started"),
        pytest.param({"succeeded": 1}, id="a-pod-succeeded"),
        pytest.param({"failed": 1}, id="a-pod-failed"),
        pytest.param({"conditions": [{"type": "Suspended", "status": "False"}]}, id="was-suspended"),
    ],
)
async def test_a_job_that_ever_started_gets_no_groups(started: dict[str, Any]) -> None:
    """The job started without a group, and its Pods cannot join one later."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(FLAT, status=started))
    assert _kinds(server) == ["create Pod", "create Pod"]
    assert _links(server) == [None, None]


async def test_a_job_with_pods_gets_no_groups() -> None:
    """Existing Pods show that the job has started, even if its status lags."""
    server = FakeApiServer()
    one = job({**FLAT, "parallelism": 1}, status={"succeeded": 1})
    await Controller(FakeClient(server)).reconcile(one)
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert _kinds(server) == ["create Pod", "create Pod"]


async def test_a_running_job_uses_the_groups_that_it_has() -> None:
    """A recreated Pod is linked to the same group as the Pod that it replaces."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    (pod, _) = server.list(Pod, "ml")
    server.delete(Pod, "ml", pod.metadata.name)
    await Controller(FakeClient(server)).reconcile(job(FLAT, status={"startTime": "2026-09-01T00:00:00Z"}))
    assert len(set(_links(server))) == 1
    assert len(_links(server)) == 2


async def test_objects_of_others_are_neither_used_nor_touched() -> None:
    """The controller ignores a Workload and a group that refer to the job but are not owned by it."""
    mine = builder_of(job(FLAT)).build_workload()
    theirs = replace(mine, metadata=ObjectMeta(name="byo", namespace="ml"))
    server = FakeApiServer(theirs)
    foreign = PodGroup(
        metadata=ObjectMeta(name="byo", namespace="ml"),
        spec=replace(
            PodGroup().spec,
            scheduling_policy=gang_policy(7),
            workload_ref=WorkloadReference(workload_name=mine.metadata.name, template_name="training-pgt-0"),
        ),
    )
    server.create(foreign)
    server.writes.clear()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert _kinds(server) == ["create Workload", "create PodGroup", "create Pod", "create Pod"]
    assert "byo" not in _links(server)
    assert _count(server.get(PodGroup, "ml", "byo")) == 7


async def test_a_workload_of_the_job_that_it_does_not_control_is_used_and_not_changed() -> None:
    """The Workload has the expected name but no owner reference, so its count is not updated."""
    mine = builder_of(job(FLAT)).build_workload()
    server = FakeApiServer(replace(mine, metadata=replace(mine.metadata, owner_references=())))
    await Controller(FakeClient(server)).reconcile(job({**FLAT, "parallelism": 3}))
    assert _kinds(server) == ["create PodGroup", "replace PodGroup", *["create Pod"] * 3]
    assert counts_of(server.get(Workload, "ml", mine.metadata.name)) == {"training-pgt-0": 2}


async def test_a_workload_of_another_job_under_the_name_is_an_error() -> None:
    """The Workload is not adopted; an operator must resolve the conflict."""
    mine = builder_of(job(FLAT)).build_workload()
    other = TypedLocalObjectReference(api_group="batch", kind="Job", name="x")
    server = FakeApiServer(replace(mine, spec=replace(mine.spec, controller_ref=other)))
    with pytest.raises(NotReadyError, match="is not of this job"):
        await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert server.writes == []


async def test_a_group_of_another_template_under_the_name_is_an_error() -> None:
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    (group,) = server.list(PodGroup, "ml")
    server.delete(PodGroup, "ml", group.metadata.name)
    metadata = replace(group.metadata, resource_version="", uid="")
    reference = WorkloadReference(workload_name="former", template_name="training-pgt-0")
    server.create(replace(group, metadata=metadata, spec=replace(group.spec, workload_ref=reference)))
    with pytest.raises(NotReadyError, match="is not of template training-pgt-0"):
        await Controller(FakeClient(server)).reconcile(job(FLAT))


async def test_names_are_those_of_kubernetes() -> None:
    """The object names can be derived from the job's name and UID."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job(FLAT))
    workload = generate_workload_name("training", "job-uid")
    assert [item.metadata.name for item in server.list(Workload, "ml")] == [workload]
    (group,) = server.list(PodGroup, "ml")
    assert group.metadata.name == generate_pod_group_name(workload, "training-pgt-0", "job-uid")


async def test_a_gang_of_a_job_without_pods_has_a_count(caplog: pytest.LogCaptureFixture) -> None:
    """Parallelism may be 0, but minCount must be at least 1. This is normal, so no warning is logged."""
    server = FakeApiServer()
    with caplog.at_level(logging.WARNING):
        await Controller(FakeClient(server)).reconcile(job({**FLAT, "parallelism": 0}))
        await Controller(FakeClient(server)).reconcile(job({**FLAT, "parallelism": 0}))
    assert [_count(group) for group in server.list(PodGroup, "ml")] == [1]
    assert caplog.text == ""


def test_counts_change_gangs_only() -> None:
    """A basic policy stays basic, even if a count is given for its template."""
    workload = builder_of(job({"roles": [role("a"), role("b", 2, schedulingPolicy=gang())]})).build_workload()
    (root,) = with_counts(workload, {"a": 7, "b": 7}).spec.composite_pod_group_templates
    assert [leaf.scheduling_policy for leaf in root.pod_group_templates] == [basic(), gang_policy(7)]


async def test_a_workload_of_another_shape_is_an_error() -> None:
    """The error is retryable and names the cause. No Pods are created."""
    mine = builder_of(job(TREE)).build_workload()
    server = FakeApiServer(mine)
    with pytest.raises(NotReadyError, match="has the templates driver, root, workers"):
        await Controller(FakeClient(server)).reconcile(job(FLAT))
    assert server.writes == []


@pytest.mark.parametrize(
    ("spec", "changed"),
    [
        pytest.param(FLAT, {**FLAT, "parallelism": 5}, id="alone"),
        pytest.param(
            TREE,
            tree(
                role("workers", 5, schedulingPolicy=gang()),
                role("driver", schedulingPolicy=gang()),
                scheduling=ALL_ROLES,
            ),
            id="in-a-tree",
        ),
    ],
)
async def test_a_changed_count_reaches_workload_and_group(spec: dict[str, Any], changed: dict[str, Any]) -> None:
    """This also applies to a running job. The update is based on the stored objects, and nothing else is rewritten."""
    server = FakeApiServer(classes=[PriorityClass(metadata=ObjectMeta(name="d"), value=7, global_default=True)])
    await Controller(FakeClient(server)).reconcile(job(spec))
    server.writes.clear()
    await Controller(FakeClient(server)).reconcile(job(changed, status={"startTime": "2026-09-01T00:00:00Z"}))
    assert _kinds(server)[:2] == ["replace Workload", "replace PodGroup"]
    assert set(_kinds(server)[2:]) == {"create Pod"}
    assert 5 in [_count(group) for group in server.list(PodGroup, "ml")]


DELEGATION = {WORKLOAD_ANNOTATION: "set", TEMPLATE_ANNOTATION: "workers"}
DELEGATED: dict[str, Any] = {"ownerReferences": [PARENT], "annotations": DELEGATION}


def _parent_workload(*names: str) -> Workload:
    spec = {"roles": [role(name, 4, schedulingPolicy=gang()) for name in names]}
    compiled = builder_of(job(spec)).build_workload()
    (root,) = compiled.spec.composite_pod_group_templates
    reference = TypedLocalObjectReference(api_group="batch.example.com", kind="JobSet", name="set")
    return Workload(
        metadata=ObjectMeta(name="set", namespace="ml"),
        spec=replace(
            compiled.spec,
            controller_ref=reference,
            pod_group_templates=root.pod_group_templates,
            composite_pod_group_templates=(),
        ),
    )


async def test_a_delegated_job_gets_its_pod_group_only() -> None:
    """The group is owned only by the job and has no parent. Its count follows the parent Workload's template."""
    server = FakeApiServer(_parent_workload("workers", "driver"))
    await Controller(FakeClient(server)).reconcile(job({"parallelism": 1}, metadata=DELEGATED))
    assert _kinds(server) == ["create PodGroup", "create Pod"]
    (group,) = server.list(PodGroup, "ml")
    assert group.spec.workload_ref == WorkloadReference(workload_name="set", template_name="workers")
    assert [owner.kind for owner in group.metadata.owner_references] == ["TrainingJob"]
    assert (_count(group), group.spec.parent_composite_pod_group_name) == (4, None)
    assert _links(server) == [group.metadata.name]
    server.replace(with_counts(server.get(Workload, "ml", "set"), {"workers": 3}))
    await Controller(FakeClient(server)).reconcile(job({"parallelism": 1}, metadata=DELEGATED))
    assert _count(server.get(PodGroup, "ml", group.metadata.name)) == 3


@pytest.mark.parametrize("template", ["workers", "driver"])
async def test_a_delegated_job_that_started_gets_no_pod_group(template: str) -> None:
    """As with any started job, the controller creates no new group."""
    server = FakeApiServer(_parent_workload("workers", "driver"))
    metadata = {**DELEGATED, "annotations": {**DELEGATION, TEMPLATE_ANNOTATION: template}}
    await Controller(FakeClient(server)).reconcile(job(metadata=metadata, status={"failed": 1}))
    assert _kinds(server) == ["create Pod"]
    assert _links(server) == [None]


async def test_a_delegated_job_that_is_new_uses_the_pod_group_that_it_has() -> None:
    """The next pass completes one that failed after it created the group."""
    server = FakeApiServer(_parent_workload("workers"))
    server.broken = "create Pod "
    with pytest.raises(ApiError):
        await Controller(FakeClient(server)).reconcile(job(metadata=DELEGATED))
    server.broken = None
    await Controller(FakeClient(server)).reconcile(job(metadata=DELEGATED))
    assert _kinds(server) == ["create PodGroup", "create Pod"]


async def test_a_delegated_job_waits_for_the_workload_above() -> None:
    """No Pod is created until its group can be."""
    server = FakeApiServer()
    with pytest.raises(NotReadyError, match="no Workload set yet"):
        await Controller(FakeClient(server)).reconcile(job(metadata=DELEGATED))
    assert server.writes == []


@pytest.mark.parametrize(
    ("annotations", "want"),
    [
        pytest.param(
            {**DELEGATION, TEMPLATE_ANNOTATION: "driver"}, "no template driver of Pods", id="no-such-template"
        ),
        pytest.param({WORKLOAD_ANNOTATION: "set"}, "group-template-name is missing", id="no-template-said"),
        pytest.param({**DELEGATION, WORKLOAD_ANNOTATION: ""}, "workload-name is missing or empty", id="empty-workload"),
    ],
)
async def test_a_delegation_that_cannot_be_followed_is_tried_again(annotations: dict[str, str], want: str) -> None:
    """The missing template or annotation may appear later. Meanwhile no Pod is created without its group."""
    server = FakeApiServer(_parent_workload("workers"))
    with pytest.raises(NotReadyError, match=want):
        await Controller(FakeClient(server)).reconcile(job(metadata={**DELEGATED, "annotations": annotations}))
    assert server.writes == []


async def test_a_delegated_job_of_its_own_goes_below_the_parent_that_it_names() -> None:
    """The user creates the Workload and the CompositePodGroup; the job needs no controlling owner."""
    server = FakeApiServer(_parent_workload("workers"))
    await Controller(FakeClient(server)).reconcile(
        job(metadata={"annotations": {**DELEGATION, PARENT_ANNOTATION: "root-0"}})
    )
    (group,) = server.list(PodGroup, "ml")
    assert group.spec.parent_composite_pod_group_name == "root-0"


async def test_two_jobs_of_one_template_have_a_group_each() -> None:
    """The job's UID is in the group's name."""
    server = FakeApiServer(_parent_workload("workers"))
    for name in ("a", "b"):
        await Controller(FakeClient(server)).reconcile(job(metadata={**DELEGATED, "name": name, "uid": name}))
    assert len({group.metadata.name for group in server.list(PodGroup, "ml")}) == 2
    assert len(set(_links(server))) == 2


LINKED = {**TEMPLATE, "spec": {**TEMPLATE["spec"], "schedulingGroup": {"podGroupName": "mine"}}}


@pytest.mark.parametrize(
    ("given", "want"),
    [
        pytest.param(job(), Management.WORKLOAD_AND_GROUPS, id="alone"),
        pytest.param(
            job(metadata={"ownerReferences": [{**PARENT, "controller": None}]}),
            Management.WORKLOAD_AND_GROUPS,
            id="an-owner-that-is-no-controller",
        ),
        pytest.param(job(metadata={"ownerReferences": [PARENT]}), Management.NOTHING, id="below-a-controller"),
        pytest.param(
            job({"scheduling": {}}, metadata={"ownerReferences": [PARENT]}),
            Management.WORKLOAD_AND_GROUPS,
            id="below-a-controller-and-says-how",
        ),
        pytest.param(job(metadata=DELEGATED), Management.POD_GROUP_ONLY, id="delegated"),
        pytest.param(job(metadata={"annotations": DELEGATION}), Management.POD_GROUP_ONLY, id="delegated-and-alone"),
        pytest.param(
            job(metadata={"annotations": {WORKLOAD_ANNOTATION: "set"}}), Management.POD_GROUP_ONLY, id="half-delegated"
        ),
        pytest.param(job(TREE, metadata=DELEGATED), Management.NOTHING, id="one-group-is-no-tree"),
        pytest.param(job({"template": LINKED}), Management.NOTHING, id="linked-by-the-user"),
        pytest.param(
            job({"roles": [role("a"), {**role("b"), "template": LINKED}]}), Management.NOTHING, id="one-role-linked"
        ),
    ],
)
def test_what_is_managed(given: Job, want: Management) -> None:
    """A job with a controlling owner is left to that owner by default, and a Pod linked by the user to the user."""
    assert management_of(given) == want


async def test_a_link_of_the_user_is_kept() -> None:
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job({"template": LINKED}))
    assert _links(server) == ["mine"]


async def test_groups_of_a_quiet_class_say_so() -> None:
    """With the cluster's classes the controller's groups pass admission."""
    quiet = PriorityClass(metadata=ObjectMeta(name="quiet"), value=5, preemption_policy="Never")
    server = FakeApiServer(classes=[quiet])
    await Controller(FakeClient(server), PriorityClasses([quiet])).reconcile(
        job({**TREE, "priorityClassName": "quiet"})
    )
    groups: list[PodGroup | CompositePodGroup] = [*server.list(PodGroup, "ml"), *server.list(CompositePodGroup, "ml")]
    assert [(group.spec.priority, group.spec.preemption_policy) for group in groups] == [(5, "Never")] * 3
    assert {pod.spec.priority for pod in server.list(Pod, "ml")} == {5}


async def test_pods_keep_what_the_controller_does_not_know() -> None:
    """The Pod keeps the template's containers and labels."""
    server = FakeApiServer()
    await Controller(FakeClient(server)).reconcile(job({"template": LINKED}))
    (pod,) = server.list(Pod, "ml")
    assert pod.spec.extra == {"containers": [{"name": "main", "image": "busybox"}]}
    assert pod.spec.scheduling_group == PodSchedulingGroup(pod_group_name="mine")
    assert pod.metadata.labels == {"app": "x"}
    assert pod.metadata.owner_references == (
        OwnerReference(
            api_version="training.example.com/v1",
            kind="TrainingJob",
            name="training",
            uid="job-uid",
            controller=True,
            block_owner_deletion=True,
        ),
    )
