"""Divides the controllers that use the name of one gang into executions. Pure.

An execution is a set of controllers whose Pods must start together. A *start* is one execution of a workload, such as
one Job of a CronJob, or a JobSet with all its Jobs. An execution's *founder* is its first start, and identifies it.

All Jobs of a CronJob come from one template, and so use one gang name. Yet each Job needs its own minimum: tonight's
first Pod must not start alone because last night's Pods still exist. So Berth divides the controllers into executions.

`executions_of` first describes each start as if it were an execution by itself. It then takes these *parts* by age, and
each either joins the latest execution or begins a new one, by the rules in `joins_execution`. Above all, a part stays
apart from the latest execution if each has its minimum by itself, or if their Pods run in different topology domains.

One controller can also have several executions, such as the steps of a workflow: see `leftovers`. The cases are in
tests/unit/groups/model and tests/unit/placement/context, and testkit/soaks/lives generates more.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from berth_server.groups.model.gang_execution import GangExecution, Membership
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import JOB, GangOwner, JobProgress, WorkloadStart, progress_of
from berth_server.objects.resources import BasePod
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value

_TIMESTAMP_STEP: Final = 1_000_000
"""One second. Creation times are whole seconds, so objects that were applied together can differ by this much."""


def executions_of(
    state: ClusterState,
    namespace: str,
    gang: str,
    members: Iterable[Membership],
    minimum: int,
    drafted_jobs: Mapping[GangOwner, JobProgress] | None = None,
    *,
    live_pods: Mapping[GangOwner, int],
    placed: Mapping[GangOwner, Collection[str]],
    key: str = "",
) -> list[GangExecution]:
    """Return the executions of a gang that have members, oldest first.

    Args:
        state: The source of Jobs, other controllers and Nodes.
        namespace: The gang's namespace.
        gang: The name that the members use.
        members: The gang's members, or a sample that leaves out similar ones.
        minimum: The minimum of the gang's PodGroup, or 0 if it has none.
        drafted_jobs: Jobs from manifests, which replace the stored Jobs.
        live_pods: The number of live Pods of each controller, which a sample does not show.
        placed: For each controller, the UIDs of its live Pods that have a Node.
        key: The topology key of the gang's PodGroup, or "" if it has none.
    """
    members_by_owner: defaultdict[GangOwner, list[Membership]] = defaultdict(list)
    for member in members:
        members_by_owner[member.owner].append(member)
    job_by_owner = _find_jobs(state, namespace, gang, members_by_owner)
    job_by_owner.update(drafted_jobs or {})
    has_seen_any_job = any(job_by_owner.values())

    # Controllers of one start, such as the Jobs of a JobSet, form one part.
    part_by_start: defaultdict[WorkloadStart, GangExecution] = defaultdict(GangExecution)
    for owner, job in job_by_owner.items():
        if job is None:
            part = _describe_from_pods(owner, members_by_owner[owner], minimum)
        else:
            part = _describe_job(job, members_by_owner[owner], minimum)
        controller = owner if job is None else job.owner
        part.is_presumed_whole = _is_presumed_whole(part, controller, has_seen_any_job=has_seen_any_job)
        # Pods that come one after the other can never start together, so they do not make an execution of their own.
        if not owner.is_job and not owner.creates_in_order(state.related, namespace):
            part.replicas = max(owner.replicas(state.related, namespace), live_pods.get(owner, 0))
        if len(placed) > 1 and owner in placed:  # with a single placed controller, no domains need comparing
            part.domains, part.nodes = _find_domain(state, part.members, placed[owner], key)
        (start,) = part.starts
        part_by_start[start].absorb(part)

    return _join_into_executions(part_by_start.values())


def _find_jobs(
    state: ClusterState, namespace: str, gang: str, owners: Iterable[GangOwner]
) -> dict[GangOwner, JobProgress | None]:
    """Map each owner to its Job, or to None if it is no Job or Berth has not seen it.

    The result also has the Jobs that name the gang but have no Pods.
    """
    job_by_owner = {owner: progress_of(owner.stored(state.related, namespace)) for owner in owners}
    with_pods = {job.owner for job in job_by_owner.values() if job is not None}
    without_pods = {job.owner: job for job in jobs_naming(state, namespace, gang) if job.owner not in with_pods}
    return without_pods | job_by_owner


def jobs_naming(state: ClusterState, namespace: str, gang: str) -> Iterator[JobProgress]:
    """Yield the Jobs whose template names a group."""
    values = state.references.to(BasePod.kind, JOB, f"{namespace}/{gang}")
    return (value for value in values if isinstance(value, JobProgress))


def _describe_job(job: JobProgress, members: list[Membership], group_minimum: int) -> GangExecution:
    """Return the execution that a Job would be by itself."""
    part = GangExecution(
        members,
        jobs=[job],
        starts=[job.owner.start],
        size=job.size,
        has_only_non_job_controllers=False,
        is_active=job.ended is None,
        created=job.created,
        last_job_ended=job.ended,
    )
    declarations = [job.declaration] if job.declaration else [member.declaration for member in members]
    _apply_declarations(part, job.owner, declarations, group_minimum)
    return part


def _describe_from_pods(owner: GangOwner, members: list[Membership], group_minimum: int) -> GangExecution:
    """Return the execution that a controller would be by itself, unless it is a Job that Berth has seen."""
    has_controller = bool(owner.titles)
    part = GangExecution(
        members,
        starts=[owner.start],
        has_only_non_job_controllers=has_controller and not owner.is_job,
        is_active=any(member.is_live for member in members),
        created=min(member.arrival for member in members),
    )
    _apply_declarations(part, owner, [member.declaration for member in members], group_minimum)
    return part


def _apply_declarations(
    part: GangExecution, owner: GangOwner, declarations: list[Declaration], group_minimum: int
) -> None:
    """Set the part's minimum. A Job with `min-count: all` becomes a gang of its own, even in a JobSet."""
    declared_minimums = [declaration.minimum for declaration in declarations]
    part.minimum = max([group_minimum, *declared_minimums])

    wants_all = owner.is_job and any(declaration.wants_all for declaration in declarations)
    pods_of_job = part.size  # how many Pods the Job runs at once, or 0 if Berth has not seen the Job
    if wants_all and group_minimum <= pods_of_job:
        part.starts = [WorkloadStart(owner.title, owner.uid)]
        part.wants_all = True


def _is_presumed_whole(part: GangExecution, owner: GangOwner, *, has_seen_any_job: bool) -> bool:
    """Whether a controller's part counts as having its minimum, however few Pods it is known to have.

    If that is wrong, its Pods only wait, whereas joining another execution could start half a gang.
    """
    if part.wants_all:
        return True  # its minimum is its own size
    if owner.job_set:
        return True  # the JobSet's other Jobs may not exist yet
    # The watch may show a Job after its Pods. But if Berth sees no Job of the gang, as when it may not list Jobs, then
    # presuming each of them whole would keep a launcher apart from its workers.
    is_unseen_job = owner.is_job and not part.jobs
    return is_unseen_job and has_seen_any_job


def _find_domain(
    state: ClusterState, members: Sequence[Membership], placed_uids: Collection[str], key_of_group: str
) -> tuple[dict[str, str], set[str]]:
    """Return one controller's topology domain as {key: domain}, or {}, and the names of the Nodes read to find it.

    The controller's Pods share a domain, so the first Pod whose Node is known shows it.
    """
    node_names: set[str] = set()
    keys_of_pods = (member.declaration.key for member in members if member.is_live)
    key = key_of_group or max(keys_of_pods, default="")
    if not key:
        return {}, node_names
    for uid in sorted(placed_uids):
        pod = state.items.get(uid)
        if pod is None:
            continue
        node_names.add(pod.assigned_name)
        node = state.candidate_named(pod.pool, pod.assigned_name)
        domain = None if node is None else topology_value(node, key, state.related)
        if domain:
            return {key: domain}, node_names
    return {}, node_names


def _join_into_executions(parts: Iterable[GangExecution]) -> list[GangExecution]:
    """Let each part join the latest execution or begin a new one. Return the executions that have members."""
    executions: list[GangExecution] = []
    for part in sorted(parts, key=_oldest_first):
        if executions and joins_execution(part, executions[-1]):
            executions[-1].absorb(part)
            continue
        if executions and waits_as_copy(part, executions[-1]):
            # Like a second RayCluster, the part repeats the latest execution's workload. Its message will name the
            # original.
            part.copy_of = executions[-1].starts[0].workload
        executions.append(part)
    return [execution for execution in executions if execution.members]


def _oldest_first(part: GangExecution) -> tuple[object, ...]:
    """Return a sort key. Of the parts that were created in one second, the first to end counts as older."""
    return part.created, part.is_active, part.last_job_ended or 0, part.starts


def joins_execution(part: GangExecution, execution: GangExecution) -> bool:
    """Return True if a part belongs to the latest execution.

    Berth does not watch workloads of custom kinds, such as a RayCluster, so only the Pods of such a workload show how
    large it is.

    The first row that applies decides. In the examples, the minimum is 4. A StatefulSet with `OrderedReady` creates one
    Pod at a time, so it never has the minimum at once, whatever its `replicas`.

    | | the part | example | result |
    |---|---|---|---|
    | 0 | runs in another topology domain | a shrunk RayCluster, its twin in the next rack | is new |
    | 1 | starts one of its workloads again | the next Job of a CronJob; a recreated StatefulSet | is new |
    |   | ... but only a service is left of the execution | that Job, beside a parameter server | read on |
    | 2 | creates the minimum at once, as does the execution | two Jobs or Deployments of 4; two JobSets | is new |
    | 3 | is a later copy of the execution's custom workload | the first Pod of a second RayCluster | is new |
    |   | ... but a Pod has another size, role or label | an evaluator beside four trainers | read on |
    |   | ... but, for 2 and 3, a minimum is 1 or a task is new | Volcano's "master" beside its "worker"s | read on |
    | 4 | is a Job, and the execution's Jobs are deleted | a Job whose predecessor has left Pods behind | is new |
    | 5 | comes while the execution has not ended | a launcher after its workers; two workloads of 2 Pods | joins |
    | 6 | was created with the execution, or before its last Job ended | a launcher that outlasts its workers | joins |
    | 7 | has a placed Pod, and is not the execution's successor | a Job that outlasts the Pods of an MPIJob | joins |
    | 8 | came after the end of the execution | a PyTorchJob after one that has finished | new execution |
    """
    if _is_in_other_domain(part, execution):
        return False  # rule 0
    if _starts_workload_again(part, execution):
        return False  # rule 1
    if _can_start_apart(part, execution) and not _must_stay_together(part, execution):
        return False  # rules 2 and 3
    if part.jobs and execution.has_only_unseen_jobs:
        return False  # rule 4
    if execution.is_active:
        return True  # rule 5
    return _overlapped_ended_execution(part, execution)  # rules 6 and 7, or else 8


def _overlapped_ended_execution(part: GangExecution, execution: GangExecution) -> bool:
    """Whether the part already existed while an execution that has ended since was active."""
    if execution.last_job_ended is not None:
        # Times are whole seconds, and a short Job can begin and end within one.
        return part.created < execution.last_job_ended or part.created == execution.created  # rule 6
    # Only a Job records its end, so the end of this execution is unknown. A part with a placed Pod is taken to have
    # started with the execution, and a part whose Pods all wait is taken to be new.
    return part.has_placed_member and not _is_successor(part, execution)  # rule 7


def _is_in_other_domain(part: GangExecution, execution: GangExecution) -> bool:
    return any(key in execution.domains and execution.domains[key] != domain for key, domain in part.domains.items())


def _starts_workload_again(part: GangExecution, execution: GangExecution) -> bool:
    if execution.workloads.isdisjoint(part.workloads):
        return False
    is_job_beside_service = bool(part.jobs) and execution.has_outlived_jobs
    return not is_job_beside_service


def _is_successor(part: GangExecution, execution: GangExecution) -> bool:
    """Whether the part is a second workload of the same operator.

    An operator's workload, such as a PyTorchJob, has all its roles itself. So a second workload of that kind follows
    the first, and does not complete it.
    """
    return part.kinds == execution.kinds and not any(owner.is_job for owner in part.owners)


def _can_start_apart(part: GangExecution, execution: GangExecution) -> bool:
    """Whether the part and the execution each have the minimum, or are assumed to get it."""
    involves_jobs_or_bare_pods = not (part.has_only_non_job_controllers and execution.has_only_non_job_controllers)
    if involves_jobs_or_bare_pods:
        return part.is_whole and execution.is_whole  # rule 2
    if part.has_enough_replicas and execution.has_enough_replicas:
        return True  # rule 2
    return _is_later_copy(part, execution)  # rule 3: one of the two is below the minimum now


def _must_stay_together(part: GangExecution, execution: GangExecution) -> bool:
    """Whether an exception to the rules 2 and 3 applies."""
    if part.wants_all or execution.wants_all:
        return False  # with `min-count: all`, no other Pod may count in place of a Pod of that Job
    if min(part.minimum, execution.minimum) <= 1:
        return True  # a minimum of 1 is no gang, so any workload may join
    # A part with a task that the execution lacks is needed for Volcano's minTaskMember, even if both have minMember
    # Pods.
    new_tasks = part.tasks - execution.tasks
    return bool(new_tasks)


def _is_later_copy(part: GangExecution, execution: GangExecution) -> bool:
    """Return True if a custom workload repeats an execution's only one, as the new RayCluster of a RayService does.

    The copy's Pods arrive one by one, and no object says how many will. So a copy is assumed to get its own minimum,
    like a JobSet. That would block a small workload that only adds a few Pods to the execution, so a part is a copy
    only if each of its Pods looks like a Pod of the execution. A small workload from the very same template cannot be
    told from half a copy. It waits, and its message names the edit that starts it.
    """
    if len(execution.workloads) != 1 or part.kinds != execution.kinds:
        return False
    if part.created - execution.created <= _TIMESTAMP_STEP:
        return False
    if not all(owner.is_custom for owner in part.owners):
        return False
    if part.has_enough_replicas:
        # The copy is complete. The execution had the minimum too if it has started, even if it was scaled down since.
        return execution.has_placed_member
    return execution.has_enough_replicas and _all_pods_look_like(part, execution)


def _all_pods_look_like(part: GangExecution, execution: GangExecution) -> bool:
    originals = {member.likeness for member in execution.members}
    copies = {member.likeness for member in part.members}
    for copy in copies:
        is_repeat = any(copy.repeats(original) for original in originals)
        if not is_repeat:
            return False
    return True


def waits_as_copy(part: GangExecution, execution: GangExecution) -> bool:
    """Return True if a part lacks its minimum, and might have started with the execution if it were not a copy."""
    if part.has_placed_member or part.has_enough_replicas:
        return False
    return execution.is_active and execution.workloads != part.workloads and _is_later_copy(part, execution)


def by_founder(
    executions: Sequence[GangExecution],
    before: Mapping[WorkloadStart, GangExecution],
    first_pod_of: Callable[[GangExecution], str],
) -> dict[WorkloadStart, GangExecution]:
    """Return the executions by their founders, in the same order. `before` is the previous result for this gang.

    The founder gives the execution's group its UID, so it must not change. An execution therefore keeps its founder
    when that workload is deleted, or when an older workload turns out to belong to the execution.

    A founder must also never return. If the first start is only a name, the UID of the first Pod becomes its token.
    """
    execution_index_by_start = {
        start: index for index, execution in enumerate(executions) for start in execution.starts
    }
    old_founder_by_index: dict[int, WorkloadStart] = {}
    for old_founder, old_execution in before.items():
        # The first start that still exists shows which of the new executions continues the old execution.
        for start in (old_founder, *old_execution.starts):
            if start in execution_index_by_start:
                old_founder_by_index.setdefault(execution_index_by_start[start], old_founder)
                break

    execution_by_founder = {}
    for index, execution in enumerate(executions):
        founder = old_founder_by_index.get(index)
        if founder is None or _follows_ended_namesake(execution, before[founder]):
            founder = execution.starts[0]
            if founder.is_only_a_name:
                founder = founder._replace(token=first_pod_of(execution))
        execution_by_founder[founder] = execution
    return execution_by_founder


def _follows_ended_namesake(execution: GangExecution, old: GangExecution) -> bool:
    """Whether new Pods have come under the name of a gang whose Pods have all ended, or are being deleted."""
    has_namesakes = any(start.is_only_a_name for start in old.starts)
    return has_namesakes and not old.has_live_member and execution.has_live_member
