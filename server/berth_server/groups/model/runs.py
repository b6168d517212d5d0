"""Divides the controllers that use the name of one gang into runs. Pure.

A *run* is a set of controllers whose Pods must start together, such as a launcher Job and its workers' Job. It has
nothing to do with a Run of kruntimes. All Jobs of a CronJob come from one template, and so use one gang name. Yet each
Job needs its own minimum: tonight's first Pod must not start alone because last night's Pods still exist.

A *workload* is the top owner of some Pods, such as a Deployment, a JobSet or a lone Job. A *start* is one execution of
a workload, such as one Job of a CronJob. A *custom* controller is of a kind that Berth does not watch, such as a
RayCluster, so only its Pods show how large it is.

`runs_of` first describes each start as if it were a run by itself, called a *part*. It then takes the parts in order of
age, and each either joins the latest run or begins a new one. The first row that applies decides, and `_joins` has the
same numbers. In the examples, the minimum is 4.

| | the part | example | result |
|---|---|---|---|
| 0 | runs in another topology domain than the run | a shrunk RayCluster in one rack, its twin in the next | new run |
| 1 | starts a workload of the run again | the next Job of a CronJob; a recreated StatefulSet | new run |
|   | ... but only a service is left of the run | that Job, beside a parameter server | read on |
| 2 | is a Job; part and run each have the minimum | a Job of 4 Pods beside another; any two JobSets | new run |
| 3 | is no Job; part and run each have the minimum | a StatefulSet of 4 Pods beside another | new run |
| 4 | is a later copy of the run's custom workload | the first Pod of a second RayCluster | new run |
|   | ... but a Pod has another size, role or label | an evaluator beside four trainers | read on |
| 5 | is a Job, and the run's Jobs are deleted | a Job whose predecessor has left Pods behind | new run |
| 6 | comes while the run has not ended | a launcher after its workers; two workloads of 2 Pods | joins |
| 7 | was created before the run's last Job ended | a launcher that outlasts its workers | joins |
| 8 | has a placed Pod, and is not the run's successor | a Job that outlasts the Pods of an MPIJob | joins |
| 9 | came after the end of the run | a PyTorchJob after one that has finished | new run |

One controller can also have several runs, such as the steps of a workflow: see `leftovers.py`.

A run is identified by its *founder*: the start of its first workload. The cases are in tests/unit/groups/model and
tests/unit/placement/context (test_gang_runs.py, test_operator_runs.py and test_run_identity.py), and testkit/lives
generates more.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from berth_server.objects.declarations import Declaration
from berth_server.objects.frozen import Mutable
from berth_server.objects.gang_owners import JOB, GangOwner, JobProgress, WorkloadStart, progress_of
from berth_server.objects.item import Item, Requests, Stage
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import owner_of
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value

_TIMESTAMP_STEP: Final = 1_000_000
"""One second. Creation times are whole seconds, so objects that were applied together can differ by this much."""
_COMPONENT: Final = "app.kubernetes.io/component"


class Likeness(NamedTuple):
    """What the Pods of two copies of a template have in common. Label values are left out: many name the copy."""

    requests: Requests = ()
    role: tuple[str, ...] = ()
    """Volcano's task and the label `app.kubernetes.io/component`."""
    label_keys: frozenset[str] = frozenset()

    def repeats(self, older: "Likeness") -> bool:
        """Return True if this Pod may come from the template of an older Pod, which may have gained labels since."""
        return (self.requests, self.role) == (older.requests, older.role) and self.label_keys <= older.label_keys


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
    """Set only for the Pod of a custom controller. See `_is_later_copy`."""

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


class GangRun(Mutable):
    """A run, or a part: controllers whose Pods start together, with the totals that `_joins` compares."""

    members: list[Membership] = msgspec.field(default_factory=list)
    jobs: list[JobProgress] = msgspec.field(default_factory=list)
    """The run's Jobs that Berth has seen, including Jobs without Pods."""
    starts: list[WorkloadStart] = msgspec.field(default_factory=list)
    """The start of each controller, oldest first."""
    workloads: set[str] = msgspec.field(default_factory=set)
    """The `Kind/name` of the workload of each entry in `starts`."""
    size: int = 0
    """The number of Pods that the run's Jobs run at once."""
    replicas: int = 0
    """The number of Pods that its other controllers want. For a controller that does not say, its live Pods count."""
    minimum: int = 0
    wants_all: bool = False
    """Whether the run has a Job with `min-count: all`, which is a gang of its own."""
    is_presumed_whole: bool = False
    """True if the run is assumed to need no further Job, even if `size` is below the minimum.

    A JobSet creates its Jobs one by one, so Berth may have seen only the first.
    """
    is_operated: bool = True
    """Whether all Pods of the run have controllers, and none of these controllers is a Job."""
    is_going: bool = False
    """Whether the run has a Job that has not ended, or another controller with a live Pod."""
    created: int = 0
    """When the oldest controller was created, in wall microseconds. Without a Job, its oldest Pod gives the time."""
    last_job_ended: int | None = None
    """The latest end of one of its Jobs, in wall microseconds, or None. Only a Job records its end."""
    domains: dict[str, str] = msgspec.field(default_factory=dict)
    """The topology domain of its running Pods, by topology key. Empty unless several controllers have placed Pods."""
    nodes: set[str] = msgspec.field(default_factory=set)
    """The names of the Nodes whose labels were read for `domains`."""
    copy_of: str = ""
    """The workload that this run looks like a copy of, if this run lacks its minimum for that reason (rule 4)."""

    def absorb(self, other: "GangRun") -> None:
        """Add the controllers of another run or part to this run."""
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
        self.is_operated &= other.is_operated
        self.is_going |= other.is_going
        self.domains = other.domains | self.domains  # where both have a key, this run's domain stays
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
        """Whether the run's Jobs have the minimum, or are assumed to, so that the run needs no further Job."""
        return self.is_presumed_whole or self.minimum <= max(self.size, 1)  # any run has a minimum of 1

    @property
    def has_placed_member(self) -> bool:
        """Whether one of the run's Pods has or had a Node."""
        return any(member.is_assigned for member in self.members)

    @property
    def has_outlived_jobs(self) -> bool:
        """Whether the run's Jobs have all ended, while a service such as a parameter server still runs.

        The next Jobs need the Pods of that service for their minimum.
        """
        have_ended = bool(self.jobs) and all(job.ended is not None for job in self.jobs)
        if not have_ended:
            return False
        live = [member for member in self.members if member.is_live]
        return bool(live) and not any(member.owner.is_job for member in live)

    @property
    def kinds(self) -> set[str]:
        """The kinds of the run's workloads, such as {"RayCluster"}."""
        return {workload.partition("/")[0] for workload in self.workloads}

    @property
    def tasks(self) -> set[str]:
        """The Volcano tasks (roles, such as "worker") of the run's Jobs, or of its Pods if it has no Job.

        The tasks of a JobSet are left out, because a JobSet has all its tasks itself.
        """
        if self.is_operated:
            return {member.declaration.task for member in self.members} - {""}
        return {job.task for job in self.jobs if job.task and not job.owner.job_set}

    @property
    def is_unseen(self) -> bool:
        """Whether Berth has seen other Jobs of the gang, but no Job of this run. Its Jobs are deleted, or very new."""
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
    *,
    live_pods: Mapping[GangOwner, int],
    placed: Mapping[GangOwner, Collection[str]],
    key: str = "",
) -> list[GangRun]:
    """Return the runs of a gang that have members, oldest first.

    Args:
        state: The source of Jobs, other controllers and Nodes.
        namespace: The gang's namespace.
        gang: The name that the members use.
        members: The gang's members, or a sample that leaves out similar ones.
        minimum: The minimum of the gang's PodGroup, or 0 if it has none.
        given: Jobs from manifests, which replace the stored Jobs.
        live_pods: The number of live Pods of each controller, which a sample does not show.
        placed: For each controller, the UIDs of its live Pods that have a Node.
        key: The topology key of the gang's PodGroup, or "" if it has none.
    """
    by_owner: defaultdict[GangOwner, list[Membership]] = defaultdict(list)
    for member in members:
        by_owner[member.owner].append(member)
    # Map every controller to its Job, or to None if it is no Job or Berth has not seen it. Jobs that name the gang but
    # have no Pods count too.
    stored = {owner: progress_of(owner.stored(state.related, namespace)) for owner in by_owner}
    jobs_with_pods = {job.owner for job in stored.values() if job is not None}
    without_pods = {job.owner: job for job in jobs_naming(state, namespace, gang) if job.owner not in jobs_with_pods}
    jobs = without_pods | stored
    jobs.update(given or {})

    sees_jobs = any(jobs.values())
    parts: defaultdict[WorkloadStart, GangRun] = defaultdict(GangRun)
    for owner, job in jobs.items():
        part = _of_controller(job.owner if job else owner, job, by_owner[owner], minimum, sees_jobs=sees_jobs)
        if not owner.is_job:
            part.replicas = max(owner.replicas(state.related, namespace), live_pods.get(owner, 0))
        if len(placed) > 1 and owner in placed:  # with a single placed controller, no domains need comparing
            _locate(state, part, placed[owner], key)
        # Controllers of one start, such as the Jobs of a JobSet, form one part.
        (start,) = part.starts
        parts[start].absorb(part)
    return _divide(parts.values())


def _divide(parts: Iterable[GangRun]) -> list[GangRun]:
    """Let each part join the latest run or begin a new one. Return the runs that have members."""
    runs: list[GangRun] = []
    for part in sorted(parts, key=_age):
        if runs and _joins(part, runs[-1]):
            runs[-1].absorb(part)
            continue
        if runs and _waits_as_copy(part, runs[-1]):
            part.copy_of = runs[-1].starts[0].workload
        runs.append(part)
    return [run for run in runs if run.members]


def by_founder(runs: Sequence[GangRun], before: Mapping[WorkloadStart, GangRun]) -> dict[WorkloadStart, GangRun]:
    """Return the runs by their founders, in the same order. `before` is the previous result for this gang.

    The founder gives a run's group its UID, so it must not change. A run therefore keeps its founder when that workload
    is deleted, or when an older workload turns out to belong to the run.
    """
    position = {start: index for index, run in enumerate(runs) for start in run.starts}
    kept: dict[int, WorkloadStart] = {}  # the previous founder of each run that had one, by the run's index
    for founder, run in before.items():
        # A start that still exists shows which of the new runs continues the old run.
        if survivor := next((start for start in (founder, *run.starts) if start in position), None):
            kept.setdefault(position[survivor], founder)
    return {kept.get(index, run.starts[0]): run for index, run in enumerate(runs)}


def _age(part: GangRun) -> tuple[object, ...]:
    """Return a key that sorts parts oldest first. Of those created in one second, the first to end counts as older."""
    return part.created, part.is_going, part.last_job_ended or 0, part.starts


def _of_controller(
    owner: GangOwner, job: JobProgress | None, members: list[Membership], minimum: int, *, sees_jobs: bool
) -> GangRun:
    """Return the run that one controller would be by itself.

    `job` is None if the controller is no Job, or a Job that Berth has not seen. `sees_jobs` is True if Berth has seen
    any Job of this gang.
    """
    part = GangRun(members, starts=[owner.start])
    has_controller = bool(owner.titles)
    part.is_operated = job is None and has_controller and not owner.is_job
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
        # The Job has `min-count: all`, and the PodGroup asks for no more. So it is a gang of its own, even in a JobSet.
        part.starts = [WorkloadStart(owner.title, owner.uid)]
        part.wants_all = part.is_presumed_whole = True
    elif owner.job_set or (owner.is_job and job is None and sees_jobs):
        # The size is unknown: a JobSet's other Jobs may not exist yet, or the watch has not shown this Job yet. Assume
        # that the part has its own minimum. If that is wrong, its Pods only wait, whereas joining another run could
        # start half a gang.
        part.is_presumed_whole = True
    return part


def _locate(state: ClusterState, part: GangRun, placed: Collection[str], key_of_group: str) -> None:
    """Set `part.domains` for one controller. Its Pods share a domain, so the first Pod whose Node is known shows it."""
    key = key_of_group or max((member.declaration.key for member in part.members if member.is_live), default="")
    if not key:
        return
    for pod in filter(None, map(state.items.get, sorted(placed))):
        part.nodes.add(pod.assigned_name)
        node = state.candidate_named(pod.pool, pod.assigned_name)
        if node is not None and (domain := topology_value(node, key, state.related)):
            part.domains[key] = domain
            return


def _joins(part: GangRun, run: GangRun) -> bool:
    """Return True if a part belongs to the latest run. The numbers are those of the table at the top of this file."""
    if any(run.domains.get(key, domain) != domain for key, domain in part.domains.items()):
        return False  # rule 0
    is_repeat = not run.workloads.isdisjoint(part.workloads)
    if is_repeat and not (part.jobs and run.has_outlived_jobs):
        return False  # rule 1
    if _are_independent(part, run):
        return False  # rules 2 to 4
    if part.jobs and run.is_unseen:
        return False  # rule 5
    if run.is_going:
        return True  # rule 6
    if run.last_job_ended is not None:
        # Times are whole seconds, and a short Job can begin and end within one.
        return part.created < run.last_job_ended or part.created == run.created  # rule 7, or else 9
    # Only a Job records its end, so the end of this run is unknown. But a placed Pod shows that the part was there when
    # the run started. The exception is a successor: an operator's workload, such as a PyTorchJob, has all its roles
    # itself, so a second workload of that kind follows the first and does not complete it.
    is_successor = part.kinds == run.kinds and not any(owner.is_job for owner in part.owners)
    return part.has_placed_member and not is_successor  # rule 8, or else 9


def _are_independent(part: GangRun, run: GangRun) -> bool:
    """Return True if the part and the run can each start without the Pods of the other (rules 2 to 4)."""
    if part.is_operated and run.is_operated:
        are_whole = _have_own_replicas(part, run) or _is_later_copy(part, run)
    else:
        are_whole = part.is_whole and run.is_whole
    if not are_whole:
        return False
    if part.wants_all or run.wants_all:
        return True  # with `min-count: all`, no other Pod may count in place of a Pod of that Job
    if min(part.minimum, run.minimum) <= 1:
        return False  # a minimum of 1 is no gang, so any workload may join
    # A part with a task that the run lacks is needed for Volcano's minTaskMember, even if both have minMember Pods.
    return part.tasks <= run.tasks


def _have_own_replicas(*runs: GangRun) -> bool:
    """Return True if each of these runs reaches its minimum with the Pods of its controllers that are not Jobs."""
    return all(run.replicas >= run.minimum for run in runs)


def _is_later_copy(part: GangRun, run: GangRun) -> bool:
    """Return True if a custom workload repeats the only workload of a run, as the new RayCluster of a RayService does.

    The copy's Pods arrive one by one, and no object says how many will. So a copy is assumed to get its own minimum,
    like a JobSet. That would block a small workload that only adds a few Pods to the run, so a part is a copy only if
    each of its Pods looks like a Pod of the run. A small workload from the very same template cannot be told from half
    a copy. It waits, and `Group.hint` names the edit that starts it.
    """
    is_same_kind = len(run.workloads) == 1 and part.kinds == run.kinds
    is_later = part.created - run.created > _TIMESTAMP_STEP
    if not (is_same_kind and is_later and all(owner.is_custom for owner in part.owners)):
        return False
    if _have_own_replicas(part):
        return run.has_placed_member  # the run has started, even if it has been scaled below its minimum since
    originals = {member.likeness for member in run.members}
    copies = {member.likeness for member in part.members}
    return _have_own_replicas(run) and all(any(map(copy.repeats, originals)) for copy in copies)


def _waits_as_copy(part: GangRun, run: GangRun) -> bool:
    """Return True if a part lacks its minimum, and might have started with the run's Pods if it were not a copy."""
    is_first_wave = not (part.has_placed_member or _have_own_replicas(part))
    return is_first_wave and run.is_going and run.workloads != part.workloads and _is_later_copy(part, run)
