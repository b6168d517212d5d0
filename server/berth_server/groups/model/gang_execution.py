"""The records from which Berth tells the executions of a gang apart: `Membership` and `GangExecution`.

A *workload* is the top owner of some Pods, such as a Deployment, a JobSet or a lone Job.
"""

from typing import Final, NamedTuple

import msgspec

from berth_server.objects.declarations import Declaration
from berth_server.objects.frozen import Mutable
from berth_server.objects.gang_owners import GangOwner, JobProgress, WorkloadStart
from berth_server.objects.item import Item, Requests, Stage
from berth_server.objects.workload import owner_of

_COMPONENT: Final = "app.kubernetes.io/component"


class Likeness(NamedTuple):
    """What the Pods of two copies of a template have in common. Label values are left out: many name the copy."""

    requests: Requests = ()
    role: tuple[str, ...] = ()
    """Volcano's task and the label `app.kubernetes.io/component`."""
    label_keys: frozenset[str] = frozenset()

    def repeats(self, older: "Likeness") -> bool:
        """Return True if this Pod may come from the template of an older Pod, which may have gained labels since."""
        if self.requests != older.requests or self.role != older.role:
            return False
        return self.label_keys.issubset(older.label_keys)


_NO_LIKENESS: Final = Likeness()


class Membership(NamedTuple):
    """The facts about one member that affect its group. Most members of a gang have equal values, so sets are small."""

    declaration: Declaration
    priority: int
    arrival: int
    is_live: bool
    """False once the member has ended or is being deleted."""
    is_assigned: bool
    owner: GangOwner
    likeness: Likeness = _NO_LIKENESS
    """Set only for the Pod of a custom controller: one of a kind that Berth does not watch, such as a RayCluster."""

    @staticmethod
    def of(item: Item) -> "Membership":
        """Describe a member."""
        is_live = item.stage is not Stage.TERMINAL and not item.terminating
        declaration = item.declaration or Declaration()
        owner = owner_of(item)
        likeness = _NO_LIKENESS
        if owner.is_custom:
            role = (declaration.task, item.labels.get(_COMPONENT, ""))
            likeness = Likeness(item.requests, role, frozenset(item.labels))
        return Membership(declaration, item.priority, item.arrival, is_live, item.assigned, owner, likeness)

    @property
    def waits(self) -> bool:
        """Whether the member still needs a Node."""
        return self.is_live and not self.is_assigned

    @property
    def is_placed(self) -> bool:
        """Whether the member has a Node, and has neither ended nor is being deleted."""
        return self.is_live and self.is_assigned


class GangExecution(Mutable):
    """Controllers whose Pods start together, with the totals that `executions.joins_execution` compares."""

    members: list[Membership] = msgspec.field(default_factory=list)
    jobs: list[JobProgress] = msgspec.field(default_factory=list)
    """The execution's Jobs that Berth has seen, including Jobs without Pods."""
    starts: list[WorkloadStart] = msgspec.field(default_factory=list)
    """The start of each controller, oldest first."""
    workloads: set[str] = msgspec.field(default_factory=set)
    """The `Kind/name` of the workload of each entry in `starts`."""
    size: int = 0
    """The number of Pods that the execution's Jobs run at once."""
    replicas: int = 0
    """The number of Pods that its other controllers create at once. If one does not say, its live Pods count."""
    minimum: int = 0
    """The highest minimum that the execution's controllers or the gang's PodGroup state, or 0 if none states one."""
    wants_all: bool = False
    """Whether the execution has a Job with `min-count: all`, which is a gang of its own."""
    is_presumed_whole: bool = False
    """True if the execution is assumed to need no further Job, even if `size` is below the minimum.

    A JobSet creates its Jobs one by one, so Berth may have seen only the first. If the assumption is wrong, the Pods
    only wait, whereas joining another execution could start half a gang.
    """
    has_only_non_job_controllers: bool = True
    """Whether all Pods of the execution have controllers, and none of these controllers is a Job."""
    is_active: bool = False
    """Whether the execution has a Job that has not ended, or another controller with a live Pod."""
    created: int = 0
    """When the oldest controller was created, in wall microseconds. Without a Job, its oldest Pod gives the time."""
    last_job_ended: int | None = None
    """The latest end of one of its Jobs, in wall microseconds, or None. Only a Job records its end."""
    domains: dict[str, str] = msgspec.field(default_factory=dict)
    """The topology domain of its running Pods, by topology key. Empty unless several controllers have placed Pods."""
    nodes: set[str] = msgspec.field(default_factory=set)
    """The names of the Nodes whose labels were read for `domains`."""
    copy_of: str = ""
    """The workload that this execution looks like a copy of, if this execution lacks its minimum for that reason."""

    def absorb(self, other: "GangExecution") -> None:
        """Add the controllers of another execution to this execution."""
        self.created = min(self.created, other.created) if self.starts else other.created
        self.members += other.members
        self.jobs += other.jobs
        self.starts += other.starts
        self.workloads.update(start.workload for start in other.starts)
        self.size += other.size
        self.replicas += other.replicas
        self.minimum = max(self.minimum, other.minimum)
        self.wants_all |= other.wants_all
        self.is_presumed_whole |= other.is_presumed_whole
        self.has_only_non_job_controllers &= other.has_only_non_job_controllers
        self.is_active |= other.is_active
        self.domains = other.domains | self.domains  # where both have a key, this execution's domain stays
        self.nodes |= other.nodes
        self.copy_of = self.copy_of or other.copy_of
        if other.last_job_ended is not None:
            self.last_job_ended = max(self.last_job_ended or 0, other.last_job_ended)

    @property
    def owners(self) -> set[GangOwner]:
        """The controllers that have Pods."""
        return {member.owner for member in self.members}

    @property
    def is_whole(self) -> bool:
        """Whether the execution's Jobs have the minimum, or are assumed to, so that it needs no further Job."""
        return self.is_presumed_whole or self.minimum <= max(self.size, 1)  # any execution reaches a minimum of 1

    @property
    def has_enough_replicas(self) -> bool:
        """Whether the execution reaches its minimum with the Pods of its controllers that are not Jobs."""
        return self.replicas >= self.minimum

    @property
    def has_live_member(self) -> bool:
        """Whether one of the execution's Pods has neither ended nor is being deleted."""
        return any(member.is_live for member in self.members)

    @property
    def has_placed_member(self) -> bool:
        """Whether one of the execution's Pods has or had a Node."""
        return any(member.is_assigned for member in self.members)

    @property
    def has_outlived_jobs(self) -> bool:
        """Whether the execution's Jobs have all ended, while a service such as a parameter server still runs.

        The next Jobs need the Pods of that service for their minimum.
        """
        have_ended = bool(self.jobs) and all(job.ended is not None for job in self.jobs)
        if not have_ended:
            return False
        live = [member for member in self.members if member.is_live]
        return bool(live) and not any(member.owner.is_job for member in live)

    @property
    def kinds(self) -> set[str]:
        """The kinds of the execution's workloads, such as {"RayCluster"}."""
        return {workload.partition("/")[0] for workload in self.workloads}

    @property
    def tasks(self) -> set[str]:
        """The Volcano tasks (roles, such as "worker") of the execution's Jobs, or of its Pods if it has no Job.

        The tasks of a JobSet are left out, because a JobSet has all its tasks itself.
        """
        if self.has_only_non_job_controllers:
            return {member.declaration.task for member in self.members} - {""}
        return {job.task for job in self.jobs if job.task and not job.owner.job_set}

    @property
    def has_only_unseen_jobs(self) -> bool:
        """Whether Berth has seen Jobs of the gang, but none of this execution. Its Jobs are deleted or very new."""
        return self.is_presumed_whole and not self.jobs
