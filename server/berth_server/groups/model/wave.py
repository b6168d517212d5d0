"""Computes the next wave of a PodGroup: the members that must start together, and what else counts for the minimum.

A gang with the minimum 4 does not always have four Pods to start. If three have succeeded and one is retried, the retry
must start alone. So members that are *done* (have finished their work) *excuse* members of the minimum.

But done work never excuses a Pod that a Job *owes*, which is a Pod that the Job will run at the same time as the
others. A Job with 8 completions and a parallelism of 4 owes four Pods after the first four have succeeded. Its
controller creates them in batches, and the first batch must wait for the others.

`waves_of` does this:

1. Drop the members that an earlier gang run has left behind (`leftovers`).
2. If Jobs overlap in one PodGroup, as those of a CronJob can, divide the members into runs (`runs`).
3. For each run, count the excused members, and the members that nobody will create (`absent`).
4. Sort the runs' waves into the order in which they are tried.

A *live* member has not ended and is not being deleted. A *task* is a role with a minimum of its own (Volcano's
minTaskMember). The *record* is the PodGroup's list of succeeded members (`succeeded`). A group with a `source` is a
declared gang (`declared`); any other is a PodGroup of the Workload API.

The cases are in tests/unit/placement/context: test_gang_runs.py, test_operator_runs.py and test_run_identity.py.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from berth_server.groups.model.absent import count_absent, is_operated
from berth_server.groups.model.leftovers import gone_owners, of_finished_runs
from berth_server.groups.model.runs import GangRun, Membership, jobs_naming, runs_of
from berth_server.groups.model.succeeded import MEMBERS_SUCCEEDED, count_succeeded, has_succeeded, record_of
from berth_server.objects.conditions import TRUE, transition_time
from berth_server.objects.frozen import Frozen
from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import owner_of, revision_name
from berth_server.state.cluster import ClusterState


class Wave(Frozen):
    """What counts toward the minimum of one gang run now."""

    live: Sequence[Item]
    """The members that are placed, or may be placed."""
    excused_by_task: Counter[str]
    """For each task, how many members of the task's own minimum are excused."""
    done: int = 0
    """How many members have finished their work, including deleted members."""
    excused: int = 0
    """How many of the done members count toward the minimum."""
    absent: int = 0
    """How many further members of the minimum nobody will create. The run has started, and does without them."""

    @property
    def size(self) -> int:
        """How much of the minimum is accounted for."""
        return len(self.live) + self.excused + self.absent

    def may_grow(self, minimum: int) -> bool:
        """Return True if the waiting members could start now, but their controller may still be creating more.

        A Job says how many Pods it owes. An operator does not: its first replacement Pod may be the only one, or the
        first of three. So the queue holds such a wave back until its Pods stop arriving.
        """
        # A Pod is operated if it has a controller other than a Job.
        waiting = [item for item in self.live if not item.assigned and is_operated(item)]
        if not waiting or self.size < minimum:
            return False
        if len(self.live) < minimum:
            return True  # the wave has its minimum only with excused or absent members
        # Two RayClusters with two Pods each may share a gang of four, or each be half created. So wait if a custom
        # controller, whose size Berth cannot read, lacks the minimum and has another of its kind beside it.
        pods_by_owner = Counter(map(owner_of, self.live))
        owners_by_kind = Counter(owner.kind for owner in pods_by_owner if owner.is_custom)
        return any(
            owners_by_kind[owner.kind] > 1 and pods_by_owner[owner] < minimum for owner in map(owner_of, waiting)
        )


class _Turn(NamedTuple):
    """The sort key of the waves of one PodGroup. The first wave is tried first, and the group's status describes it.

    False sorts first. So a wave with unassigned members goes first, then one with reservations, and so on.
    """

    is_placed: bool
    """Whether all members are assigned."""
    is_unreserved: bool
    is_incomplete: bool
    is_not_nominated: bool
    missing: int
    """How many more members the wave must place to have its minimum, but at least 1."""
    has_minimum: bool
    """Whether the assigned members alone reach the minimum."""


def waves_of(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> list[Wave]:
    """Return the wave of each run in a PodGroup, in the order in which they are tried. There is at least one.

    `live` must not contain a member that is terminating or cancelled, or whose candidate is gone.
    """
    has_controllers = any(item.owners for item in (*live, *ended))
    # A Job whose template names the group counts even while it has no Pods.
    if has_controllers or any(jobs_naming(state, group.namespace, group.name)):
        waves = _of_controllers(state, group, live, ended)
    else:
        waves = [_without_controller(group, live, ended)]
    if len(waves) > 1:
        waves.sort(key=lambda wave: _turn(state, wave, group.minimum))
    return waves


def most_done(state: ClusterState, group: Group) -> int:
    """Return an upper bound on the deleted members that count as done, without a pass over the PodGroup's members."""
    if group.source:
        return sum(job.done for job in _jobs_of(state, group))
    # A Job with `spec.scheduling` does not name its PodGroup. But it owns all members, so any one member leads to it.
    owner_of_any = [owner_of(state.items[uid]) for uid in islice(state.groups.linked(group), 1)]
    owning_jobs = filter(None, (progress_of(owner.stored(state.related, group.namespace)) for owner in owner_of_any))
    jobs = {*owning_jobs, *jobs_naming(state, group.namespace, group.name)}
    return record_of(group).count + sum(job.done for job in jobs)


def task_of(item: Item) -> str:
    """Return the task of a member, such as "worker", or "" if it has none."""
    return item.declaration.task if item.declaration else ""


def short_tasks(group: Group, members: Iterable[Item]) -> Counter[str]:
    """Return, for each task, how many members it lacks for its minimum if it has only these `members`."""
    if not group.tasks:
        return Counter()
    return Counter(dict(group.tasks)) - Counter(map(task_of, members))


def _jobs_of(state: ClusterState, group: Group) -> list[JobProgress]:
    """Return the Jobs of a declared gang's run, as far as Berth has seen them."""
    jobs = (state.related.get((BasePod.kind, JOB, group.namespace, name)) for name in group.jobs)
    return list(filter(None, map(progress_of, jobs)))


def _turn(state: ClusterState, wave: Wave, minimum: int) -> _Turn:
    unassigned = [item.uid for item in wave.live if not item.assigned]
    spare = max(len(wave.live) - minimum, 0)  # the members beyond the minimum
    return _Turn(
        is_placed=not unassigned,
        is_unreserved=not any(uid in state.reserved for uid in unassigned),
        is_incomplete=wave.size < minimum,
        is_not_nominated=not any(map(state.holds.is_nominee, unassigned)),
        missing=max(len(unassigned) - spare, 1),
        has_minimum=len(unassigned) <= spare,
    )


def _without_controller(group: Group, live: Sequence[Item], ended: Sequence[Item]) -> Wave:
    """Return the wave of a PodGroup whose members have no owners, such as bare Pods."""
    past = _of_past_runs(group, live, ended)
    succeeded = [item for item in _succeeded(group, ended) if item.uid not in past]
    # If an earlier run has finished, the PodGroup's record is about that run.
    return _wave(group, jobs=[], live=live, succeeded=succeeded, has_record=not past)


def _of_past_runs(group: Group, live: Sequence[Item], ended: Sequence[Item]) -> set[str]:
    """Return the UIDs of the ended Pods that belong to a finished run. No member may belong to a Job."""
    if not live or not ended:
        return set()
    if live[0].kind != BasePod.kind:
        return set()  # only Pods are divided into runs
    past = of_finished_runs([*live, *ended], group.minimum)
    if group.source or not past:
        return past
    # A PodGroup of the Workload API is one run for as long as it and its workload exist, so that a short last wave can
    # start. So drop only the Pods of other workloads, and the Pods that ended before the PodGroup was created.
    workloads = {owner_of(item).workload for item in live}
    of_other_workloads = {item.uid for item in ended if item.owners and owner_of(item).workload not in workloads}
    before_the_group = {item.uid for item in ended if (item.ended or item.arrival) < group.arrival}
    return past & (of_other_workloads | before_the_group)


def _of_controllers(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> list[Wave]:
    """Return the unsorted waves of a PodGroup whose members have owners, or that a Job names."""
    # To tell runs apart, the oldest member for each controller and state is enough. The oldest comes last, and so
    # stays in the dict.
    newest_first = sorted((*ended, *live), key=attrgetter("arrival"), reverse=True)
    oldest = {(item.owners, item.owner_uid, item.stage, item.assigned): item for item in newest_first}
    members = [Membership.of(item) for item in oldest.values()]
    # `past_runs` names the controllers of other runs, and `revision_name` a Pod's direct controller. `past_runs` is set
    # only for manifests and in older dumps.
    ended = [item for item in ended if revision_name(item) not in group.past_runs]

    # The Pods of a deleted controller stop counting once another controller has a live Pod.
    gone = gone_owners(state, group.namespace, members)
    is_new_run = bool(gone) and any(member.is_live and member.owner not in gone for member in members)
    if is_new_run:
        members = [member for member in members if member.owner not in gone]
        live = _owned(live, members)
        ended = _owned(ended, members)

    has_jobs = any(member.owner.is_job for member in members)
    has_jobs |= bool(group.jobs) if group.source else any(jobs_naming(state, group.namespace, group.name))
    if not has_jobs:
        past = _of_past_runs(group, live, ended)
        ended = [item for item in ended if item.uid not in past]
        had_earlier_run = is_new_run or bool(past)
        return [_of_run(state, group, jobs=[], live=live, ended=ended, has_record=not had_earlier_run)]
    if group.source:
        # A declared group is one run already.
        return [_of_run(state, group, _jobs_of(state, group), live, ended, has_record=True)]
    waves = []
    for run in _current_runs(state, group, members):
        own_live = _owned(live, run.members)
        own_ended = _owned(ended, run.members)
        waves.append(_of_run(state, group, run.jobs, own_live, own_ended, has_record=_has_record(state, group, run)))
    return waves


def _of_run(
    state: ClusterState,
    group: Group,
    jobs: Sequence[JobProgress],
    live: Sequence[Item],
    ended: Sequence[Item],
    *,
    has_record: bool,
) -> Wave:
    """Return the wave of one run whose Pods have controllers. `has_record` is as in `_wave`."""
    wave = _wave(group, jobs, live, _succeeded(group, ended), has_record=has_record)
    absent = count_absent(state, group, jobs, live, ended)
    if not absent:
        return wave
    # The run has lost members for good, so no task waits for its missing members either.
    by_task = wave.excused_by_task | short_tasks(group, live)  # the larger count of each task
    absent_beyond_excused = max(absent - wave.excused, 0)  # a member that is done must not count as absent too
    return replace(wave, excused_by_task=by_task, absent=absent_beyond_excused)


def _current_runs(state: ClusterState, group: Group, members: Sequence[Membership]) -> list[GangRun]:
    """Return the runs in a PodGroup of the Workload API that each need its minimum. Such a PodGroup can outlive runs.

    Runs stay separate only if they repeat a workload, as two Jobs of a CronJob do, or if a run's Jobs are unseen.
    """
    runs = runs_of(state, group.namespace, group.name, members, group.minimum, live_pods={}, placed={})
    # The runs with a live member, or else the latest run.
    going = [run for run in runs if any(member.is_live for member in run.members)] or runs[-1:]
    merged = GangRun()
    for run in going:
        merged.absorb(run)
    repeats_workload = sum(len(run.workloads) for run in going) > len(merged.workloads)
    if group.gang and (repeats_workload or any(run.is_unseen for run in going)):
        return going
    return [merged]  # different workloads that name one PodGroup are one gang, as in Kubernetes


def _succeeded(group: Group, ended: Sequence[Item]) -> list[Item]:
    """Return the members that have finished their work, without those of other runs."""
    return [item for item in ended if has_succeeded(item) and revision_name(item) not in group.past_runs]


def _owned(items: Sequence[Item], members: Sequence[Membership]) -> list[Item]:
    """Return the items that have the controller of one of the members."""
    owners = {(member.owner.titles, member.owner.uid) for member in members}
    return [item for item in items if (item.owners, item.owner_uid) in owners]


def _has_record(state: ClusterState, group: Group, run: GangRun) -> bool:
    """Return True if the PodGroup's record of succeeded members is about this run, and not about an earlier run."""
    if not record_of(group).count:
        return False
    if run.jobs:
        # The record began with the first success. A run that was created after that cannot have written it.
        first_success = transition_time(group.conditions, MEMBERS_SUCCEEDED, TRUE)
        return not first_success or run.created < first_success
    # A waiting Pod whose Job the watch has not shown yet may begin a new run, so the record does not count. But if
    # Berth cannot list Jobs, that Job will never be seen.
    # A Job in a manifest has no UID, and no watch will show it.
    is_job_awaited = any(member.waits and member.owner.is_job and member.owner.uid for member in run.members)
    cannot_list_jobs = (BasePod.kind, FORBIDDEN, "", JOB) in state.related
    return not is_job_awaited or cannot_list_jobs


def _wave(
    group: Group,
    jobs: Sequence[JobProgress],
    live: Sequence[Item],
    succeeded: Sequence[Item],
    *,
    has_record: bool = True,
) -> Wave:
    """Count the done and the excused members of one run. `has_record` says whether the PodGroup's record counts."""
    done = len(succeeded)
    if has_record and record_of(group).count:
        done = count_succeeded(group, {item.name for item in succeeded}, {item.name for item in live})
    by_task = _excused_by_task(group, jobs, succeeded)
    if not jobs:
        return Wave(live, by_task, done, excused=done)  # no Job owes a Pod, so all done members count
    if not done and not any(job.done for job in jobs):
        return Wave(live, by_task, done=0, excused=0)
    # A Job's status counts its own Pods, including deleted ones. Only the Pods of other controllers are counted here.
    job_titles = {job.owner.title for job in jobs}
    succeeded_of_others = sum(revision_name(item) not in job_titles for item in succeeded)
    live_of_others = sum(revision_name(item) not in job_titles for item in live)
    done = max(done, sum(job.done for job in jobs) + succeeded_of_others)
    owed = sum(job.owed for job in jobs) + live_of_others
    # Done members fill only the part of the minimum that the owed Pods leave open.
    return Wave(live, by_task, done, excused=min(done, max(group.minimum - owed, 0)))


def _excused_by_task(group: Group, jobs: Sequence[JobProgress], succeeded: Sequence[Item]) -> Counter[str]:
    """Apply the rule of `_wave` to each task: its done members count, but not in place of Pods that its Jobs owe."""
    excused = Counter[str]()
    for task, minimum in group.tasks:
        jobs_of_task = [job for job in jobs if job.task == task]
        done = max(sum(job.done for job in jobs_of_task), sum(task_of(item) == task for item in succeeded))
        excused[task] = min(done, max(minimum - sum(job.owed for job in jobs_of_task), 0))
    return excused
