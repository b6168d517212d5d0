"""The structs of Events, workloads and Kueue's Workloads, in which other programs report why a Pod waits.

For example, a kubelet reports a failed mount in an Event, and Kueue reports a full quota in a Workload's condition.
`inspection.reports` quotes such texts in explanations. No scheduling decision reads them.
"""

from dataclasses import replace
from typing import Any, Final

import msgspec

from berth_server.objects.followed import Api
from berth_server.objects.timestamps import micros

CORE_EVENTS: Final = Api("Event", plural="events", has_status=False)
"""This endpoint also serves the Events of events.k8s.io, and is what `kubectl describe` reads."""
KUEUE_WORKLOADS: Final = Api("Workload.kueue.x-k8s.io", "kueue.x-k8s.io", "v1beta2", "workloads")
KUEUE_VERSIONS: Final = (KUEUE_WORKLOADS, replace(KUEUE_WORKLOADS, version="v1beta1"))
DEPLOYMENTS: Final = Api("Deployment.apps", "apps", plural="deployments")
CRON_JOBS: Final = Api("CronJob.batch", "batch", plural="cronjobs")
WORKLOAD_APIS: Final = {
    "Deployment": DEPLOYMENTS,
    "StatefulSet": Api("StatefulSet", "apps", plural="statefulsets"),
    "DaemonSet": Api("DaemonSet", "apps", plural="daemonsets"),
    "ReplicaSet": Api("ReplicaSet", "apps", plural="replicasets"),
    "ReplicationController": Api("ReplicationController", plural="replicationcontrollers"),
    "Job": Api("Job", "batch", plural="jobs"),
    "CronJob": CRON_JOBS,
}
INTERMEDIATE_APIS: Final = {
    "RayCluster": Api("RayCluster.ray.io", "ray.io", plural="rayclusters"),
    "JobSet": Api("JobSet.jobset.x-k8s.io", "jobset.x-k8s.io", "v1alpha2", "jobsets"),
}
"""Custom resources that other custom resources create, as a RayJob does a RayCluster. Only their owners are read."""
LIMITATIONS: Final = {
    CORE_EVENTS.name: "`why` leaves out what kubelets, controllers and autoscalers report",
    KUEUE_WORKLOADS.name: "`why` leaves out Kueue's reasons",
    **{api.name: f"`why` leaves out the state of a {kind}" for kind, api in WORKLOAD_APIS.items()},
    **{api.name: f"`why` cannot see what owns a {kind}" for kind, api in INTERMEDIATE_APIS.items()},
}
"""By `Api.name`: what explanations lose if Berth cannot list that resource."""


class _Part(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    pass


class Reference(_Part, frozen=True):
    """The object that an Event is about, or an owner."""

    kind: str = ""
    name: str = ""
    uid: str | None = None
    field_path: str | None = None
    controller: bool | None = None


class _Meta(_Part, frozen=True):
    name: str = ""
    generation: int | None = None
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None
    finalizers: tuple[str, ...] | None = None
    owner_references: tuple[Reference, ...] | None = None


class _Source(_Part, frozen=True):
    component: str | None = None


class _Series(_Part, frozen=True):
    count: int | None = None
    last_observed_time: str | None = None


class Event(_Part, frozen=True):
    """An Event of core/v1 or events.k8s.io/v1. Writers fill in different fields, which the properties unite."""

    metadata: _Meta
    type: str | None = None
    reason: str | None = None
    series: _Series | None = None
    event_time: str | None = None
    # core/v1
    involved_object: Reference | None = None
    message: str | None = None
    source: _Source | None = None
    reporting_component: str | None = None
    count: int | None = None
    first_timestamp: str | None = None
    last_timestamp: str | None = None
    # events.k8s.io/v1
    regarding: Reference | None = None
    note: str | None = None
    deprecated_source: _Source | None = None
    reporting_controller: str | None = None
    deprecated_count: int | None = None
    deprecated_first_timestamp: str | None = None
    deprecated_last_timestamp: str | None = None

    def __post_init__(self) -> None:
        if self._last_time and micros(self._last_time) is None:
            name = self.metadata.name[:253]  # no valid name is longer
            raise ValueError(f"the time of {name!r} is not like 2026-01-01T00:00:00Z")

    @property
    def about(self) -> Reference:
        """The object that the Event is about."""
        return self.involved_object or self.regarding or Reference()

    @property
    def text(self) -> str:
        """The message, without the prefix that client-go adds once a program has sent many like it."""
        return (self.message or self.note or "").removeprefix("(combined from similar events): ")

    @property
    def program(self) -> str:
        """The name of the program that wrote the Event, such as `kubelet`, or empty."""
        source = self.source or self.deprecated_source or _Source()
        return source.component or self.reporting_component or self.reporting_controller or ""

    @property
    def occurrences(self) -> int:
        """How often the Event has occurred."""
        series = self.series or _Series()
        return series.count or self.count or self.deprecated_count or 1

    @property
    def last_seen(self) -> int:
        """When the Event last occurred, in wall microseconds. 0 if it has no time."""
        return micros(self._last_time) or micros(self.metadata.creation_timestamp) or 0

    @property
    def first_seen(self) -> int:
        """When the Event first occurred, in wall microseconds. It defaults to `last_seen`."""
        first_time = self.first_timestamp or self.deprecated_first_timestamp or self.event_time
        return micros(first_time) or self.last_seen

    @property
    def _last_time(self) -> str | None:
        observed = (self.series or _Series()).last_observed_time
        return observed or self.last_timestamp or self.deprecated_last_timestamp or self.event_time


class WorkloadCondition(_Part, frozen=True):
    """One entry of `status.conditions`."""

    type: str = ""
    status: str = ""
    reason: str | None = None
    message: str | None = None


class _AdmissionCheck(_Part, frozen=True):
    name: str = ""
    state: str = ""
    message: str | None = None


class _WorkloadSpec(_Part, frozen=True):
    queue_name: str = ""
    active: bool | None = None


class _WorkloadStatus(_Part, frozen=True):
    conditions: tuple[WorkloadCondition, ...] | None = None
    admission_checks: tuple[_AdmissionCheck, ...] | None = None


class Conditioned(_Part, frozen=True):
    """An object of which only the conditions are read."""

    metadata: _Meta
    status: _WorkloadStatus = _WorkloadStatus()

    def condition(self, name: str, status: str = "True") -> WorkloadCondition | None:
        """Return the condition of type `name` if it has this status, or else None."""
        for condition in self.status.conditions or ():
            if condition.type == name and condition.status == status:
                return condition
        return None


class KueueWorkload(Conditioned, frozen=True):
    """What Kueue queues for a Job, a Pod or another owner."""

    spec: _WorkloadSpec = _WorkloadSpec()


class _ControllerStatus(_WorkloadStatus, frozen=True):
    observed_generation: int = 0
    ready_replicas: int = 0
    updated_replicas: int = 0
    # DaemonSet
    desired_number_scheduled: int = 0
    number_ready: int = 0
    updated_number_scheduled: int = 0
    # Job and CronJob
    active: int | list[Reference] = 0  # a Job counts its Pods, and a CronJob lists its Jobs
    succeeded: int = 0
    failed: int = 0
    start_time: str | None = None
    last_schedule_time: str | None = None


class WorkloadObject(Conditioned, frozen=True):
    """An object of one of the `WORKLOAD_APIS`."""

    spec: dict[str, Any] = msgspec.field(default_factory=dict)
    status: _ControllerStatus = _ControllerStatus()
