"""Adds up the results of a simulation's steps by workload. It must not call a server or print.

The server returns one result for each entry of the request's `steps`, but the user thinks in workloads. One workload
may take several steps, such as a JobSet with one Pod set for its leader and one for its workers.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from berth.application import Workload
from berth.cli.wording import group_text, preemption_text
from berth.v1 import simulation_pb2 as pb

_MAX_INT32: Final = 2**31 - 1
"""The largest count that a field of a result can hold."""
_FIELDS_OF_WHOLE_WORKLOAD: Final = ("placements", "caveats", "preemption")
"""The fields that are shown once for a workload, and not again for each of its Pod sets."""


def sum_of_workload(workload: Workload, steps: Sequence[pb.SimulationResult]) -> pb.SimulationResult:
    """Return one result for the steps of a workload, with the workload's name and caveats."""
    total = _sum_of_steps(steps)
    if workload.name is not None:
        total.title = workload.title
        total.kind, total.namespace, total.name = workload.name

    all_caveats = [caveat for caveat in workload.caveats if caveat != total.message]
    for step in steps:
        all_caveats += caveats_of(step)
    caveats_already_in_total = caveats_of(total)
    for caveat in dict.fromkeys(all_caveats):
        if caveat not in caveats_already_in_total:
            total.caveats.append(caveat)
    return total


def failing_pod_sets(workload: Workload, steps: Sequence[pb.SimulationResult]) -> list[pb.SimulationResult]:
    """Return one result for each Pod set that does not fit."""
    steps_by_pod_set = _group_by_pod_set(workload, steps)
    if len(steps_by_pod_set) <= 1:
        return []  # the workload's own result says it all

    failing = []
    for name, steps_of_set in steps_by_pod_set.items():
        if all(step.fits for step in steps_of_set):
            continue
        total = _sum_of_steps(steps_of_set)
        total.title = f"Pod set {name}"
        total.name = name
        for field in _FIELDS_OF_WHOLE_WORKLOAD:
            total.ClearField(field)
        failing.append(total)
    return failing


def _group_by_pod_set(workload: Workload, steps: Sequence[pb.SimulationResult]) -> dict[str, list[pb.SimulationResult]]:
    """Group the steps by the name of their Pod set. A step with two Pod sets has a name like "head and workers"."""
    steps_by_pod_set: dict[str, list[pb.SimulationResult]] = {}
    # Each part of a workload is the list of manifests of one step.
    for manifests, step in zip(workload.parts, steps, strict=True):
        names = [manifest.pod_set for manifest in manifests if manifest.pod_set]
        joined_name = " and ".join(dict.fromkeys(names))
        steps_by_pod_set.setdefault(joined_name, []).append(step)
    return steps_by_pod_set


def _sum_of_steps(steps: Sequence[pb.SimulationResult]) -> pb.SimulationResult:
    """Add up the counts, placements and victims. All else is copied from the first step that does not fit, if any."""
    failing_steps = [step for step in steps if not step.fits]
    total = pb.SimulationResult()
    total.CopyFrom(failing_steps[0] if failing_steps else steps[0])
    if len(steps) == 1:
        return total

    # `requested` and `placed` count copies of one step, such as whole groups. Across steps, only items add up.
    requested = sum(step.items_requested for step in steps)
    total.requested = total.items_requested = min(requested, _MAX_INT32)
    total.placed = total.items_placed = sum(step.items_placed for step in steps)
    total.existing = sum(step.existing for step in steps)

    del total.placements[:]
    for name, count in sorted(items_by_candidate(steps).items()):
        total.placements.add(candidate=name, count=count)

    previews = [step.preemption for step in steps if step.preemption.victim_count or step.preemption.awaited_count]
    if len(previews) == 1:
        total.preemption.CopyFrom(previews[0])
    elif previews:
        total.preemption.CopyFrom(preemption_text.merged(previews))
    return total


def items_by_candidate(steps: Sequence[pb.SimulationResult]) -> Counter[str]:
    """Return how many items the steps place on each candidate."""
    counts = Counter[str]()
    for step in steps:
        counts.update({placement.candidate: placement.count for placement in step.placements})
    return counts


def caveats_of(result: pb.SimulationResult) -> list[str]:
    """Return the distinct caveats of a result, including those of its diagnosis and of its group's members."""
    caveats = [*result.caveats, *result.diagnosis.caveats]
    for member in group_text.members_of(result.group):
        caveats += member.caveats
    return list(dict.fromkeys(caveats))


def is_runs(result: pb.SimulationResult) -> bool:
    """Whether the result is about Runs, and not about Pods."""
    return result.kind == "Run" or any(member.kind == "Run" for member in group_text.members_of(result.group))
