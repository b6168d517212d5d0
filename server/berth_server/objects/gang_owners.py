"""What the controllers of a gang's members say about it. Pods alone cannot tell how many more are to come."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from berth_server.objects.declarations import Declaration
from berth_server.objects.related import Referring, Related, RelatedKey
from berth_server.objects.resources import BasePod

JOB: Final = "Job"
WATCHED_KINDS: Final = (JOB, "ReplicaSet", "StatefulSet")
"""The controllers whose objects Berth follows for the sake of gangs."""
NAMESAKE: Final = "namesake:"
"""Precedes the UID of a controller that only shares the name of a watched kind, as OpenKruise's StatefulSet does."""
_JOB_SET_START: Final = ("jobset.sigs.k8s.io/jobset-uid", "jobset.sigs.k8s.io/restart-attempt")


class WorkloadStart(NamedTuple):
    """One start of a workload, such as one Job of a CronJob. It is the same on every replica of Berth."""

    workload: str
    token: str
    """What tells it from the other starts."""


class GangOwner(NamedTuple):
    """The direct controller of some members. All Pods without one share the empty value."""

    titles: tuple[str, ...] = ()
    """As `Item.owners`."""
    uid: str = ""
    """Empty in a manifest, which then stands for any controller of that name."""
    job_set: str = ""
    """Equal for the Jobs of one start of a JobSet."""

    @property
    def title(self) -> str:
        """Its `Kind/name`."""
        return self.titles[-1] if self.titles else ""

    @property
    def workload(self) -> str:
        """The `Kind/name` of the top owner."""
        return self.titles[0] if self.titles else ""

    @property
    def kind(self) -> str:
        """Its kind, without the API group."""
        return self.title.partition("/")[0]

    @property
    def start(self) -> WorkloadStart:
        """A rollout replaces a few Pods at a time, so all ReplicaSets of a Deployment are one start."""
        is_one_of_several = len(self.titles) > 1 and not self.workload.startswith("CronJob/")
        return WorkloadStart(self.workload, self.job_set if is_one_of_several else f"{self.title} {self.uid}")

    @property
    def is_job(self) -> bool:
        """Whether its Pods run to completion."""
        return self.title.startswith(f"{JOB}/")

    @property
    def is_custom(self) -> bool:
        """Whether Berth does not watch its kind, as that of a RayCluster. Only its Pods show how large it is."""
        return bool(self.titles) and (self.kind not in WATCHED_KINDS or self.uid.startswith(NAMESAKE))

    def replicas(self, related: Mapping[RelatedKey, Related], namespace: str) -> int:
        """Return how many Pods a ReplicaSet or a StatefulSet wants, or 0 for a controller that does not say."""
        found = self.stored(related, namespace)
        return 0 if found is None else found.replicas

    def stored(self, related: Mapping[RelatedKey, Related], namespace: str) -> Related | None:
        """Return the controller's object, if Berth has it."""
        kind, _, name = self.title.partition("/")
        found = related.get((BasePod.kind, kind, namespace, name))
        return found if found is not None and self.uid in ("", found.uid) else None


class JobProgress(Referring):
    """The value of a Job. `target` is the `namespace/name` of the group that its template names, or empty."""

    owner: GangOwner
    size: int
    """The Pods of a full wave."""
    owed: int = 0
    """The Pods that it runs at once from now on, or will once it is resumed."""
    done: int = 0
    """The Pods that have ended and will not be replaced."""
    created: int = 0
    """In wall microseconds, as is `ended`."""
    ended: int | None = None
    declaration: Declaration | None = None
    """What its template says."""
    evictions_left: int | None = None
    """How many evictions of its Pods it survives, or None for any number."""

    @property
    def task(self) -> str:
        """The task of its Pods. See `Group.tasks`."""
        return self.declaration.task if self.declaration else ""


def job_set_of(labels: Mapping[str, str]) -> str:
    """Return `GangOwner.job_set` for a Job or a Pod with these labels."""
    return "".join(labels.get(key, "") for key in _JOB_SET_START)


def progress_of(job: Related | None) -> JobProgress | None:
    """Return the value of a Job. Another object has none, and neither has a Job of an older dump."""
    return job.value if job is not None and isinstance(job.value, JobProgress) else None
