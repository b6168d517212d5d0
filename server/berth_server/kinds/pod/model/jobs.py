"""Reads how far a Job has got, because a gang must know how many Pods are still to come.

A Job *owes* the Pods that it will run at once from now on. With parallelism 4, 10 completions and 8 Pods done, it owes
2. The state stores that in a `JobProgress`. If the Job has fewer Pods than it owes, the state also stores a
`MissingReplicas`, for explanations.
"""

import re
from dataclasses import replace
from typing import Any, ClassVar, Final

import msgspec

from berth_server.kinds.pod.model.controllers import SUSPENDED, uncreated_pods
from berth_server.kinds.pod.model.gangs import gang_declared_in
from berth_server.kinds.pod.model.owners import owners_above, owners_of
from berth_server.kinds.pod.model.pod_selectors import ControllerCondition, PodMeta
from berth_server.objects.advice import MissingReplicas
from berth_server.objects.conditions import TRUE
from berth_server.objects.declarations import Declaration
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.gang_owners import JOB, GangOwner, JobProgress, job_set_of
from berth_server.objects.json_values import at
from berth_server.objects.resources import Resource
from berth_server.objects.timestamps import micros

_SUCCESS_CONDITIONS: Final = frozenset({"Complete", "SuccessCriteriaMet"})
_END_CONDITIONS: Final = _SUCCESS_CONDITIONS | {"Failed", "FailureTarget"}
_INDEX_RANGE: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")
"""One entry of `status.failedIndexes`, such as `3` or `5-7`."""
_WORKLOAD_ANNOTATIONS: Final = frozenset({"scheduling.k8s.io/workload-name", "scheduling.k8s.io/group-template-name"})
"""The annotations with which a Job selects an existing Workload for its Pods."""
_DEFAULT_BACKOFF_LIMIT: Final = 6
_EXIT_CODES_OF_SIGNALS: Final = (137, 143)
"""An evicted container ends by SIGKILL or SIGTERM."""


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


def progress_of_job(job: Job) -> JobProgress:
    """Return what a Job has done, and what it still owes."""
    metadata = job.metadata
    spec = job.spec or JobSpec()
    status = job.status or JobStatus()
    end_conditions = _end_conditions(status)
    has_succeeded = any(condition.type in _SUCCESS_CONDITIONS for condition in end_conditions)

    size = _pods_at_once(spec)
    done = _count_done(status)
    owed = _count_owed(spec, size, done)
    # A Job that needs no more Pods counts as fully done even if fewer have succeeded, as in a work queue.
    needs_no_more_pods = has_succeeded or (done and not owed)

    created = micros(metadata.creation_timestamp) or 0
    group_name, declaration = _group_and_declaration(spec, metadata)
    return JobProgress(
        referred_name=f"{metadata.namespace}/{group_name}" if group_name else "",
        owner=_as_gang_owner(metadata),
        size=size,
        owed=0 if end_conditions else owed,
        done=max(done, size) if needs_no_more_pods else done,
        created=created,
        ended=_end_time(end_conditions, created),
        declaration=declaration,
        evictions_left=_evictions_left(spec, status),
    )


def _end_conditions(status: JobStatus) -> list[ControllerCondition]:
    """Return the conditions that say that the Job has ended, or is about to."""
    conditions = status.conditions or ()
    return [condition for condition in conditions if condition.type in _END_CONDITIONS and condition.status == TRUE]


def _end_time(end_conditions: list[ControllerCondition], created: int) -> int | None:
    """Return the time of the earliest condition. One without a valid time counts from the creation of the Job."""
    times = [micros(str(condition.last_transition_time)) or created for condition in end_conditions]
    return min(times, default=None)


def _pods_at_once(spec: JobSpec) -> int:
    """Return how many Pods a Job runs at once at its start."""
    parallelism = 1 if spec.parallelism is None else spec.parallelism
    if spec.completions is None:
        return parallelism
    return min(parallelism, spec.completions)


def _count_done(status: JobStatus) -> int:
    """Count the Pods that will not be replaced: those that have succeeded, and the indexes without retries left."""
    done = status.succeeded or 0
    if status.uncounted_terminated_pods is not None:
        done += len(status.uncounted_terminated_pods.succeeded or ())
    for first, last in _INDEX_RANGE.findall(status.failed_indexes or ""):  # `3,5-7` gives ("3", "") and ("5", "7")
        done += int(last or first) - int(first) + 1
    return done


def _count_owed(spec: JobSpec, size: int, done: int) -> int:
    """Return how many Pods a Job still runs at once, if it began with `size` and `done` have finished."""
    if spec.completions is None:
        return 0 if done else size  # a work queue creates no Pod after the first success
    remaining = spec.completions - done
    return max(min(size, remaining), 0)


def _group_and_declaration(spec: JobSpec, metadata: PodMeta) -> tuple[str, Declaration | None]:
    """Return the name of the group of a Job's Pods or "", and the gang that the template's metadata declares or None.

    If the Job uses the Workload API, any such declaration is ignored.
    """
    template = spec.template or JobPodTemplate()
    match template.spec:
        case JobPodSpec(scheduling_group={"podGroupName": str(name)}):
            return name, None

    uses_workload_api = spec.scheduling is not None or not _WORKLOAD_ANNOTATIONS.isdisjoint(metadata.annotations or ())
    if uses_workload_api:
        return "", None
    declaration = gang_declared_in(template.metadata)
    if declaration is None:
        return "", None
    return declaration.name, declaration


def _as_gang_owner(metadata: PodMeta) -> GangOwner:
    """Return the Job with this metadata as the owner of a gang's members.

    A Job that was created by hand from a CronJob can have any name, so only its owner reference shows the CronJob.
    """
    cron_jobs = [owner for owner in owners_of(metadata) if owner.startswith("CronJob/")]  # each is a `Kind/name`
    owners = (*cron_jobs, f"{JOB}/{metadata.name}") if cron_jobs else owners_above(JOB, metadata)
    return GangOwner(owners, metadata.uid, job_set_of(metadata.labels or {}))


def _evictions_left(spec: JobSpec, status: JobStatus) -> int | None:
    """Return how many evictions of its Pods a Job survives, or None if its podFailurePolicy ignores them all."""
    actions = {_action_on_eviction(spec.pod_failure_policy, code) for code in _EXIT_CODES_OF_SIGNALS}
    if actions == {"Ignore"}:
        return None
    if "FailJob" in actions or "FailIndex" in actions or spec.backoff_limit_per_index == 0:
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


def missing_of_job(job: Job, wanted: int) -> MissingReplicas | None:
    """Return what a Job lacks of the `wanted` Pods that it owes, or None."""
    spec = job.spec or JobSpec()
    status = job.status or JobStatus()
    active = status.active or 0
    if active >= wanted or job.metadata.deletion_timestamp:
        return None

    missing = uncreated_pods(job.kind, job.metadata, active, wanted)
    if spec.suspend:
        return replace(missing, reason=SUSPENDED)
    if status.start_time is None:
        return None  # the Job controller has not started the Job yet
    if status.failed:
        return None  # after a failure, the Job controller waits on purpose before it creates a Pod
    return missing
