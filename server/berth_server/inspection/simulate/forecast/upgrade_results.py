"""Reports how one workload has come out of a rehearsed upgrade.

A *rehearsal* plays the upgrade on a copy of the cluster. An `owner` is the workload in that rehearsal.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from berth_server.api.simulation import Completion, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.base import IndexedModel
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.release_workload import IMMUTABLE_KINDS, ReleaseWorkload
from berth_server.inspection.simulate.forecast.templates import NEW, OLD_LIMITS
from berth_server.kinds.pod.volumes.claims import claim_with_missing_class
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.objects.updates import ReleasePhase, Strategy

# Caveats. Each names what Berth did not evaluate.
_ON_DELETE: Final = "the new template for the Pods that run; its controller does not replace them"
_INJECTED: Final = "the containers that a webhook adds; the running Pods have more than their template"


async def build_workload_result(
    rehearsal: Rehearsal, workload: ReleaseWorkload, failure: Verdict | None = None
) -> StepResult:
    """Return the workload's result as of now. `failure` is why the rehearsal was broken off, if it was.

    The result says how many of the wanted Pods have a Node, why the others have none, and what the rehearsal could not
    take into account (its caveats).
    """
    owner = workload.owner
    step = replace(workload.step, count=workload.wanted)
    result = replace(owner.result, step=step, items=workload.wanted)
    if workload.policy.phase is ReleasePhase.NEVER:
        return result

    # A workload that completes without a new Pod needs no scheduling, and gets no caveats about that.
    if owner.created or not workload.completes:
        result = await _with_scheduling_caveats(rehearsal, workload, result)

    kept_pods = [pod for pod in owner.model.pods if owner.model.keeps(pod)]
    pending_pods = [pod for pod in kept_pods if not pod.node]
    nodes_of_placed_pods = [pod.node for pod in kept_pods if pod.node]
    placements = nodes_of_placed_pods[: workload.wanted]
    lacks_pods = len(placements) < workload.wanted

    # `last` is the verdict on the last Pod that was tried, and so says why Pods are left without a Node.
    progress = workload.progress
    if failure is not None and _is_unfinished(workload, lacks_pods=lacks_pods):
        result = replace(result, last=failure)
        progress = progress or workload.current_progress(failure)
    elif pending_pods:
        result = blockers.with_why_pending(rehearsal, result, pending_pods)
    elif lacks_pods:
        result = _with_why_not_created(result, workload)

    forecast = workload.forecast
    if forecast == blockers.COMPLETES and (doubt := _doubt_about_storage_class(rehearsal, workload)):
        forecast = replace(blockers.COMPLETES, outcome=Completion.DEPENDS, depends_on=doubt)

    return replace(
        result,
        placed=len(placements),
        items_placed=len(placements),
        placements=Counter(placements),
        caveats=[*result.caveats, *_rehearsal_caveats(rehearsal, workload)],
        existing=workload.bound_before,
        rollout=progress if workload.bound_before else None,
        forecast=forecast,
    )


def _doubt_about_storage_class(rehearsal: Rehearsal, workload: ReleaseWorkload) -> str:
    """In a cluster without any StorageClass, a Pod is placed although the class of its new claim is missing."""
    for pod in _distinct_created_items(workload):
        if pod.kind == POD and (problem := claim_with_missing_class(pod, rehearsal.survey.fork.view(pod))):
            return f"whether a volume appears: {problem}"
    return ""


def _is_unfinished(workload: ReleaseWorkload, *, lacks_pods: bool) -> bool:
    """Whether more play could have changed the result: the workload has no forecast yet, or too few placed Pods."""
    return workload.forecast is None or lacks_pods


def _with_why_not_created(result: StepResult, workload: ReleaseWorkload) -> StepResult:
    """Add why Pods are missing although none is pending: admission has refused them, or the controller is stuck."""
    if workload.forecast is None:
        return result  # the rehearsal has not played the workload to its end
    return replace(result, last=workload.owner.refusal or workload.forecast.verdict)


async def _with_scheduling_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload, result: StepResult) -> StepResult:
    """Add the scheduling caveats of one new Pod to the result."""
    placer = rehearsal.survey.placer
    pod = await _choose_pod_for_caveats(rehearsal, workload)
    with_caveats = await placer.with_scheduling_caveats(result, pod)
    return replace(with_caveats, last=placer.verdict_if_placed(pod))


async def _choose_pod_for_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Item:
    """Return the new Pod whose caveats stand for the workload.

    Pods without claims are alike, so the first will do. Of Pods with claims, take the first that has caveats, or else
    the last. If the rehearsal has created no Pod, take the one that was admitted in advance.
    """
    survey = rehearsal.survey
    are_pods_alike = not workload.manifest.has_claims
    chosen = workload.new_pod
    async for item in survey.limits.pause.each(_distinct_created_items(workload)):
        chosen = item
        if are_pods_alike or survey.placer.evaluation(item).caveats():
            break
    return chosen


def _distinct_created_items(workload: ReleaseWorkload) -> Iterable[Item]:
    """Return the items of the Pods that the rehearsal has created, which have no UID. Equal Pods share one item."""
    created_items = [pod.item for pod in workload.owner.model.pods if not pod.item.uid]
    return {id(item): item for item in created_items}.values()


def _rehearsal_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Iterator[str]:
    """Yield what the rehearsal could not take into account for a workload."""
    owner = workload.owner
    yield from owner.factory.caveats

    if workload.awaits_pod_deletion() and not _is_pod_deletion_rehearsed(workload):
        yield _ON_DELETE

    if owner.created and workload.new_pod.kind == POD:
        yield from _caveats_of_pod_creation(rehearsal, workload)
        yield from _caveats_of_pod_scheduling(rehearsal, workload.new_pod)


def _is_pod_deletion_rehearsed(workload: ReleaseWorkload) -> bool:
    """Whether some rehearsals delete the old Pods under OnDelete, as they do for a StatefulSet or a DaemonSet."""
    return isinstance(workload.owner.model, IndexedModel)


def _caveats_of_pod_creation(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Iterator[str]:
    """Yield the doubts about whether, and in what form, the new Pods are created."""
    if rehearsal.survey.creator.admission.is_in_doubt:  # an estimate of what the old Pods free has mattered for a quota
        yield OLD_LIMITS

    if _may_lack_injected_containers(workload):
        yield _INJECTED
    if _replaces_immutable_object(workload):
        kind = workload.owner.census.key.kind
        yield f"whether the old {kind} is deleted first; its {'spec' if kind == POD else 'template'} cannot be changed"


def _may_lack_injected_containers(workload: ReleaseWorkload) -> bool:
    """Whether a webhook has added containers, such as a sidecar, to the running Pods, and the new Pods lack them."""
    owner = workload.owner
    is_template_new_to_cluster = owner.model.target_revision == NEW
    has_had_dry_run = bool(workload.policy.admitted)  # then the API server's webhooks have added their containers
    return is_template_new_to_cluster and not has_had_dry_run and owner.factory.has_injected_containers()


def _replaces_immutable_object(workload: ReleaseWorkload) -> bool:
    """Whether the workload is a Job or a bare Pod, other than a hook, whose Pods give way to new ones."""
    owner = workload.owner
    has_pods_in_cluster = bool(owner.census.items)
    is_replaced = has_pods_in_cluster and owner.model.policy.strategy is Strategy.RECREATE
    return owner.census.key.kind in IMMUTABLE_KINDS and is_replaced and not workload.policy.is_hook


def _caveats_of_pod_scheduling(rehearsal: Rehearsal, pod: Item) -> Iterator[str]:
    """Yield the doubts about whether any scheduler takes up a new Pod."""
    if pod.gates:
        yield "its scheduling gates, which another controller must remove"
    yield from rehearsal.survey.creator.schedulers.caveats([pod])
