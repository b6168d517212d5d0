"""Divides the controllers that use the name of one gang into runs. Pure.

A template cannot give each run its own name, so the name alone does not say which Pods must start together. Controllers
are taken in order of age. Each joins the latest run, unless

- that run has an earlier start of the same workload, such as the previous Job of a CronJob, and is more than a service
  that has outlived its Jobs;
- that run had ended or was deleted when the controller was created; or
- that run has its minimum without the controller, which is a Job that has its minimum alone.

A run is identified by its founder: the start of its first workload. The cases are in
tests/unit/placement/context/test_gang_runs.py and test_run_identity.py, and testkit/lives generates more.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from berth_server.objects.declarations import Declaration
from berth_server.objects.frozen import Mutable
from berth_server.objects.gang_owners import JOB, GangOwner, JobProgress, WorkloadStart, progress_of
from berth_server.objects.item import Item, Stage
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import owner_of
from berth_server.state.cluster import ClusterState


class Membership(NamedTuple):
    """All that a member contributes to its group. Most members of a gang have equal ones."""

    declaration: Declaration
    priority: int
    arrival: int
    is_live: bool
    """False once it has ended or is being deleted."""
    is_assigned: bool
    owner: GangOwner

    @staticmethod
    def of(item: Item) -> "Membership":
        """Describe a member."""
        is_live = item.stage is not Stage.TERMINAL and not item.terminating
        declaration = item.declaration or Declaration()
        return Membership(declaration, item.priority, item.arrival, is_live, item.assigned, owner_of(item))

    @property
    def waits(self) -> bool:
        """Whether it still needs a place."""
        return self.is_live and not self.is_assigned


class GangRun(Mutable):
    """The controllers whose Pods start together."""

    members: list[Membership] = msgspec.field(default_factory=list)
    jobs: list[JobProgress] = msgspec.field(default_factory=list)
    """Its Jobs that Berth has, also those without Pods."""
    starts: list[WorkloadStart] = msgspec.field(default_factory=list)
    """That of each controller, oldest first."""
    workloads: set[str] = msgspec.field(default_factory=set)
    """The workloads of `starts`."""
    size: int = 0
    """The Pods that its Jobs run at once."""
    minimum: int = 0
    wants_all: bool = False
    """Whether it has a Job that is a gang of its own."""
    is_presumed_whole: bool = False
    """Whether it is taken to have its minimum, whatever `size` says."""
    is_going: bool = False
    created: int = 0
    """In wall microseconds."""
    last_job_ended: int | None = None
    """In wall microseconds. No other controller records its end."""

    def absorb(self, other: "GangRun") -> None:
        """Add the controllers of another."""
        self.created = min(self.created, other.created) if self.starts else other.created
        self.members += other.members
        self.jobs += other.jobs
        self.starts += other.starts
        self.workloads.update(start.workload for start in other.starts)
        self.size += other.size
        self.minimum = max(self.minimum, other.minimum)
        self.wants_all |= other.wants_all
        self.is_presumed_whole |= other.is_presumed_whole
        self.is_going |= other.is_going
        if other.last_job_ended is not None:
            self.last_job_ended = max(self.last_job_ended or 0, other.last_job_ended)

    @property
    def owners(self) -> set[GangOwner]:
        """The controllers that have Pods."""
        return {member.owner for member in self.members}

    @property
    def is_whole(self) -> bool:
        """Whether it needs no further Job."""
        return self.is_presumed_whole or self.minimum <= max(self.size, 1)

    @property
    def has_outlived_jobs(self) -> bool:
        """Whether only a service is left, such as a parameter server. The next Jobs need it for their minimum."""
        have_ended = bool(self.jobs) and all(job.ended is not None for job in self.jobs)
        return have_ended and {member.owner.is_job for member in self.members if member.is_live} == {False}

    @property
    def kinds(self) -> set[str]:
        """The kinds of its workloads."""
        return {workload.partition("/")[0] for workload in self.workloads}

    @property
    def tasks(self) -> set[str]:
        """The tasks of its Jobs, except those of a JobSet, which has all its tasks."""
        return {job.task for job in self.jobs if job.task and not job.owner.job_set}

    @property
    def is_unseen(self) -> bool:
        """Whether Berth has other Jobs of the gang, but none of this run. They are deleted, or very new."""
        return self.is_presumed_whole and not self.jobs


def jobs_naming(state: ClusterState, namespace: str, gang: str) -> Iterator[JobProgress]:
    """Yield the Jobs whose template names a group."""
    values = state.references.to(BasePod.kind, JOB, f"{namespace}/{gang}")
    return (value for value in values if isinstance(value, JobProgress))


def runs_of(
    state: ClusterState,
    namespace: str,
    gang: str,
    members: Iterable[Membership],
    minimum: int,
    given: Mapping[GangOwner, JobProgress] | None = None,
) -> list[GangRun]:
    """Return the runs that have members, oldest first.

    `minimum` is that of the gang's PodGroup, or 0. Jobs that are `given` replace the stored ones.
    """
    by_owner: defaultdict[GangOwner, list[Membership]] = defaultdict(list)
    for member in members:
        by_owner[member.owner].append(member)
    stored = {owner: progress_of(owner.stored(state.related, namespace)) for owner in by_owner}
    with_pods = {job.owner for job in stored.values() if job is not None}
    jobs = {job.owner: job for job in jobs_naming(state, namespace, gang) if job.owner not in with_pods} | stored
    jobs.update(given or {})

    sees_jobs = any(jobs.values())
    parts: defaultdict[WorkloadStart, GangRun] = defaultdict(GangRun)
    for owner, job in jobs.items():
        part = _of_controller(job.owner if job else owner, job, by_owner[owner], minimum, sees_jobs=sees_jobs)
        parts[part.starts[0]].absorb(part)

    runs: list[GangRun] = []
    for part in sorted(parts.values(), key=_age):
        if runs and _joins(part, runs[-1]):
            runs[-1].absorb(part)
        else:
            runs.append(part)
    return [run for run in runs if run.members]


def by_founder(runs: Sequence[GangRun], before: Mapping[WorkloadStart, GangRun]) -> dict[WorkloadStart, GangRun]:
    """Identify the runs, in their order. `before` is the previous result.

    A run keeps its founder when that workload is deleted, or when an older one turns out to belong to it.
    """
    position = {start: index for index, run in enumerate(runs) for start in run.starts}
    kept: dict[int, WorkloadStart] = {}
    for founder, run in before.items():
        if survivor := next((start for start in (founder, *run.starts) if start in position), None):
            kept.setdefault(position[survivor], founder)
    return {kept.get(index, run.starts[0]): run for index, run in enumerate(runs)}


def _age(part: GangRun) -> tuple[object, ...]:
    """Of those that were created in one second, the first to end is the oldest."""
    return part.created, part.is_going, part.last_job_ended or 0, part.starts


def _of_controller(
    owner: GangOwner, job: JobProgress | None, members: list[Membership], minimum: int, *, sees_jobs: bool
) -> GangRun:
    """Return the run that one controller would be alone."""
    part = GangRun(members, starts=[owner.start])
    declarations = [member.declaration for member in members]
    if job is None:
        part.created = min(member.arrival for member in members)
        part.is_going = any(member.is_live for member in members)
    else:
        part.jobs = [job]
        part.size = job.size
        part.created = job.created
        part.is_going = job.ended is None
        part.last_job_ended = job.ended
        declarations = [job.declaration] if job.declaration else declarations
    part.minimum = max([minimum, *(declaration.minimum for declaration in declarations)])
    if owner.is_job and any(declaration.wants_all for declaration in declarations) and minimum <= part.size:
        # The Job is a gang of its own, also within a JobSet.
        part.starts = [WorkloadStart(owner.title, owner.uid)]
        part.wants_all = part.is_presumed_whole = True
    elif owner.job_set or (owner.is_job and job is None and sees_jobs):
        # The JobSet's other Jobs may not exist yet, and the watch of Jobs may lag. To wait is the safe error.
        part.is_presumed_whole = True
    return part


def _joins(part: GangRun, run: GangRun) -> bool:
    is_repeat = not run.workloads.isdisjoint(part.workloads)
    if (is_repeat and not (part.jobs and run.has_outlived_jobs)) or _are_independent(part, run):
        return False
    if run.is_unseen and part.jobs:
        return False  # the garbage collector is about to delete its Pods
    if run.is_going:
        return True
    if run.last_job_ended is None:
        # A member that was placed shows that the run did not end before it came.
        # An operator's workload has all its roles, so another of that kind is a successor, and never a sibling.
        is_successor = part.kinds == run.kinds and not any(owner.is_job for owner in part.owners)
        return not is_successor and any(member.is_assigned for member in part.members)
    # Times are whole seconds, and a short Job can begin and end within one.
    return part.created < run.last_job_ended or part.created == run.created


def _are_independent(part: GangRun, run: GangRun) -> bool:
    """Whether neither needs the other."""
    if not (part.is_whole and run.is_whole):
        return False
    if part.wants_all or run.wants_all:
        return True  # no other Pod may stand in for one of that Job
    if min(part.minimum, run.minimum) <= 1:
        return False  # that is no gang, so any Job may join it
    # Jobs of different tasks may each have minMember, but not minTaskMember.
    return part.tasks <= run.tasks
