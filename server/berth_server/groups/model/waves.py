"""Finds the next *wave* of each gang execution in a PodGroup: the members that must start together.

One PodGroup can hold the Pods of several executions, such as last night's and tonight's Job of a CronJob. Each
execution needs the minimum by itself. `waves_of` does this:

1. Drop the members that an earlier execution has left behind.
2. If Jobs overlap in a PodGroup of the Workload API, divide the members into executions. In every other case there is
   one execution: if the members have no owners, if no Job is involved, or if the group is that of a declared gang.
3. Count each execution's wave: its live members, its finished work, and the members that nobody will create.
4. Sort the waves into the order in which they are tried.

A PodGroup records its succeeded members beyond their deletion (see `succeeded`). Last night's four successes must not
let tonight's first Pod start, so the record counts only for the execution that it is about (`owns_record`).

The cases are in tests/unit/placement/context: test_gang_executions.py, test_operator_runs.py and
test_execution_identity.py.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import NamedTuple

from berth_server.groups.model.executions import executions_of, jobs_naming
from berth_server.groups.model.forgone import count_forgone, has_non_job_controller
from berth_server.groups.model.gang_execution import GangExecution, Membership
from berth_server.groups.model.leftovers import gone_owners, uids_of_finished_executions
from berth_server.groups.model.succeeded import count_succeeded, has_succeeded, record_of
from berth_server.objects.conditions import TRUE, transition_time
from berth_server.objects.frozen import Frozen
from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.resources import BasePod
from berth_server.objects.stored_texts import MEMBERS_SUCCEEDED
from berth_server.objects.workload import owner_of, revision_name
from berth_server.state.cluster import ClusterState


class Wave(Frozen):
    """What counts toward the minimum of one gang execution now.

    A gang with the minimum 4 does not always have four Pods to start. If three have succeeded and one is retried, the
    retry must start alone. So members that are *done* (have finished their work) *excuse* members of the minimum.

    But done work never excuses a Pod that a Job has yet to run at the same time as the others. A Job with 8 completions
    and a parallelism of 4 still owes four Pods after the first four have succeeded. Its controller creates them in
    batches, and the first batch must wait for the others.
    """

    live: Sequence[Item]
    """The members that are placed, or may be placed."""
    excused_by_task: Counter[str]
    """For each task, such as "worker", how many members of the task's own minimum are excused."""
    done: int = 0
    """How many members have finished their work, including deleted members."""
    excused: int = 0
    """How many of the done members count toward the minimum."""
    forgone: int = 0
    """How many further members of the minimum nobody will create. The execution has started, and does without them."""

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


def waves_of(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> list[Wave]:
    """Return the wave of each execution in a PodGroup, in the order in which they are tried. There is at least one.

    `live` must not contain a member that is terminating or cancelled, or whose candidate is gone.
    """
    pods = _MemberPods(live, ended)
    has_controllers = any(item.owners for item in (*live, *ended))
    if not has_controllers and not _is_named_by_job(state, group):
        return [_wave_of_bare_members(group, pods)]

    waves = _waves_of_controllers(state, group, pods)
    if len(waves) > 1:
        waves.sort(key=lambda wave: _sort_key(state, wave, group.minimum))
    return waves


class _MemberPods(NamedTuple):
    """Some members of a PodGroup."""

    live: Sequence[Item]
    ended: Sequence[Item]

    def of_controllers(self, memberships: Sequence[Membership]) -> "_MemberPods":
        """Return only the members that have the controller of one of these memberships."""
        controllers = {(member.owner.titles, member.owner.uid) for member in memberships}
        return _MemberPods(
            live=[item for item in self.live if (item.owners, item.owner_uid) in controllers],
            ended=[item for item in self.ended if (item.owners, item.owner_uid) in controllers],
        )

    def without_ended(self, uids: set[str]) -> "_MemberPods":
        return _MemberPods(self.live, [item for item in self.ended if item.uid not in uids])

    def without_ended_of(self, controllers: frozenset[str]) -> "_MemberPods":
        """Drop the ended members whose direct controller has one of these `Kind/name`s."""
        return _MemberPods(self.live, [item for item in self.ended if revision_name(item) not in controllers])

    def succeeded(self) -> list[Item]:
        return [item for item in self.ended if has_succeeded(item)]


def _is_named_by_job(state: ClusterState, group: Group) -> bool:
    """Whether the template of a Job names the group. Such a Job counts even while it has no Pods."""
    return any(jobs_naming(state, group.namespace, group.name))


def _wave_of_bare_members(group: Group, pods: _MemberPods) -> Wave:
    """Return the wave of a PodGroup whose members have no owners."""
    finished_uids = _uids_left_by_finished_executions(group, pods)
    current = pods.without_ended(finished_uids)
    succeeded = current.without_ended_of(group.past_executions).succeeded()
    return count_wave(group, jobs=[], live=pods.live, succeeded=succeeded, owns_record=not finished_uids)


def _waves_of_controllers(state: ClusterState, group: Group, all_pods: _MemberPods) -> list[Wave]:
    """Return the unsorted waves of a PodGroup whose members have owners, or that a Job names."""
    memberships = _sample_memberships(all_pods)
    # Only the groups of manifests and of older dumps list the controllers of other executions.
    pods = all_pods.without_ended_of(group.past_executions)

    # The Pods of a deleted controller stop counting once another controller has a live Pod.
    gone = gone_owners(state, group.namespace, memberships)
    is_new_execution = bool(gone) and any(member.is_live and member.owner not in gone for member in memberships)
    if is_new_execution:
        memberships = [member for member in memberships if member.owner not in gone]
        pods = pods.of_controllers(memberships)

    if not _has_jobs(state, group, memberships):
        return [_wave_without_jobs(state, group, pods, follows_deleted_execution=is_new_execution)]
    if group.is_declared_gang:  # such a group is one execution already
        return [_wave_of_execution(state, group, pods, jobs_of_declared_gang(state, group), owns_record=True)]
    return _waves_of_job_executions(state, group, pods, memberships)


def _wave_without_jobs(
    state: ClusterState, group: Group, pods: _MemberPods, *, follows_deleted_execution: bool
) -> Wave:
    """Return the only wave of a PodGroup without Jobs. After an earlier execution, the record is about that one."""
    finished_uids = _uids_left_by_finished_executions(group, pods)
    had_earlier_execution = follows_deleted_execution or bool(finished_uids)
    return _wave_of_execution(
        state, group, pods.without_ended(finished_uids), jobs=[], owns_record=not had_earlier_execution
    )


def _waves_of_job_executions(
    state: ClusterState, group: Group, pods: _MemberPods, memberships: Sequence[Membership]
) -> list[Wave]:
    """Return a wave for each execution of Jobs in a PodGroup of the Workload API."""
    waves = []
    for execution in _current_executions(state, group, memberships):
        owns_record = _is_record_about(state, group, execution)
        waves.append(
            _wave_of_execution(
                state, group, pods.of_controllers(execution.members), execution.jobs, owns_record=owns_record
            )
        )
    return waves


def _sample_memberships(pods: _MemberPods) -> list[Membership]:
    """Describe the oldest member for each controller and state. These are enough to tell executions apart."""
    newest_first = sorted((*pods.ended, *pods.live), key=attrgetter("arrival"), reverse=True)
    # The oldest member comes last, and so stays in the dict.
    oldest = {(item.owners, item.owner_uid, item.stage, item.assigned): item for item in newest_first}
    return [Membership.of(item) for item in oldest.values()]


def _has_jobs(state: ClusterState, group: Group, memberships: Sequence[Membership]) -> bool:
    if any(member.owner.is_job for member in memberships):
        return True
    if group.is_declared_gang:
        return bool(group.jobs)
    return _is_named_by_job(state, group)


def _uids_left_by_finished_executions(group: Group, pods: _MemberPods) -> set[str]:
    """Return the UIDs of the ended Pods that belong to a finished execution. This is only for groups without Jobs."""
    if not pods.live or not pods.ended:
        return set()
    if pods.live[0].kind != BasePod.kind:
        return set()  # only Pods are divided into executions
    finished = uids_of_finished_executions([*pods.live, *pods.ended], group.minimum)
    if group.is_declared_gang or not finished:
        return finished

    # A PodGroup of the Workload API is one execution for as long as it and its workload exist, so that a short last
    # wave can start. So drop only the Pods of other workloads, and the Pods that ended before the PodGroup was created.
    live_workloads = {owner_of(item).workload for item in pods.live}
    droppable = set()
    for item in pods.ended:
        is_of_other_workload = item.owners and owner_of(item).workload not in live_workloads
        ended_at = item.ended or item.arrival
        if is_of_other_workload or ended_at < group.arrival:
            droppable.add(item.uid)
    return finished & droppable


def _current_executions(state: ClusterState, group: Group, memberships: Sequence[Membership]) -> list[GangExecution]:
    """Return the executions that each need the minimum of a PodGroup of the Workload API, which can outlive them.

    Runs stay separate only if they repeat a workload, as two Jobs of a CronJob do, or if an execution's Jobs are
    unseen: they are deleted, or so new that the watch has shown only their Pods.
    """
    all_executions = executions_of(
        state, group.namespace, group.name, memberships, group.minimum, live_pods={}, placed={}
    )
    executions = [execution for execution in all_executions if execution.has_live_member]
    if not executions:
        executions = all_executions[-1:]  # the latest execution, if there is any

    merged = GangExecution()
    for execution in executions:
        merged.absorb(execution)
    repeats_workload = sum(len(execution.workloads) for execution in executions) > len(merged.workloads)
    has_unseen_jobs = any(execution.has_only_unseen_jobs for execution in executions)
    if group.gang and (repeats_workload or has_unseen_jobs):
        return executions
    return [merged]  # different workloads that name one PodGroup are one gang, as in Kubernetes


def _is_record_about(state: ClusterState, group: Group, execution: GangExecution) -> bool:
    """Return True if the PodGroup's record of succeeded members is about this execution, and not an earlier one."""
    if not record_of(group).count:
        return False
    if execution.jobs:
        # The record began with the first success. An execution that was created after that cannot have written it.
        first_success = transition_time(group.conditions, MEMBERS_SUCCEEDED, TRUE)
        return not first_success or execution.created < first_success

    cannot_list_jobs = (BasePod.kind, FORBIDDEN, "", JOB) in state.related
    if cannot_list_jobs:
        return True  # no Job will ever be seen, so there is none to wait for
    # A waiting Pod whose Job the watch has not shown yet may begin a new execution. A Job without a UID is only a
    # manifest.
    is_job_awaited = any(member.waits and member.owner.is_job and member.owner.uid for member in execution.members)
    return not is_job_awaited


def _wave_of_execution(
    state: ClusterState, group: Group, pods: _MemberPods, jobs: Sequence[JobProgress], *, owns_record: bool
) -> Wave:
    """Return the wave of one execution whose Pods have controllers."""
    wave = count_wave(group, jobs, pods.live, pods.succeeded(), owns_record=owns_record)
    forgone = count_forgone(state, group, jobs, pods.live, pods.ended)
    if not forgone:
        return wave

    # Usually the minimum does without a member only because that member has finished its work. This execution has lost
    # members for good, so each task (such as "worker") is excused all that it lacks.
    excused_by_task = wave.excused_by_task | lacking_members_by_task(group, pods.live)  # the larger count of each task
    forgone_beyond_excused = max(forgone - wave.excused, 0)  # a member that is done must not count as forgone too
    return replace(wave, excused_by_task=excused_by_task, forgone=forgone_beyond_excused)


class _WaveSortKey(NamedTuple):
    """Orders the waves of one PodGroup. The first wave is tried first, and the group's status describes it.

    False sorts first. So a wave with unassigned members goes first, then one with reservations, and so on. The last
    two fields prefer the wave that is closest to starting.
    """

    is_placed: bool
    """Whether all members are assigned."""
    is_unreserved: bool
    """Whether none of the unassigned members has a reservation."""
    is_incomplete: bool
    """Whether the wave still waits for members to be created."""
    is_not_nominated: bool
    """Whether no candidate is kept for any of the unassigned members."""
    missing: int
    """How many more members the wave must place to have its minimum, but at least 1."""
    has_minimum: bool
    """Whether the assigned members alone reach the minimum."""


def _sort_key(state: ClusterState, wave: Wave, minimum: int) -> _WaveSortKey:
    unassigned = [item.uid for item in wave.live if not item.assigned]
    spare = max(len(wave.live) - minimum, 0)  # the members beyond the minimum
    return _WaveSortKey(
        is_placed=not unassigned,
        is_unreserved=not any(uid in state.reserved for uid in unassigned),
        is_incomplete=wave.size < minimum,
        is_not_nominated=not any(state.kept_places.is_nominee(uid) for uid in unassigned),
        missing=max(len(unassigned) - spare, 1),
        has_minimum=len(unassigned) <= spare,
    )


def count_wave(
    group: Group, jobs: Sequence[JobProgress], live: Sequence[Item], succeeded: Sequence[Item], *, owns_record: bool
) -> Wave:
    """Count the done and the excused members of one execution, from the execution's Jobs and members.

    A PodGroup keeps a record of its succeeded members, because they may be deleted. `owns_record` says that the record
    is about this execution, and not about an earlier one.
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
    """Return the Jobs of a declared gang's execution, as far as Berth has seen them."""
    jobs = []
    for name in group.jobs:
        job = progress_of(state.related.get((BasePod.kind, JOB, group.namespace, name)))
        if job is not None:
            jobs.append(job)
    return jobs
