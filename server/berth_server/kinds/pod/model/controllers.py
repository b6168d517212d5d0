"""Reads from the status of a ReplicaSet, StatefulSet or Job whether it has created all its Pods."""

from dataclasses import replace
from typing import ClassVar, Final

import msgspec

from berth_server.kinds.pod.model.owners import owners_above
from berth_server.kinds.pod.model.pod_selectors import ControllerCondition, PodMeta, Replicating, StatefulSet
from berth_server.kinds.pod.model.reports import shortened
from berth_server.objects.advice import REFUSED, MissingReplicas
from berth_server.objects.conditions import TRUE
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.resources import Resource

SUSPENDED: Final = "Suspended"
NOT_CREATED: Final = "NotCreated"
_ENDING: Final = frozenset({"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"})


class JobSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields of a Job's `spec` that say how many Pods it wants."""

    suspend: bool | None = None
    parallelism: int | None = None
    completions: int | None = None


class JobStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The fields of a Job's `status` that say how many Pods it has."""

    start_time: str | None = None
    active: int | None = None
    succeeded: int | None = None
    failed: int | None = None
    conditions: list[ControllerCondition] | None = None


class Job(Resource, frozen=True, rename="camel"):
    """A Job. It does not affect placement."""

    kind: ClassVar[str] = "Job"
    metadata: PodMeta
    spec: JobSpec | None = None
    status: JobStatus | None = None


JOBS: Final = Followed(
    Api(Job.kind, "batch", plural="jobs"),
    Job,
    Role.RELATED,
    limitation="explanations leave out Jobs that are suspended or cannot create their Pods",
)


def missing_replicas(controller: Replicating) -> MissingReplicas | None:
    """Return what a controller lacks, or None if it lacks nothing or has not reported yet."""
    spec, status = controller.spec, controller.status
    if spec is None or status is None or status.replicas is None or controller.metadata.deletion_timestamp:
        return None
    wanted = 1 if spec.replicas is None else spec.replicas
    # By default, a StatefulSet creates a Pod only once the earlier ones are ready.
    in_order = isinstance(controller, StatefulSet) and spec.pod_management_policy != "Parallel"
    if status.replicas >= wanted or (in_order and (status.ready_replicas or 0) < status.replicas):
        return None
    missing = _missing(controller.kind, controller.metadata, status.replicas, wanted)
    for condition in status.conditions or ():
        if (condition.type, condition.status) == ("ReplicaFailure", TRUE):
            return replace(missing, reason=REFUSED, message=shortened(condition.message))
    return missing


def missing_of_job(job: Job) -> MissingReplicas | None:
    """Return what a Job lacks. After a failure it waits on purpose, which does not count."""
    spec, status = job.spec or JobSpec(), job.status or JobStatus()
    has_ended = any(condition.type in _ENDING and condition.status == TRUE for condition in status.conditions or ())
    if has_ended or job.metadata.deletion_timestamp:
        return None
    wanted, active = 1 if spec.parallelism is None else spec.parallelism, status.active or 0
    if spec.completions is not None:
        wanted = min(wanted, spec.completions - (status.succeeded or 0))
    elif status.succeeded:
        wanted = 0  # a work queue is done once one Pod succeeds
    if active >= wanted:
        return None
    missing = _missing(job.kind, job.metadata, active, wanted)
    if spec.suspend:
        return replace(missing, reason=SUSPENDED)
    return missing if status.start_time is not None and not status.failed else None


def _missing(kind: str, metadata: PodMeta, created: int, wanted: int) -> MissingReplicas:
    return MissingReplicas(owners_above(kind, metadata), NOT_CREATED, created, wanted, metadata.labels or {})
