"""Finds the gangs that their operator creates in another way than a simulation does, which has all Pods at once."""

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


def gang_caveats(workload: JSON, sets: Sequence[PodSet], copies: int, operator_minimum: int) -> Iterator[str]:
    """Yield the caveats of a custom workload's gangs. `operator_minimum` is 0 unless its spec asks for a gang."""
    gangs: dict[str, list[PodSet]] = {}
    for pods in sets:
        if name := _gang_name(pods.template):
            gangs.setdefault(name, []).append(pods)
    joined = [pods for members in gangs.values() for pods in members]
    if ALL_PODS in map(_min_count, joined) and sum(pods.replicas for pods in joined) * copies > 1:
        yield f"{MIN_COUNT}: all makes each Job a gang of its own, and works only for Jobs; all are placed as one gang"
    problems: list[str] = []
    for members in gangs.values():
        problems += _problems_of_gang(workload, members, copies)
    if not gangs and text(workload, "kind") == "LeaderWorkerSet":
        problems += _of_operators_groups(workload, sets)
    elif not gangs:
        problems += (problem for at_first, problem in _orders(workload, sets) if at_first < operator_minimum)
    for problem in dict.fromkeys(problems):
        yield f"the order of its Pods: {problem}"


def _problems_of_gang(workload: JSON, members: Sequence[PodSet], copies: int) -> list[str]:
    """Return the settings that hold back so many members that the gang cannot reach its minimum."""
    minimums = set(map(_min_count, members))
    total = copies * _count(members)
    needed = max(int(minimum[:9]) if minimum.isdecimal() else total for minimum in minimums)
    return [problem for at_first, problem in _orders(workload, members) if copies * at_first < needed]


def _orders(workload: JSON, members: Sequence[PodSet]) -> Iterator[tuple[int, str]]:
    """For each setting that holds back members until others run, yield how many exist at first, and the problem."""
    spec = mapping(workload, "spec")
    annotations = mapping(workload, "metadata", "annotations")
    if text(workload, "kind") == "LeaderWorkerSet":
        yield from _orders_of_leader(workload, members)
        return
    if exclusive := [pods for pods in members if binds_leader_first(annotations | _of_job(pods))]:
        yield _count(members) - sum(pods.replicas * (pods.size - 1) for pods in exclusive), LEADER_BOUND_FIRST
    is_in_order = get(spec, "startupPolicy", "startupPolicyOrder") == "InOrder"
    later = members[1:] if is_in_order else _dependants(spec, members)
    if later and ALL_PODS not in map(_min_count, members):
        yield _count(members) - _count(later), JOBS_IN_ORDER
    if spec.get("launcherCreationPolicy") == "WaitForWorkersReady" and len(members) > 1:
        yield _count([pods for pods in members if pods.name != "launcher"]), _LAUNCHER_LAST


def _orders_of_leader(workload: JSON, members: Sequence[PodSet]) -> Iterator[tuple[int, str]]:
    if not any(pods.name == "leader" for pods in members):
        return
    if binds_leader_first(mapping(workload, "metadata", "annotations")):
        yield 1, LEADER_BOUND_FIRST
    if get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield 1, LEADER_READY_FIRST


def _dependants(spec: JSON, members: Sequence[PodSet]) -> list[PodSet]:
    """Return the members that depend on another one, also through other Jobs. JobSet lists dependencies first."""
    names = {pods.name for pods in members}
    waiting: set[str] = set()
    for job in sequence(spec.get("replicatedJobs")):
        awaited = {text(other, "name") for other in sequence(get(job, "dependsOn"))}
        if awaited & names or awaited & waiting:
            waiting.add(text(job, "name"))
    return [pods for pods in members if pods.name in waiting]


def _of_operators_groups(workload: JSON, sets: Sequence[PodSet]) -> Iterator[str]:
    """Only the operator's configuration says whether a LeaderWorkerSet gets PodGroups. Its scheduler suggests it."""
    schedulers = {text(pods.template, "spec", "schedulerName") for pods in sets}
    if _count(sets) <= 1 or schedulers <= {"", "default-scheduler"}:
        return
    # The lower minimum lets the leader be bound, so exclusive-topology then does not hang.
    if get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield LEADER_READY_SPLITS
    elif binds_leader_first(mapping(workload, "metadata", "annotations")):
        yield f"if the operator creates PodGroups, then {LEADER_BOUND_FIRST}"


def note_separate_runs(entries: Sequence[Entry], pod_groups: Mapping[tuple[str, str], Entry]) -> None:
    """Add a caveat to workloads that share a gang's name, but would each start alone. One step places them all."""
    parts: dict[tuple[int, str], list[Entry]] = {}
    for entry in entries:
        link = gang_of(entry.manifest)
        if link is not None and entry.manifest["kind"] != "Pod":
            parts.setdefault((id(entry.origin), link.name), []).append(entry)

    whole: set[tuple[str, str, str]] = set()
    for (_, name), of_workload in parts.items():
        origin = of_workload[0].origin
        if not _has_own_minimum(of_workload, pod_groups.get((origin.namespace, name))):
            continue
        # A Job and another workload always join, as a launcher and its workers do.
        is_job = of_workload[0].manifest["kind"] in ("Job", "CronJob") and not origin.translated
        what = "Job" if is_job else "workload"
        if (origin.namespace, name, what) in whole:
            origin.caveats.append(
                f"that each {what} with the minimum of {name} is a gang of its own: give each its own gang name"
            )
        whole.add((origin.namespace, name, what))


def _has_own_minimum(of_workload: Sequence[Entry], pod_group: Entry | None) -> bool:
    stated = text(template_of(of_workload[0].manifest), "metadata", "annotations", MIN_COUNT)
    of_group = str(get(pod_group.manifest, "spec", "minMember")) if pod_group else ""
    minimum = max((int(count[:9]) for count in (stated, of_group) if count.isdecimal()), default=0)
    is_gang = stated == ALL_PODS or minimum > 1
    return is_gang and minimum <= sum(pod_count(entry.manifest) for entry in of_workload)


def _count(sets: Sequence[PodSet]) -> int:
    return sum(pods.replicas * pods.size for pods in sets)


def _min_count(pods: PodSet) -> str:
    return text(pods.template, "metadata", "annotations", MIN_COUNT)


def _gang_name(template: JSON) -> str:
    link = link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))
    return link.name if link else text(template, "spec", "schedulingGroup", "podGroupName")


def _of_job(pods: PodSet) -> JSON:
    return mapping(pods.parent, "metadata", "annotations")
