"""Reports how one workload has come out of a rehearsed upgrade.

The result says how many of the wanted Pods have a Node, why the others have none, and what the rehearsal could not
take into account (its caveats).
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from berth_server.api.simulation import StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.existing import OLD_LIMITS
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.release_workload import ReleaseWorkload
from berth_server.inspection.simulate.forecast.templates import NEW
from berth_server.kinds.pod.controllers.slotted import SlottedModel
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.item import Item
from berth_server.objects.updates import ReleasePhase, Strategy

# Caveats. Each names what Berth did not evaluate.
_ON_DELETE: Final = "the new template for the Pods that run; its controller does not replace them"
_INJECTED: Final = "the containers that a webhook adds; the running Pods have more than their template"


async def build_workload_result(
    rehearsal: Rehearsal, workload: ReleaseWorkload, failure: Verdict | None = None
) -> StepResult:
    """Return the workload's result as of now. `failure` is why the rehearsal was broken off, if it was."""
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
    is_unfinished = workload.forecast is None or lacks_pods
    if failure is not None and is_unfinished:
        result = replace(result, last=failure)
        workload.progress = workload.progress or workload.current_progress(failure)
    elif pending_pods:
        result = blockers.with_why_pending(rehearsal, result, pending_pods)
    elif lacks_pods and workload.forecast is not None:
        result = replace(result, last=owner.refusal or workload.forecast.verdict)

    return replace(
        result,
        placed=len(placements),
        items_placed=len(placements),
        placements=Counter(placements),
        caveats=[*result.caveats, *_rehearsal_caveats(rehearsal, workload)],
        existing=workload.bound_before,
        rollout=workload.progress if workload.bound_before else None,
        forecast=workload.forecast,
    )


async def _with_scheduling_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload, result: StepResult) -> StepResult:
    """Add the scheduling caveats of one new Pod to the result."""
    placer = rehearsal.survey.placer
    pod = await _choose_pod_for_caveats(rehearsal, workload)
    with_caveats = await placer.with_scheduling_caveats(result, pod)
    return replace(with_caveats, last=placer.verdict_if_placed(pod))


async def _choose_pod_for_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Item:
    """Return a new Pod of the workload. If the Pods differ in their claims, prefer the first that has caveats."""
    survey = rehearsal.survey
    # The Pods that the rehearsal has created have no UID. Equal ones share a single item, which is looked at once.
    created_items = [pod.item for pod in workload.owner.model.pods if not pod.item.uid]
    distinct_items = {id(item): item for item in created_items}

    last_item = workload.new_pod  # stays if the rehearsal has created no Pod
    async for item in survey.limits.pause.each(distinct_items.values()):
        if not workload.manifest.has_claims or survey.placer.evaluation(item).caveats():
            return item
        last_item = item
    return last_item


def _rehearsal_caveats(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Iterator[str]:
    """Yield what the rehearsal could not take into account for a workload."""
    owner = workload.owner
    yield from owner.factory.caveats

    # For these two kinds, some rehearsals play the deletion of the old Pods.
    is_stateful_set_or_daemon_set = isinstance(owner.model, SlottedModel)
    if workload.awaits_pod_deletion() and not is_stateful_set_or_daemon_set:
        yield _ON_DELETE

    if owner.created and workload.new_pod.kind == POD:
        yield from _caveats_of_pod_creation(rehearsal, workload)
        yield from _caveats_of_pod_scheduling(rehearsal, workload.new_pod)


def _caveats_of_pod_creation(rehearsal: Rehearsal, workload: ReleaseWorkload) -> Iterator[str]:
    """Yield the doubts about whether, and in what form, the new Pods are created."""
    owner = workload.owner
    if rehearsal.survey.creator.admission.is_in_doubt:  # an estimate of what the old Pods free has mattered for a quota
        yield OLD_LIMITS

    has_asked_webhooks = bool(workload.policy.admitted)
    if owner.model.target == NEW and not has_asked_webhooks and owner.factory.has_injected_containers():
        yield _INJECTED

    is_replaced = owner.census.items and owner.model.policy.strategy is Strategy.RECREATE
    if workload.is_job and is_replaced and not workload.policy.is_hook:
        yield "whether the old Job is deleted first; its template cannot be changed"


def _caveats_of_pod_scheduling(rehearsal: Rehearsal, pod: Item) -> Iterator[str]:
    """Yield the doubts about whether any scheduler takes up a new Pod."""
    survey = rehearsal.survey
    if pod.gates:
        yield "its scheduling gates, which another controller must remove"

    known_schedulers = {*survey.running_schedulers, *survey.reader.kind(pod).schedulers}
    if pod.scheduler not in known_schedulers:
        yield f"whether the scheduler {pod.scheduler} runs; no running Pod names it"
