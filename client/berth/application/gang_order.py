"""Finds caveats for gangs that would start differently in a cluster than in a simulation. There are two cases.

`gang_caveats`: a simulation assumes that all Pods of a gang exist at once, but an operator may hold some back.
For example, a LeaderWorkerSet with `startupPolicy: LeaderReady` creates its workers only after the leader is ready. If
leader and workers are one gang, the leader waits for the workers, and nothing ever starts. A simulation would still say
that the gang fits. Each such setting is a `_StagedStart`, and is a problem if its first Pods are fewer than the gang's
minimum. The gang comes either from a declaration in the Pod templates, or from the operator.

`caveats_of_shared_gang_names`: a simulation places all workloads that name one gang together, but a cluster starts
each of them alone if it has enough Pods for the minimum.

Here a gang's members are given as whole Pod sets, such as the workers.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from berth.application.model import Entry, Origin
from berth.application.pod_sets import PodSet
from berth.application.values import JSON, gang_of, get, mapping, parse_count, pod_count, sequence, template_of, text
from berth.manifests.gangs import (
    ALL_PODS,
    JOBS_IN_ORDER,
    LABEL,
    LEADER_BOUND_FIRST,
    LEADER_READY_FIRST,
    LEADER_READY_SPLITS,
    MIN_COUNT,
    binds_leader_first,
    link_of,
)

_ORDER: Final = "the order of its Pods"
_LAUNCHER_LAST: Final = (
    "with WaitForWorkersReady, the launcher is created only after the workers are ready, so the gang never forms: "
    "count only the workers in its minimum"
)


class _StagedStart(NamedTuple):
    """A setting with which an operator holds back some Pods until the first Pods run."""

    initial_pods: int
    problem: str
    """What to tell the user if the initial Pods are fewer than the gang's minimum."""


class _GangNameUse(NamedTuple):
    """A workload's use of a gang's name. Two workloads with equal uses start separately if each reaches the minimum."""

    namespace: str
    gang_name: str
    by_job: bool
    """A Job and another workload always join, as a launcher and its workers do. So their uses differ."""


def gang_caveats(workload: JSON, sets: Sequence[PodSet], copies: int, operator_minimum: int) -> Iterator[str]:
    """Yield the caveats of a custom workload's gangs.

    `copies` is the number of copies of all Pod sets, such as the replicas of a LeaderWorkerSet. `operator_minimum` is
    the minimum of the gang that the operator creates, or 0 if the workload's spec asks for none.
    """
    declared_gangs = _gangs_named_in_templates(sets)
    if _is_min_count_all_misleading(declared_gangs, copies):
        yield f"{MIN_COUNT}: all makes each Job a gang of its own, and works only for Jobs; all are placed as one gang"

    problems: list[str] = []
    for members in declared_gangs:
        problems += _problems_of_declared_gang(workload, members, copies)
    if not declared_gangs:
        problems += _problems_of_operators_gang(workload, sets, operator_minimum)

    for problem in dict.fromkeys(problems):
        yield f"{_ORDER}: {problem}"


def certain_deadlock(workload: JSON, sets: Sequence[PodSet], copies: int) -> str:
    """Return the caveat that holds however the operator and the cluster are configured, or ""."""
    for members in _gangs_named_in_templates(sets):
        if all(is_held_for_gang(pod_set.template) for pod_set in members):
            for problem in _problems_of_declared_gang(workload, members, copies):
                return f"{_ORDER}: {problem}"
    return ""


def is_held_for_gang(template: JSON) -> bool:
    """Whether the Pods wait for their gang. For Berth's label, only the server knows if Berth gets the Pods."""
    has_berths_label = LABEL in mapping(template, "metadata", "labels") | _annotations_of(template)
    has_own_scheduler = text(template, "spec", "schedulerName") not in ("", "default-scheduler")
    return has_berths_label or has_own_scheduler or bool(get(template, "spec", "schedulingGroup"))


def _gangs_named_in_templates(pod_sets: Sequence[PodSet]) -> list[list[PodSet]]:
    """Return the members of each gang that a template names."""
    members_by_gang: dict[str, list[PodSet]] = {}
    for pod_set in pod_sets:
        gang_name = _gang_name(pod_set.template)
        if gang_name:
            members_by_gang.setdefault(gang_name, []).append(pod_set)
    return list(members_by_gang.values())


def _is_min_count_all_misleading(gangs: Sequence[Sequence[PodSet]], copies: int) -> bool:
    """Whether `min-count: all` is used for several replicas, although it counts only the Pods of one Job."""
    all_members = [pod_set for members in gangs for pod_set in members]
    replicas = copies * sum(pod_set.replicas for pod_set in all_members)
    return _has_min_count_all(all_members) and replicas > 1


def _problems_of_declared_gang(workload: JSON, members: Sequence[PodSet], copies: int) -> Iterator[str]:
    """Yield the problem of each setting that holds back so many Pods that the gang cannot reach its minimum."""
    minimum = _minimum_of_gang(members, copies)
    for start in _staged_starts(workload, members):
        initial_pods_of_all_copies = copies * start.initial_pods  # they all name the same gang
        if initial_pods_of_all_copies < minimum:
            yield start.problem


def _minimum_of_gang(members: Sequence[PodSet], copies: int) -> int:
    """Return the largest minimum of any member. One that is no number, such as `all` or none, means all Pods."""
    all_pods = copies * _count_pods(members)
    stated_minimums = [parse_count(_min_count_annotation(pod_set)) for pod_set in members]
    return max(all_pods if minimum is None else minimum for minimum in stated_minimums)


def _problems_of_operators_gang(workload: JSON, pod_sets: Sequence[PodSet], minimum: int) -> Iterator[str]:
    """Yield the problems of the gang that the operator itself may create, if the templates name none."""
    if text(workload, "kind") == "LeaderWorkerSet":
        yield from _problems_of_leader_worker_groups(workload, pod_sets)
        return
    # No other kind in kinds.yaml has copies, so the initial Pods are those of the whole workload.
    for start in _staged_starts(workload, pod_sets):
        if start.initial_pods < minimum:
            yield start.problem


def _problems_of_leader_worker_groups(workload: JSON, pod_sets: Sequence[PodSet]) -> Iterator[str]:
    """Yield the problems of the PodGroups that the operator of a LeaderWorkerSet may create.

    Only the operator's configuration says whether it creates them. A scheduler other than the default one suggests so.
    """
    schedulers = {text(pod_set.template, "spec", "schedulerName") for pod_set in pod_sets}
    uses_default_scheduler = schedulers <= {"", "default-scheduler"}
    is_leader_alone = _count_pods(pod_sets) <= 1
    if is_leader_alone or uses_default_scheduler:
        return
    minimum_is_leader_alone = get(workload, "spec", "startupPolicy") == "LeaderReady"
    if minimum_is_leader_alone:  # it is bound at once, so exclusive-topology works, but its workers may not fit
        yield LEADER_READY_SPLITS
    elif binds_leader_first(_annotations_of(workload)):  # the leader waits for workers that wait for its bind
        yield f"if the operator creates PodGroups, then {LEADER_BOUND_FIRST}"


def _staged_starts(workload: JSON, members: Sequence[PodSet]) -> Iterator[_StagedStart]:
    """Yield each setting of the workload that holds back some of the members' Pods."""
    if text(workload, "kind") == "LeaderWorkerSet":
        yield from _starts_with_leader_alone(workload, members)
        return
    yield from _start_with_first_pod_of_each_job(workload, members)
    yield from _start_with_first_jobs(workload, members)
    yield from _start_without_launcher(workload, members)


def _starts_with_leader_alone(workload: JSON, members: Sequence[PodSet]) -> Iterator[_StagedStart]:
    """The workers of a LeaderWorkerSet can wait for their leader. A gang without the leader is not held back."""
    if not any(pod_set.name == "leader" for pod_set in members):
        return
    if binds_leader_first(_annotations_of(workload)):
        yield _StagedStart(initial_pods=1, problem=LEADER_BOUND_FIRST)
    if get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield _StagedStart(initial_pods=1, problem=LEADER_READY_FIRST)


def _start_with_first_pod_of_each_job(workload: JSON, members: Sequence[PodSet]) -> Iterator[_StagedStart]:
    """With an exclusive topology, only the first Pod of each Job exists until that Pod is bound."""
    exclusive_members = []
    for pod_set in members:
        # The parent is the object around the template, such as a Job of a JobSet.
        annotations = _annotations_of(workload) | _annotations_of(pod_set.parent)
        if binds_leader_first(annotations):
            exclusive_members.append(pod_set)
    if exclusive_members:
        held_back_pods = sum(pod_set.replicas * (pod_set.size - 1) for pod_set in exclusive_members)
        yield _StagedStart(_count_pods(members) - held_back_pods, LEADER_BOUND_FIRST)


def _start_with_first_jobs(workload: JSON, members: Sequence[PodSet]) -> Iterator[_StagedStart]:
    """A JobSet can start its Jobs in the order of their list, or in the order of `dependsOn`."""
    if _has_min_count_all(members):  # each Job is then a gang of its own, so no gang waits for a later Job
        return
    is_in_order = get(workload, "spec", "startupPolicy", "startupPolicyOrder") == "InOrder"
    later_members = members[1:] if is_in_order else _members_depending_on_others(workload, members)
    if later_members:
        yield _StagedStart(_count_pods(members) - _count_pods(later_members), JOBS_IN_ORDER)


def _members_depending_on_others(job_set: JSON, members: Sequence[PodSet]) -> list[PodSet]:
    """Return the members whose Job waits for another member by `dependsOn`, directly or through other Jobs.

    One pass is enough, because a JobSet lists each Job after the Jobs that it depends on.
    """
    member_names = {pod_set.name for pod_set in members}
    waiting_jobs: set[str] = set()
    for job in sequence(job_set, "spec", "replicatedJobs"):
        for dependency in sequence(job, "dependsOn"):
            awaited_job = text(dependency, "name")
            if awaited_job in member_names or awaited_job in waiting_jobs:
                waiting_jobs.add(text(job, "name"))
    return [pod_set for pod_set in members if pod_set.name in waiting_jobs]


def _start_without_launcher(workload: JSON, members: Sequence[PodSet]) -> Iterator[_StagedStart]:
    """An MPIJob can create its launcher only after its workers are ready."""
    if get(workload, "spec", "launcherCreationPolicy") == "WaitForWorkersReady" and len(members) > 1:
        workers = [pod_set for pod_set in members if pod_set.name != "launcher"]
        yield _StagedStart(_count_pods(workers), _LAUNCHER_LAST)


def caveats_of_shared_gang_names(
    entries: Sequence[Entry], pod_groups: Mapping[tuple[str, str], Entry]
) -> Iterator[tuple[Origin, str]]:
    """Yield each workload that repeats an earlier one's gang name but would start as a gang of its own, with a caveat.

    For example, two Jobs of four Pods both name the gang `train` with a minimum of 4. A cluster starts each Job alone,
    but the simulation places both in one step. `pod_groups` has other projects' PodGroups by (namespace, name).
    """
    earlier_uses: set[_GangNameUse] = set()
    for (origin, gang_name), workload_entries in _entries_by_workload_and_gang(entries).items():
        if not _is_whole_gang_alone(workload_entries, pod_groups.get((origin.namespace, gang_name))):
            continue
        use = _GangNameUse(origin.namespace, gang_name, by_job=_is_users_job(workload_entries[0]))
        if use in earlier_uses:
            yield origin, _caveat_of_repeated_use(use)
        earlier_uses.add(use)


def _caveat_of_repeated_use(use: _GangNameUse) -> str:
    """Like every caveat, the text continues the words "Not evaluated:"."""
    noun = "Job" if use.by_job else "workload"
    return f"that each {noun} with the minimum of {use.gang_name} is a gang of its own: give each its own gang name"


def _entries_by_workload_and_gang(entries: Sequence[Entry]) -> dict[tuple[Origin, str], list[Entry]]:
    """Group the entries by their `origin`, the workload in the user's file, and by the gang that they name."""
    grouped: dict[tuple[Origin, str], list[Entry]] = {}
    for entry in entries:
        link = gang_of(entry.manifest)
        if link is not None and entry.manifest["kind"] != "Pod":
            grouped.setdefault((entry.origin, link.name), []).append(entry)
    return grouped


def _is_users_job(entry: Entry) -> bool:
    """Whether the user wrote a Job or a CronJob, as opposed to a custom object for which a Job stands in."""
    return entry.manifest["kind"] in ("Job", "CronJob") and not entry.origin.translated


def _is_whole_gang_alone(workload_entries: Sequence[Entry], pod_group: Entry | None) -> bool:
    """Whether the gang's Pods must wait for each other, and this one workload has enough of them for the minimum."""
    annotation = text(template_of(workload_entries[0].manifest), "metadata", "annotations", MIN_COUNT)
    minimum = parse_count(annotation) or 0
    if pod_group is not None:
        min_member = parse_count(str(get(pod_group.manifest, "spec", "minMember"))) or 0
        minimum = max(minimum, min_member)

    pods_wait_for_each_other = annotation == ALL_PODS or minimum > 1
    return pods_wait_for_each_other and minimum <= sum(pod_count(entry.manifest) for entry in workload_entries)


def _count_pods(pod_sets: Sequence[PodSet]) -> int:
    return sum(pod_set.pod_count for pod_set in pod_sets)


def _has_min_count_all(members: Sequence[PodSet]) -> bool:
    return any(_min_count_annotation(pod_set) == ALL_PODS for pod_set in members)


def _min_count_annotation(pod_set: PodSet) -> str:
    return text(pod_set.template, "metadata", "annotations", MIN_COUNT)


def _gang_name(template: JSON) -> str:
    link = link_of(mapping(template, "metadata", "labels"), _annotations_of(template))
    return link.name if link else text(template, "spec", "schedulingGroup", "podGroupName")


def _annotations_of(manifest: JSON) -> JSON:
    return mapping(manifest, "metadata", "annotations")
