"""Says what the next wave of a PodGroup needs. A wave is the members that must start together.

Work that is done stands in for members, or no retry and no last wave could start. But it never stands in for a Pod that
a Job still owes: a controller creates Pods in batches, and the first batch must wait for the others. Members that
nobody will create lower the minimum: see `absent.py`.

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
    """The members of a PodGroup that count now."""

    live: Sequence[Item]
    """Those that are placed or may be placed."""
    excused_by_task: Counter[str]
    """Like `excused`, for the minimum of each task."""
    done: int = 0
    """How many have finished their work, including deleted ones."""
    excused: int = 0
    """How many of these stand in for members of the minimum."""
    absent: int = 0
    """How many further members of the minimum nobody will create. The run has started, and does without them."""

    @property
    def size(self) -> int:
        """How much of the minimum is accounted for."""
        return len(self.live) + self.excused + self.absent

    def may_grow(self, minimum: int) -> bool:
        """Whether the waiting members could start now, but may be only the first of those that a controller creates.

        A Job says how many Pods it owes. An operator does not, so the queue waits until its Pods stop arriving.
        """
        waiting = [item for item in self.live if not item.assigned and is_operated(item)]
        if not waiting or self.size < minimum:
            return False
        if len(self.live) < minimum:
            return True
        # Two RayClusters with two Pods each may share a gang of four, or each be half created.
        pods = Counter(map(owner_of, self.live))
        kinds = Counter(owner.kind for owner in pods if owner.is_custom)
        return any(kinds[owner.kind] > 1 and pods[owner] < minimum for owner in map(owner_of, waiting))


class _Turn(NamedTuple):
    """Sorts the waves of one PodGroup. The first is tried first, and the group's status is about it."""

    is_placed: bool
    is_unreserved: bool
    is_incomplete: bool
    is_not_nominated: bool
    missing: int
    has_minimum: bool


def waves_of(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> list[Wave]:
    """Return the wave of each run in a PodGroup, in turn. There is at least one. `live` has no member that leaves."""
    if any(item.owners for item in (*live, *ended)) or any(jobs_naming(state, group.namespace, group.name)):
        waves = _of_controllers(state, group, live, ended)
    else:
        waves = [_without_controller(group, live, ended)]
    if len(waves) > 1:
        waves.sort(key=lambda wave: _turn(state, wave, group.minimum))
    return waves


def most_done(state: ClusterState, group: Group) -> int:
    """Return an upper bound of the deleted members that count for a PodGroup, without a pass over its members."""
    if group.source:
        return sum(job.done for job in _jobs_of(state, group))
    # A Job with `spec.scheduling` does not name its PodGroup, but it owns all the members.
    some = [owner_of(state.items[uid]) for uid in islice(state.groups.linked(group), 1)]
    own = filter(None, (progress_of(owner.stored(state.related, group.namespace)) for owner in some))
    return record_of(group).count + sum(job.done for job in {*own, *jobs_naming(state, group.namespace, group.name)})


def task_of(item: Item) -> str:
    """Return the task of a member. See `Group.tasks`."""
    return item.declaration.task if item.declaration else ""


def short_tasks(group: Group, members: Iterable[Item]) -> Counter[str]:
    """Return how many members each task needs besides these."""
    if not group.tasks:
        return Counter()
    return Counter(dict(group.tasks)) - Counter(map(task_of, members))


def _jobs_of(state: ClusterState, group: Group) -> list[JobProgress]:
    jobs = (state.related.get((BasePod.kind, JOB, group.namespace, name)) for name in group.jobs)
    return list(filter(None, map(progress_of, jobs)))


def _turn(state: ClusterState, wave: Wave, minimum: int) -> _Turn:
    unassigned = [item.uid for item in wave.live if not item.assigned]
    spare = max(len(wave.live) - minimum, 0)
    return _Turn(
        is_placed=not unassigned,
        is_unreserved=not any(uid in state.reserved for uid in unassigned),
        is_incomplete=wave.size < minimum,
        is_not_nominated=not any(map(state.holds.is_nominee, unassigned)),
        missing=max(len(unassigned) - spare, 1),
        has_minimum=len(unassigned) <= spare,
    )


def _without_controller(group: Group, live: Sequence[Item], ended: Sequence[Item]) -> Wave:
    past = _of_past_runs(group, live, ended)
    succeeded = [item for item in _succeeded(group, ended) if item.uid not in past]
    return _wave(group, [], live, succeeded, has_record=not past)


def _of_past_runs(group: Group, live: Sequence[Item], ended: Sequence[Item]) -> set[str]:
    """Return the UIDs of the members that count for no new run. No member may belong to a Job."""
    if not (live and ended and live[0].kind == BasePod.kind):
        return set()
    past = of_finished_runs([*live, *ended], group.minimum)
    if group.source or not past:
        return past
    # A PodGroup of the Workload API is one run for as long as it and its workload exist, so that a short last wave
    # can start.
    workloads = {owner_of(item).workload for item in live}
    of_other_workloads = {item.uid for item in ended if item.owners and owner_of(item).workload not in workloads}
    before_the_group = {item.uid for item in ended if (item.ended or item.arrival) < group.arrival}
    return past & (of_other_workloads | before_the_group)


def _of_controllers(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> list[Wave]:
    newest_first = sorted((*ended, *live), key=attrgetter("arrival"), reverse=True)
    oldest = {(item.owners, item.owner_uid, item.stage, item.assigned): item for item in newest_first}
    members = [Membership.of(item) for item in oldest.values()]
    ended = [item for item in ended if revision_name(item) not in group.past_runs]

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
        return [_of_run(state, group, [], live, ended, has_record=not (is_new_run or past))]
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
    """Return the wave of one run whose Pods have controllers."""
    wave = _wave(group, jobs, live, _succeeded(group, ended), has_record=has_record)
    absent = count_absent(state, group, jobs, live, ended)
    if not absent:
        return wave
    # No task waits for members either, if the run has lost them for good.
    by_task = wave.excused_by_task | short_tasks(group, live)
    return replace(wave, excused_by_task=by_task, absent=max(absent - wave.excused, 0))


def _current_runs(state: ClusterState, group: Group, members: Sequence[Membership]) -> list[GangRun]:
    """Return the runs that each need the minimum of a PodGroup of the Workload API, which can outlive many."""
    runs = runs_of(state, group.namespace, group.name, members, group.minimum, live_pods={}, placed={})
    going = [run for run in runs if any(member.is_live for member in run.members)] or runs[-1:]
    whole = GangRun()
    for run in going:
        whole.absorb(run)
    repeats_workload = sum(len(run.workloads) for run in going) > len(whole.workloads)
    if group.gang and (repeats_workload or any(run.is_unseen for run in going)):
        return going
    return [whole]  # different workloads that name one PodGroup are one gang, as in Kubernetes


def _succeeded(group: Group, ended: Sequence[Item]) -> list[Item]:
    return [item for item in ended if has_succeeded(item) and revision_name(item) not in group.past_runs]


def _owned(items: Sequence[Item], members: Sequence[Membership]) -> list[Item]:
    """Return the items that have the controller of one of the members."""
    owners = {(member.owner.titles, member.owner.uid) for member in members}
    return [item for item in items if (item.owners, item.owner_uid) in owners]


def _has_record(state: ClusterState, group: Group, run: GangRun) -> bool:
    """Whether the PodGroup's record of succeeded members is that of this run."""
    if not record_of(group).count:
        return False
    if run.jobs:
        first_success = transition_time(group.conditions, MEMBERS_SUCCEEDED, TRUE)
        return not first_success or run.created < first_success
    is_job_awaited = any(member.waits and member.owner.is_job and member.owner.uid for member in run.members)
    return not is_job_awaited or (BasePod.kind, FORBIDDEN, "", JOB) in state.related


def _wave(
    group: Group,
    jobs: Sequence[JobProgress],
    live: Sequence[Item],
    succeeded: Sequence[Item],
    *,
    has_record: bool = True,
) -> Wave:
    done = len(succeeded)
    if has_record and record_of(group).count:
        done = count_succeeded(group, {item.name for item in succeeded}, {item.name for item in live})
    by_task = _excused_by_task(group, jobs, succeeded)
    if not jobs or not (done or any(job.done for job in jobs)):
        return Wave(live, by_task, done, excused=done)
    # A Job speaks for its own Pods, so collecting them changes nothing.
    titles = {job.owner.title for job in jobs}
    done = max(done, sum(job.done for job in jobs) + sum(revision_name(item) not in titles for item in succeeded))
    owed = sum(job.owed for job in jobs) + sum(revision_name(item) not in titles for item in live)
    return Wave(live, by_task, done, excused=min(done, max(group.minimum - owed, 0)))


def _excused_by_task(group: Group, jobs: Sequence[JobProgress], succeeded: Sequence[Item]) -> Counter[str]:
    excused = Counter[str]()
    for task, minimum in group.tasks:
        own = [job for job in jobs if job.task == task]
        done = max(sum(job.done for job in own), sum(task_of(item) == task for item in succeeded))
        excused[task] = min(done, max(minimum - sum(job.owed for job in own), 0))
    return excused
