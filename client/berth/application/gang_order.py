"""Finds the gangs that their operator creates in another way than a simulation does, which has all Pods at once."""

from collections.abc import Iterator, Mapping, Sequence

from berth.application.model import Entry
from berth.application.pod_sets import PodSet
from berth.application.values import JSON, gang_of, get, mapping, pod_count, template_of, text
from berth.manifests.gangs import (
    ALL_PODS,
    LEADER_BOUND_FIRST,
    LEADER_READY_FIRST,
    MIN_COUNT,
    binds_leader_first,
    link_of,
)


def gang_caveats(workload: JSON, sets: Sequence[PodSet], copies: int) -> Iterator[str]:
    """Yield the caveats of a custom workload whose templates declare a gang."""
    members = [pods for pods in sets if _joins_gang(pods.template)]
    minimums = {text(pods.template, "metadata", "annotations", MIN_COUNT) for pods in members}
    if ALL_PODS in minimums and sum(pods.replicas for pods in members) * copies > 1:
        yield f"{MIN_COUNT}: all makes each Job a gang of its own, and works only for Jobs; all are placed as one gang"
    # Only the leaders exist at first. A gang that needs no more than these does form.
    has_leader_set = text(workload, "kind") == "LeaderWorkerSet"
    if has_leader_set and (not members or members[0] is not sets[0]):
        return
    annotations = mapping(workload, "metadata", "annotations")
    exclusive = [pods for pods in members if binds_leader_first(annotations | _of_job(pods))]
    total = copies * sum(pods.replicas * pods.size for pods in members)
    at_first = copies if has_leader_set else total - sum(pods.replicas * (pods.size - 1) for pods in exclusive)
    needed = max((int(minimum[:9]) if minimum.isdecimal() else total for minimum in minimums), default=0)
    if needed > at_first and exclusive:
        yield f"the order of its Pods: {LEADER_BOUND_FIRST}"
    if needed > at_first and get(workload, "spec", "startupPolicy") == "LeaderReady":
        yield f"the order of its Pods: {LEADER_READY_FIRST}"


def note_separate_runs(entries: Sequence[Entry], pod_groups: Mapping[tuple[str, str], Entry]) -> None:
    """Add a caveat to Jobs that share a gang's name, but would each start alone. One step places them all."""
    whole: set[tuple[str, str]] = set()
    for entry in entries:
        link = gang_of(entry.manifest)
        if link is None or entry.origin.translated or entry.manifest["kind"] not in ("Job", "CronJob"):
            continue
        gang = entry.origin.namespace, link.name
        stated = text(template_of(entry.manifest), "metadata", "annotations", MIN_COUNT)
        of_group = str(get(pod_groups[gang].manifest, "spec", "minMember")) if gang in pod_groups else ""
        minimum = max((int(count[:9]) for count in (stated, of_group) if count.isdecimal()), default=0)
        if (stated == ALL_PODS or minimum > 1) and minimum <= pod_count(entry.manifest):
            if gang in whole:
                entry.origin.caveats.append(
                    f"that each Job with the minimum of {link.name} is a gang of its own: give each its own gang name"
                )
            whole.add(gang)


def _joins_gang(template: JSON) -> bool:
    link = link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))
    return bool(link or get(template, "spec", "schedulingGroup"))


def _of_job(pods: PodSet) -> JSON:
    return mapping(pods.parent, "metadata", "annotations")
