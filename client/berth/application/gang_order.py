"""Adds caveats for the gangs whose Pods an operator does not create all at once, as a simulation assumes.

For example, a LeaderWorkerSet with `startupPolicy: LeaderReady` creates its workers only after the leader is ready. If
leader and workers are one gang, the leader waits for the workers, and nothing ever starts. A simulation would still say
that the gang fits.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from berth.application.model import Entry
from berth.application.pod_sets import PodSet
from berth.application.values import JSON, gang_of, get, mapping, pod_count, sequence, template_of, text
from berth.manifests.gangs import (
    ALL_PODS,
    JOBS_IN_ORDER,
    LEADER_BOUND_FIRST,
    LEADER_READY_FIRST,
    LEADER_READY_SPLITS,
    MIN_COUNT,
    binds_leader_first,
    link_of,
)

_LAUNCHER_LAST: Final = (
    "with WaitForWorkersReady, the launcher is created only after the workers are ready, so the gang never forms: "
    "count only the workers in its minimum"
)


_MOST_DIGITS: Final = 9
"""Only this many digits of a minimum are read, because `int` refuses very long text."""


def gang_caveats(workload: JSON, sets: Sequence[PodSet], copies: int, operator_minimum: int) -> Iterator[str]:
    """Yield the caveats of a custom workload's gangs.

    `copies` is the number of copies of all Pod sets, such as the replicas of a LeaderWorkerSet. `operator_minimum` is
    the minimum of the gang that the operator creates, or 0 if the workload's spec asks for none.
    """
    gangs: dict[str, list[PodSet]] = {}
    for pod_set in sets:
        if name := _gang_name(pod_set.template):
            gangs.setdefault(name, []).append(pod_set)
    gang_members = [pod_set for members in gangs.values() for pod_set in members]
    # `min-count: all` counts the Pods of one Job, so it is misleading if the gang has several replicas or copies.
    if ALL_PODS in map(_min_count, gang_members) and sum(pod_set.replicas for pod_set in gang_members) * copies > 1:
        yield f"{MIN_COUNT}: all makes each Job a gang of its own, and works only for Jobs; all are placed as one gang"
    problems: list[str] = []
    for members in gangs.values():
        problems += _problems_of_gang(workload, members, copies)
    # Without a gang in the templates, the operator itself may create one.
    if not gangs and text(workload, "kind") == "LeaderWorkerSet":
        problems += _of_operators_groups(workload, sets)
    elif not gangs:
        problems += (problem for at_first, problem in _orders(workload, sets) if at_first < operator_minimum)
    for problem in dict.fromkeys(problems):
        yield f"the order of its Pods: {problem}"


def _problems_of_gang(workload: JSON, members: Sequence[PodSet], copies: int) -> list[str]:
    """Return the problem of each setting that holds back so many members that the gang cannot reach its minimum."""
    minimums = set(map(_min_count, members))
    total = copies * _count(members)
    # A minimum that is no number, such as `all` or none, counts as all Pods.
    needed = max(int(minimum[:_MOST_DIGITS]) if minimum.isdecimal() else total for minimum in minimums)
    return [problem for at_first, problem in _orders(workload, members) if copies * at_first < needed]


def _orders(workload: JSON, members: Sequence[PodSet]) -> Iterator[tuple[int, str]]:
    """For each setting that holds back members until others run, yield (Pods that exist at first, the problem)."""
    spec = mapping(workload, "spec")
    annotations = mapping(workload, "metadata", "annotations")
    if text(workload, "kind") == "LeaderWorkerSet":
        yield from _orders_of_leader(workload, members)
        return
    if exclusive := [pods for pods in members if binds_leader_first(annotations | _of_job(pods))]:
        # With an exclusive topology, only the first Pod of each Job exists until that Pod is bound.
        followers = sum(pods.replicas * (pods.size - 1) for pods in exclusive)
        yield _count(members) - followers, LEADER_BOUND_FIRST
    is_in_order = get(spec, "startupPolicy", "startupPolicyOrder") == "InOrder"
    later = members[1:] if is_in_order else _dependants(spec, members)
    # With `min-count: all`, each Job is a gang of its own, so no gang waits for a later Job.
    if later and ALL_PODS not in map(_min_count, members):
        yield _count(members) - _count(later), JOBS_IN_ORDER
    if spec.get("launcherCreationPolicy") == "WaitForWorkersReady" and len(members) > 1:
        yield _count([pods for pods in members if pods.name != "launcher"]), _LAUNCHER_LAST


def _orders_of_leader(workload: JSON, members: Sequence[PodSet]) -> Iterator[tuple[int, str]]:
    """Like `_orders`, for one group of a LeaderWorkerSet. A gang without the leader is not held back."""
    if not any(pods.name == "leader" for pods in members):
        return
    if binds_leader_first(mapping(workload, "metadata", "annotations")):
        yield 1, LEADER_BOUND_FIRST
    if get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield 1, LEADER_READY_FIRST


def _dependants(spec: JSON, members: Sequence[PodSet]) -> list[PodSet]:
    """Return the members whose Job waits for another member by `dependsOn`, directly or through other Jobs.

    One pass is enough, because a JobSet lists each Job after the Jobs that it depends on.
    """
    names = {pods.name for pods in members}
    waiting: set[str] = set()
    for job in sequence(spec.get("replicatedJobs")):
        awaited = {text(other, "name") for other in sequence(get(job, "dependsOn"))}
        if awaited & names or awaited & waiting:
            waiting.add(text(job, "name"))
    return [pods for pods in members if pods.name in waiting]


def _of_operators_groups(workload: JSON, sets: Sequence[PodSet]) -> Iterator[str]:
    """Yield the problems of the PodGroups that the operator of a LeaderWorkerSet may create.

    Only the operator's configuration says whether it creates them. A scheduler other than the default one suggests so.
    """
    schedulers = {text(pods.template, "spec", "schedulerName") for pods in sets}
    uses_default_scheduler = schedulers <= {"", "default-scheduler"}
    is_leader_alone = _count(sets) <= 1
    if is_leader_alone or uses_default_scheduler:
        return
    # With LeaderReady the operator lowers the minimum to 1. The leader is then bound, so exclusive-topology works.
    if get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield LEADER_READY_SPLITS
    elif binds_leader_first(mapping(workload, "metadata", "annotations")):
        yield f"if the operator creates PodGroups, then {LEADER_BOUND_FIRST}"


def note_separate_runs(entries: Sequence[Entry], pod_groups: Mapping[tuple[str, str], Entry]) -> None:
    """Add a caveat to workloads that share a gang's name, but would each start as a gang of its own.

    For example, two Jobs of four Pods both name the gang `train` with a minimum of 4. A cluster starts each Job alone,
    but the simulation places both in one step. `pod_groups` has other projects' PodGroups by (namespace, name).
    """
    # An entry's `origin` is the object in the user's file that the entry stands for, such as a JobSet.
    by_workload_and_gang: dict[tuple[int, str], list[Entry]] = {}
    for entry in entries:
        link = gang_of(entry.manifest)
        if link is not None and entry.manifest["kind"] != "Pod":
            by_workload_and_gang.setdefault((id(entry.origin), link.name), []).append(entry)

    complete_gangs: set[tuple[str, str, str]] = set()  # (namespace, gang name, "Job" or "workload")
    for (_, name), of_workload in by_workload_and_gang.items():
        origin = of_workload[0].origin
        if not _has_own_minimum(of_workload, pod_groups.get((origin.namespace, name))):
            continue
        # A Job and another workload always join, as a launcher and its workers do. The Jobs of a `translated` object
        # only stand in for a custom kind, so they count as another workload.
        is_job = of_workload[0].manifest["kind"] in ("Job", "CronJob") and not origin.translated
        noun = "Job" if is_job else "workload"
        if (origin.namespace, name, noun) in complete_gangs:
            origin.caveats.append(
                f"that each {noun} with the minimum of {name} is a gang of its own: give each its own gang name"
            )
        complete_gangs.add((origin.namespace, name, noun))


def _has_own_minimum(of_workload: Sequence[Entry], pod_group: Entry | None) -> bool:
    """Whether one workload names a gang, and has enough Pods to reach that gang's minimum alone."""
    stated = text(template_of(of_workload[0].manifest), "metadata", "annotations", MIN_COUNT)
    of_group = str(get(pod_group.manifest, "spec", "minMember")) if pod_group else ""
    minimum = max((int(count[:_MOST_DIGITS]) for count in (stated, of_group) if count.isdecimal()), default=0)
    is_gang = stated == ALL_PODS or minimum > 1
    return is_gang and minimum <= sum(pod_count(entry.manifest) for entry in of_workload)


def _count(sets: Sequence[PodSet]) -> int:
    """Return the number of Pods in the Pod sets."""
    return sum(pods.replicas * pods.size for pods in sets)


def _min_count(pods: PodSet) -> str:
    return text(pods.template, "metadata", "annotations", MIN_COUNT)


def _gang_name(template: JSON) -> str:
    link = link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))
    return link.name if link else text(template, "spec", "schedulingGroup", "podGroupName")


def _of_job(pods: PodSet) -> JSON:
    """Return the annotations of the object around a Pod set's template, such as a Job of a JobSet."""
    return mapping(pods.parent, "metadata", "annotations")
