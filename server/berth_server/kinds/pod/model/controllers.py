"""Reads from a controller whether it has created all its Pods, and what it says about its gang.

`related` stores the results, which serve two purposes:

- Explanations. A ReplicaSet that wants 5 Pods and has 3, because a quota refuses the rest, has no pending Pod to
  explain. `MissingReplicas` records the gap.
- Gangs. A gang must know how many Pods are still to come. A Job *owes* the Pods that it will run at once from now on:
  with parallelism 4, 10 completions and 8 Pods done, it owes 2. `JobProgress` records that.
"""

import re
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

from berth_server.kinds.pod.model.owners import owners_above, owners_of
from berth_server.kinds.pod.model.pod_selectors import (
    ControllerCondition,
    PodMeta,
    Replicating,
    ReplicatingStatus,
    StatefulSet,
)
from berth_server.kinds.pod.model.reports import shortened
from berth_server.objects.advice import REFUSED, MissingReplicas
from berth_server.objects.conditions import TRUE
from berth_server.objects.declarations import Declaration, declaration_of_pod
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.gang_owners import JOB, GangOwner, JobProgress, job_set_of
from berth_server.objects.resources import ObjectMeta, Resource
from berth_server.objects.template import at
from berth_server.objects.timestamps import micros

SUSPENDED: Final = "Suspended"
NOT_CREATED: Final = "NotCreated"
_SUCCESS: Final = frozenset({"Complete", "SuccessCriteriaMet"})
_ENDING: Final = _SUCCESS | {"Failed", "FailureTarget"}
_INDEXES: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")
"""One entry of `status.failedIndexes`, such as `3` or `5-7`."""
_DELEGATION: Final = frozenset({"scheduling.k8s.io/workload-name", "scheduling.k8s.io/group-template-name"})
"""The annotations with which a Job selects an existing Workload for its Pods."""
_DEFAULT_BACKOFF_LIMIT: Final = 6
_EXIT_CODES_OF_SIGNALS: Final = (137, 143)
"""An evicted container ends by SIGKILL or SIGTERM."""
_REVISION: Final = "deployment.kubernetes.io/revision"


class JobPodSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The one field that Berth reads from the `spec` of a Job's template."""

    scheduling_group: Any = None


class JobPodTemplate(msgspec.Struct, frozen=True):
    """The parts of a Job's template that can name a group."""

    metadata: Any = None
    spec: JobPodSpec | None = None


class UncountedPods(msgspec.Struct, frozen=True):
    """The UIDs of the Pods that a Job is about to add to its counters."""

    succeeded: list[str] | None = None


class JobSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields of a Job's `spec` that say how many Pods it wants."""

    suspend: bool | None = None
    parallelism: int | None = None
    completions: int | None = None
    template: JobPodTemplate | None = None
    scheduling: Any = None
    backoff_limit: int | None = None
    backoff_limit_per_index: int | None = None
    pod_failure_policy: Any = None


class JobStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The fields of a Job's `status` that say how many Pods it has."""

    start_time: str | None = None
    active: int | None = None
    succeeded: int | None = None
    failed: int | None = None
    failed_indexes: str | None = None
    uncounted_terminated_pods: UncountedPods | None = None
    conditions: list[ControllerCondition] | None = None


class Job(Resource, frozen=True, rename="camel"):
    """A Job. It affects only the placement of gangs."""

    kind: ClassVar[str] = JOB
    metadata: PodMeta
    spec: JobSpec | None = None
    status: JobStatus | None = None


JOBS: Final = Followed(
    Api(Job.kind, "batch", plural="jobs"),
    Job,
    Role.RELATED,
    limitation="a resumed or repeated gang may start in part, and explanations leave out Jobs that lack Pods",
)


def wanted_replicas(controller: Replicating) -> int:
    """Return how many Pods a controller wants. Kubernetes defaults that to one."""
    replicas = controller.spec.replicas if controller.spec else None
    return 1 if replicas is None else replicas


def missing_replicas(controller: Replicating) -> MissingReplicas | None:
    """Return the Pods that a controller has not created, or None if there are none or it has not reported yet."""
    spec = controller.spec
    status = controller.status
    if spec is None or status is None or status.replicas is None or controller.metadata.deletion_timestamp:
        return None
    wanted = wanted_replicas(controller)
    # By default, a StatefulSet creates a Pod only once the earlier ones are ready.
    in_order = isinstance(controller, StatefulSet) and spec.pod_management_policy != "Parallel"
    waits_for_earlier_pod = in_order and (status.ready_replicas or 0) < status.replicas
    if status.replicas >= wanted or waits_for_earlier_pod:
        return None
    missing = _missing(controller.kind, controller.metadata, status.replicas, wanted)
    for condition in status.conditions or ():
        if (condition.type, condition.status) == ("ReplicaFailure", TRUE):
            return replace(missing, reason=REFUSED, message=shortened(condition.message))
    return missing


def missing_daemons(controller: Replicating) -> MissingReplicas | None:
    """Like `missing_replicas`, for a DaemonSet. Its status counts a Pod as scheduled once the Pod is created."""
    status = controller.status or ReplicatingStatus()
    created = status.current_number_scheduled or 0
    wanted = status.desired_number_scheduled or 0
    if created >= wanted or controller.metadata.deletion_timestamp:
        return None
    return _missing(controller.kind, controller.metadata, created, wanted)


def template_gang(controller: Replicating) -> Declaration | None:
    """Return the gang that a controller's template declares, or None if it declares none with a minimum."""
    template = controller.spec.template if controller.spec else None
    declaration = _declared_by(template.get("metadata")) if isinstance(template, dict) else None
    if declaration is None or not declaration.minimum:
        return None
    revision = (controller.metadata.annotations or {}).get(_REVISION, "")[:18]  # 18 digits fit into an int64
    return replace(declaration, revision=int(revision) if revision.isdecimal() else 0)


def progress_of_job(job: Job) -> JobProgress:
    """Return what a Job has done, and what it still owes."""
    metadata = job.metadata
    spec = job.spec or JobSpec()
    status = job.status or JobStatus()
    endings = [ending for ending in status.conditions or () if ending.type in _ENDING and ending.status == TRUE]
    done = _count_done(status)
    size, owed = _size_and_owed(spec, done)
    # A Job that needs no more Pods counts as fully done even if fewer have succeeded, as in a work queue.
    if (done and not owed) or any(ending.type in _SUCCESS for ending in endings):
        done = max(done, size)
    created = micros(metadata.creation_timestamp) or 0
    # The Job ended with its first ending condition. One without a valid time counts from the creation of the Job.
    ended = min((micros(str(ending.last_transition_time)) or created for ending in endings), default=None)
    group, declaration = _group_of(spec, metadata)
    target = f"{metadata.namespace}/{group}" if group else ""
    if endings:
        owed = 0
    evictions = _evictions_left(spec, status)
    return JobProgress(target, _as_owner(metadata), size, owed, done, created, ended, declaration, evictions)


def _size_and_owed(spec: JobSpec, done: int) -> tuple[int, int]:
    """Return how many Pods a Job runs at once, and how many it still runs at once after `done` have finished."""
    size = 1 if spec.parallelism is None else spec.parallelism
    if spec.completions is None:
        return size, 0 if done else size  # a work queue creates no Pod after the first success
    size = min(size, spec.completions)
    return size, max(min(size, spec.completions - done), 0)


def _evictions_left(spec: JobSpec, status: JobStatus) -> int | None:
    """Return how many evictions of its Pods a Job survives, or None if its podFailurePolicy ignores them all."""
    actions = {_action_on_eviction(spec.pod_failure_policy, code) for code in _EXIT_CODES_OF_SIGNALS}
    if actions == {"Ignore"}:
        return None
    if actions & {"FailJob", "FailIndex"} or spec.backoff_limit_per_index == 0:
        return 0
    limit = _DEFAULT_BACKOFF_LIMIT if spec.backoff_limit is None else spec.backoff_limit
    return max(limit - (status.failed or 0), 0)


def _action_on_eviction(policy: Any, exit_code: int) -> str:
    """Return the action of a podFailurePolicy for an evicted Pod that ends with this exit code.

    As in Kubernetes' `matchPodFailurePolicy`, the first rule that matches decides.
    """
    rules = at(policy).get("rules")
    if not isinstance(rules, list):
        return "Count"
    for rule in rules:
        match rule:
            case {"action": str(action), "onExitCodes": {"operator": operator, "values": list(codes)}}:
                matches = exit_code in codes if operator == "In" else exit_code not in codes
                if matches:
                    return action
            case {"action": str(action), "onPodConditions": list(patterns)}:
                if any(at(pattern).get("type") == "DisruptionTarget" for pattern in patterns):
                    return action
    return "Count"


def _count_done(status: JobStatus) -> int:
    """Count the Pods that will not be replaced: those that have succeeded, and the indexes without retries left."""
    uncounted = (status.uncounted_terminated_pods or UncountedPods()).succeeded or ()
    ranges = _INDEXES.findall(status.failed_indexes or "")  # `3,5-7` gives ("3", "") and ("5", "7")
    failed = sum(int(last or first) - int(first) + 1 for first, last in ranges)
    return (status.succeeded or 0) + len(uncounted) + failed


def _as_owner(job: PodMeta) -> GangOwner:
    """Return a Job as the owner of a gang's members.

    A Job that was created by hand from a CronJob can have any name, so only its owner reference shows the CronJob.
    """
    cron_job = [title for title in owners_of(job) if title.startswith("CronJob/")]
    titles = (*cron_job, f"{JOB}/{job.name}") if cron_job else owners_above(JOB, job)
    return GangOwner(titles, job.uid, job_set_of(job.labels or {}))


def _group_of(spec: JobSpec, job: PodMeta) -> tuple[str, Declaration | None]:
    """Return the name of the group of a Job's Pods or "", and the gang that the template's metadata declares or None.

    If the Job uses the Workload API, any such declaration is ignored.
    """
    template = spec.template or JobPodTemplate()
    match template.spec:
        case JobPodSpec(scheduling_group={"podGroupName": str(name)}):
            return name, None
    uses_workload_api = spec.scheduling is not None or not _DELEGATION.isdisjoint(job.annotations or ())
    if uses_workload_api:
        return "", None
    declaration = _declared_by(template.metadata)
    return declaration.name if declaration else "", declaration


def _declared_by(metadata: Any) -> Declaration | None:
    """Return the gang that a template's metadata declares. If the template comes from a file, it may be malformed."""

    def texts(section: str) -> dict[str, str]:
        values = metadata.get(section) if isinstance(metadata, dict) else None
        return {key: str(value) for key, value in values.items()} if isinstance(values, dict) else {}

    return declaration_of_pod(ObjectMeta(name="", labels=texts("labels"), annotations=texts("annotations")))


def missing_of_job(job: Job, wanted: int) -> MissingReplicas | None:
    """Return what a Job lacks of the `wanted` Pods that it owes, or None.

    After a failure the Job controller waits on purpose, so those Pods do not count as missing.
    """
    spec = job.spec or JobSpec()
    status = job.status or JobStatus()
    active = status.active or 0
    if active >= wanted or job.metadata.deletion_timestamp:
        return None
    missing = _missing(job.kind, job.metadata, active, wanted)
    if spec.suspend:
        return replace(missing, reason=SUSPENDED)
    has_controller_started_job = status.start_time is not None
    return missing if has_controller_started_job and not status.failed else None


def _missing(kind: str, metadata: PodMeta, created: int, wanted: int) -> MissingReplicas:
    return MissingReplicas(owners_above(kind, metadata), NOT_CREATED, created, wanted, metadata.labels or {})
