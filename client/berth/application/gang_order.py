"""Finds the gangs that their operator creates in another way than a simulation does, which has all Pods at once."""

from collections.abc import Iterator, Sequence

from berth.application.pod_sets import PodSet
from berth.application.values import JSON, get, mapping, text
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


def _joins_gang(template: JSON) -> bool:
    link = link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))
    return bool(link or get(template, "spec", "schedulingGroup"))


def _of_job(pods: PodSet) -> JSON:
    return mapping(pods.parent, "metadata", "annotations")
