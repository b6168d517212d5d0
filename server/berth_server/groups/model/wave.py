"""A wave: the members of a gang that must start together, and what else counts for the gang's minimum.

A gang with the minimum 4 does not always have four Pods to start. If three have succeeded and one is retried, the retry
must start alone. So members that are *done* (have finished their work) *excuse* members of the minimum.

But done work never excuses a Pod that a Job has yet to run at the same time as the others. A Job with 8 completions and
a parallelism of 4 still owes four Pods after the first four have succeeded. Its controller creates them in batches, and
the first batch must wait for the others.

This module counts the wave of one gang run. `find_waves` says which members belong to which run.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from berth_server.groups.model.forgone import has_non_job_controller
from berth_server.groups.model.runs import jobs_naming
from berth_server.groups.model.succeeded import count_succeeded, record_of
from berth_server.objects.frozen import Frozen
from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import owner_of, revision_name
from berth_server.state.cluster import ClusterState


class Wave(Frozen):
    """What counts toward the minimum of one gang run now."""

    live: Sequence[Item]
    """The members that are placed, or may be placed."""
    excused_by_task: Counter[str]
    """For each task, such as "worker", how many members of the task's own minimum are excused."""
    done: int = 0
    """How many members have finished their work, including deleted members."""
    excused: int = 0
    """How many of the done members count toward the minimum."""
    forgone: int = 0
    """How many further members of the minimum nobody will create. The run has started, and does without them."""

    @property
    def size(self) -> int:
        """How much of the minimum is accounted for."""
        return len(self.live) + self.excused + self.forgone

    def may_grow(self, minimum: int) -> bool:
        """Return True if the waiting members could start now, but their controller may still be creating more.

        A Job says how many Pods it owes. An operator does not: its first replacement Pod may be the only one, or the
        first of three. So the queue holds such a wave back until its Pods stop arriving.
        """
        waiting = [item for item in self.live if not item.assigned and has_non_job_controller(item)]
        if not waiting or self.size < minimum:
            return False
        if len(self.live) < minimum:
            return True  # the wave has its minimum only with excused or forgone members
        return self._may_be_half_created(waiting, minimum)

    def _may_be_half_created(self, waiting: Sequence[Item], minimum: int) -> bool:
        """Whether a waiting Pod's controller has fewer Pods than the minimum, and another of its kind beside it.

        Two RayClusters with two Pods each may share a gang of four, or each be half created. This concerns only
        controllers whose size Berth cannot read in time.
        """
        pods_by_owner = Counter(owner_of(item) for item in self.live)
        owners_by_kind = Counter(owner.kind for owner in pods_by_owner if owner.shows_pods_before_size)
        for item in waiting:
            owner = owner_of(item)
            if owners_by_kind[owner.kind] > 1 and pods_by_owner[owner] < minimum:
                return True
        return False


def count_wave(
    group: Group, jobs: Sequence[JobProgress], live: Sequence[Item], succeeded: Sequence[Item], *, owns_record: bool
) -> Wave:
    """Count the done and the excused members of one run, from the run's Jobs and members.

    A PodGroup keeps a record of its succeeded members, because they may be deleted. `owns_record` says that the record
    is about this run, and not about an earlier one.
    """
    done = len(succeeded)
    if owns_record and record_of(group).count:
        done = count_succeeded(group, {item.name for item in succeeded}, {item.name for item in live})
    excused_by_task = _count_excused_by_task(group, jobs, succeeded)
    if not jobs:
        return Wave(live, excused_by_task, done, excused=done)  # no Job owes a Pod, so all done members count
    done_by_jobs = sum(job.done for job in jobs)
    if not done and not done_by_jobs:
        return Wave(live, excused_by_task, done=0, excused=0)

    # A Job's status counts its own Pods, including deleted ones. The Pods of other controllers are counted here.
    done = max(done, done_by_jobs + _count_pods_outside(jobs, succeeded))
    owed = sum(job.owed for job in jobs) + _count_pods_outside(jobs, live)
    excused = _count_excused(group.minimum, done, owed)
    return Wave(live, excused_by_task, done, excused)


def _count_pods_outside(jobs: Sequence[JobProgress], pods: Sequence[Item]) -> int:
    """Count the Pods whose direct controller is none of these Jobs."""
    job_titles = {job.owner.title for job in jobs}
    # `revision_name` is the `Kind/name` of a Pod's direct controller, and so equals that controller's `title`.
    return sum(1 for pod in pods if revision_name(pod) not in job_titles)


def _count_excused(minimum: int, done: int, owed: int) -> int:
    """Done members fill only the part of the minimum that the owed Pods leave open."""
    left_open = max(minimum - owed, 0)
    return min(done, left_open)


def _count_excused_by_task(group: Group, jobs: Sequence[JobProgress], succeeded: Sequence[Item]) -> Counter[str]:
    """Apply the same rule to each task that has a minimum of its own, from Volcano's minTaskMember."""
    excused = Counter[str]()
    for task, minimum in group.tasks:
        jobs_of_task = [job for job in jobs if job.task == task]
        succeeded_of_task = [item for item in succeeded if task_of(item) == task]
        done = max(sum(job.done for job in jobs_of_task), len(succeeded_of_task))
        owed = sum(job.owed for job in jobs_of_task)
        excused[task] = _count_excused(minimum, done, owed)
    return excused


def task_of(item: Item) -> str:
    """Return the task of a member, such as "worker", or "" if it has none."""
    return item.declaration.task if item.declaration else ""


def lacking_members_by_task(group: Group, members: Iterable[Item]) -> Counter[str]:
    """Return, for each task, how many members it lacks for its minimum if it has only these `members`."""
    if not group.tasks:
        return Counter()
    minimum_by_task = Counter(dict(group.tasks))
    members_by_task = Counter(task_of(item) for item in members)
    return minimum_by_task - members_by_task


def most_done(state: ClusterState, group: Group) -> int:
    """Return an upper bound on the deleted members that count as done, without a pass over the PodGroup's members."""
    if group.is_declared_gang:
        return sum(job.done for job in jobs_of_declared_gang(state, group))

    jobs = set(jobs_naming(state, group.namespace, group.name))
    # A Job with `spec.scheduling` does not name its PodGroup. But it owns all members, so any one member leads to it.
    owning_job = _job_of_any_member(state, group)
    if owning_job is not None:
        jobs.add(owning_job)
    return record_of(group).count + sum(job.done for job in jobs)


def _job_of_any_member(state: ClusterState, group: Group) -> JobProgress | None:
    member_uid = next(iter(state.groups.linked(group)), None)
    if member_uid is None:
        return None
    owner = owner_of(state.items[member_uid])
    return progress_of(owner.stored(state.related, group.namespace))


def jobs_of_declared_gang(state: ClusterState, group: Group) -> list[JobProgress]:
    """Return the Jobs of a declared gang's run, as far as Berth has seen them."""
    jobs = []
    for name in group.jobs:
        job = progress_of(state.related.get((BasePod.kind, JOB, group.namespace, name)))
        if job is not None:
            jobs.append(job)
    return jobs
