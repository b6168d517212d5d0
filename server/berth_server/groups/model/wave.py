"""Says what the next wave of a PodGroup needs. A wave is the members that must start together.

Work that is done stands in for members, or no retry and no last wave could start. But it never stands in for a Pod that
a Job still owes: a controller creates Pods in batches, and the first batch must wait for the others.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from math import inf

from berth_server.groups.model.runs import GangRun, Membership, jobs_naming, runs_of
from berth_server.groups.model.succeeded import MEMBERS_SUCCEEDED, count_succeeded, has_succeeded, record_of
from berth_server.objects.conditions import TRUE, transition_time
from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import owner_of, revision_name
from berth_server.state.cluster import ClusterState


@dataclass(frozen=True, slots=True)
class Wave:
    """The members of a PodGroup that count now."""

    live: Sequence[Item]
    """Those that are placed or may be placed."""
    excused_by_task: Counter[str]
    """Like `excused`, for the minimum of each task."""
    done: int = 0
    """How many have finished their work, including deleted ones."""
    excused: int = 0
    """How many of these stand in for members of the minimum."""
    left_out: Sequence[Item] = ()
    """The live members of other runs that share a PodGroup of the Workload API."""

    @property
    def size(self) -> int:
        """How many can contribute to the minimum."""
        return len(self.live) + self.excused


def wave_of(state: ClusterState, group: Group, live: Sequence[Item], ended: Sequence[Item]) -> Wave:
    """Return the Wave of a PodGroup with these members. `live` has none that is leaving."""
    succeeded = [item for item in ended if has_succeeded(item) and revision_name(item) not in group.past_runs]
    if group.source:
        return _wave(group, _jobs_of(state, group), live, succeeded)  # a declared group is one run already
    examples = {(item.owners, item.owner_uid, item.stage, item.assigned): item for item in (*ended, *live)}
    members = [Membership.of(item) for item in examples.values()]
    if not any(member.owner.is_job for member in members) and not any(jobs_naming(state, group.namespace, group.name)):
        return _wave(group, [], live, succeeded)
    runs = runs_of(state, group.namespace, group.name, members, group.minimum)
    going = [run for run in runs if any(member.is_live for member in run.members)] or runs[-1:]
    workloads = Counter(workload for run in going for workload in run.starts)
    if group.gang and (max(workloads.values(), default=0) > 1 or any(run.is_unseen for run in going)):
        # Runs of one workload overlap. They take turns, because one PodGroup is one entry of the queue.
        waves = [_of_run(state, group, run, live, succeeded) for run in going]
        return min(waves, key=lambda wave: _turn(wave, group.minimum))
    # Different workloads that name one PodGroup are one gang, as in Kubernetes.
    whole = GangRun()
    for run in going:
        whole.absorb(run)
    return _of_run(state, group, whole, live, succeeded)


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
    return Counter(dict(group.tasks)) - Counter(map(task_of, members if group.tasks else ()))


def _jobs_of(state: ClusterState, group: Group) -> list[JobProgress]:
    jobs = (state.related.get((BasePod.kind, JOB, group.namespace, name)) for name in group.jobs)
    return list(filter(None, map(progress_of, jobs)))


def _turn(wave: Wave, minimum: int) -> tuple[int, ...]:
    """Sort the complete wave that needs the least room first. If it does not fit, no other of its template does."""
    assigned = sum(item.assigned for item in wave.live)
    needed = min(minimum, len(wave.live)) - assigned
    return assigned == len(wave.live), wave.size < minimum, max(needed, 1), needed <= 0


def _of_run(state: ClusterState, group: Group, run: GangRun, live: Sequence[Item], succeeded: Sequence[Item]) -> Wave:
    """Return the wave of one run in a PodGroup of the Workload API, which can outlive many."""
    owners = {(owner.titles, owner.uid) for owner in run.owners}

    def is_own(item: Item) -> bool:
        return (item.owners, item.owner_uid) in owners

    own = list(filter(is_own, live)), list(filter(is_own, succeeded))
    wave = _wave(group, run.jobs, *own, has_record=_has_record(state, group, run))
    return replace(wave, left_out=[item for item in live if not is_own(item)])


def _has_record(state: ClusterState, group: Group, run: GangRun) -> bool:
    """Whether the PodGroup's record of succeeded members is that of this run."""
    if not record_of(group).count:
        return False
    if run.jobs:
        return run.created < (transition_time(group.conditions, MEMBERS_SUCCEEDED, TRUE) or inf)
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
