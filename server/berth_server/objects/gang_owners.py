"""The controllers of a gang's members, and how many Pods each of them wants.

Pods alone cannot tell how many more are to come. Three Pods may be all that a Job of eight still needs, or only the
first that it has created. `groups.model` uses these values to decide which Pods must start together.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from berth_server.objects.declarations import Declaration
from berth_server.objects.related import Referring, Related, RelatedKey
from berth_server.objects.resources import BasePod

JOB: Final = "Job"
WATCHED_KINDS: Final = (JOB, "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet")
"""The controllers whose objects Berth follows for the sake of gangs: all of Kubernetes that create Pods."""
NAMESAKE: Final = "namesake:"
"""Precedes the UID of a controller that only shares the name of a watched kind, as OpenKruise's StatefulSet does."""
_JOB_SET_START: Final = ("jobset.sigs.k8s.io/jobset-uid", "jobset.sigs.k8s.io/restart-attempt")
"""The labels that together identify one start of a JobSet. A restart changes the second one."""


class WorkloadStart(NamedTuple):
    """One start of a workload, such as one Job of a CronJob. It is the same on every replica of Berth."""

    workload: str
    """The `Kind/name` of the top owner."""
    token: str
    """Distinguishes this start from the other starts of the same workload."""

    @property
    def is_only_a_name(self) -> bool:
        """Whether a later gang can have this start too. That holds for plain Pods, and for a recreated Deployment."""
        return not self.workload or not self.token


class GangOwner(NamedTuple):
    """The direct controller of some members, such as a Job. All Pods without a controller share `GangOwner()`."""

    titles: tuple[str, ...] = ()
    """The `Kind/name` of each owner, top first, as in `Item.owners`: a CronJob, then its Job."""
    uid: str = ""
    """The controller's UID. It is empty in a manifest, which then stands for any controller of that name."""
    job_set: str = ""
    """Equal for the Jobs of one start of a JobSet."""

    @property
    def title(self) -> str:
        """The `Kind/name` of the direct controller, or empty."""
        return self.titles[-1] if self.titles else ""

    @property
    def workload(self) -> str:
        """The `Kind/name` of the top owner."""
        return self.titles[0] if self.titles else ""

    @property
    def kind(self) -> str:
        """The kind of the direct controller, without the API group."""
        return self.title.partition("/")[0]

    @property
    def start(self) -> WorkloadStart:
        """The start of the workload that this controller belongs to.

        A controller without an owner is a start of its own, and so is each Job of a CronJob. The Jobs of a JobSet are
        one start until the JobSet restarts. All ReplicaSets of a Deployment are one start, because a rollout replaces a
        few Pods at a time.
        """
        is_one_of_several = len(self.titles) > 1 and not self.workload.startswith("CronJob/")
        if is_one_of_several:
            return WorkloadStart(self.workload, token=self.job_set)  # empty for the ReplicaSets of a Deployment
        return WorkloadStart(self.workload, token=f"{self.title} {self.uid}")

    @property
    def name(self) -> str:
        """The name of the direct controller."""
        return self.title.partition("/")[2]

    @property
    def is_job(self) -> bool:
        """Whether the controller is a Job, whose Pods run to completion."""
        return self.title.startswith(f"{JOB}/")

    @property
    def is_custom(self) -> bool:
        """Whether Berth does not watch the controller's kind, such as RayCluster. Only its Pods then show its size."""
        return bool(self.titles) and (self.kind not in WATCHED_KINDS or self.uid.startswith(NAMESAKE))

    @property
    def shows_pods_before_size(self) -> bool:
        """Whether Pods may come before any object says how many will. A DaemonSet writes its status after its Pods."""
        return self.is_custom or self.kind == "DaemonSet"

    def replicas(self, related: Mapping[RelatedKey, Related], namespace: str) -> int:
        """Return how many Pods the controller creates even if none of them starts, or 0 if it does not say."""
        found = self.stored(related, namespace)
        if found is None:
            return 0
        return min(found.replicas, 1) if found.creates_in_order else found.replicas

    def creates_in_order(self, related: Mapping[RelatedKey, Related], namespace: str) -> bool:
        """Whether the controller creates each Pod only once the earlier ones are ready."""
        found = self.stored(related, namespace)
        return found is not None and found.creates_in_order

    def stored(self, related: Mapping[RelatedKey, Related], namespace: str) -> Related | None:
        """Return the controller's object, if Berth has it."""
        kind, _, name = self.title.partition("/")
        found = related.get((BasePod.kind, kind, namespace, name))  # a key begins with the kind of the affected items
        if found is None:
            return None
        if self.uid and self.uid != found.uid:
            return None  # another controller has this name now
        return found


class JobProgress(Referring):
    """How many Pods a Job runs, has finished and still needs. The state stores it as the value of a related object.

    `referred_name` is the `namespace/name` of the group that the Job's template names, or empty. A Job with
    `parallelism: 4` and `completions: 6`, of which four have succeeded, has `size` 4, `done` 4 and `owed` 2.
    """

    owner: GangOwner
    """The Job itself, as the controller of its Pods."""
    size: int
    """How many Pods the Job runs at once at its start: its parallelism, or its completions if those are fewer."""
    owed: int = 0
    """How many Pods the Job runs at once from now on, or will once it is resumed. 0 once the Job has ended."""
    done: int = 0
    """How many Pods have ended and will not be replaced."""
    created: int = 0
    """The Job's creationTimestamp, in wall microseconds."""
    ended: int | None = None
    """When the Job ended, in wall microseconds, or None if it has not."""
    declaration: Declaration | None = None
    """The gang that the Job's template declares outside the Workload API, if any."""
    evictions_left: int | None = None
    """How many more evictions of its Pods the Job survives, or None for any number."""

    @property
    def task(self) -> str:
        """The role of the Job's Pods in a gang of Volcano, such as `worker`, or empty. See `Group.tasks`."""
        return self.declaration.task if self.declaration else ""


def job_set_of(labels: Mapping[str, str]) -> str:
    """Return `GangOwner.job_set` for a Job or a Pod with these labels."""
    return "".join(labels.get(key, "") for key in _JOB_SET_START)


def progress_of(job: Related | None) -> JobProgress | None:
    """Return the progress of a stored Job. Return None for another object, and for a Job from an older dump."""
    return job.value if job is not None and isinstance(job.value, JobProgress) else None
