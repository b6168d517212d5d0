"""Words what a workload waits for when a rehearsal has come to rest, and what would end the wait.

When a drain or an upgrade finds that a workload is not done, it calls the function for what it sees, such as
`of_eviction`. That function follows the chain to its cause: a budget refuses an eviction, because a replacement is
Pending, because no Node has enough cpu. The fix is then for the last link: add a Node.

The texts about rollouts name no Node, because their caller may have no right to list Nodes.

A *rehearsal* plays a rollout or a drain once, on a copy of the cluster (the *fork*). An `owner` is a workload in that
rehearsal, with the model of its controller. The `Survey` has the fork, and the facts that all rehearsals share.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from berth.amounts import rounded
from berth.commands import command
from berth_server.api.simulation import Completion, StepForecast, StepResult
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.inspection.advice.proposals import nodes_to_uncordon, propose_tolerations
from berth_server.inspection.advice.rejections import OF_CLAIMS, VOLUME_REACH, NodeRejections
from berth_server.inspection.controllers.base import OwnedPod
from berth_server.inspection.controllers.eviction import BudgetModel
from berth_server.inspection.controllers.stateful_set import StatefulSetModel
from berth_server.inspection.simulate.forecast.participant import UNKNOWN_ROW, Participant, exists_in_cluster
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.messages import REMEDIES
from berth_server.kinds.pod.model.disks import ZONE
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by
from berth_server.kinds.pod.volumes.claims import claim_with_missing_class
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.item import Item
from berth_server.placement.cycle.resource_quotas import EXCEEDED_QUOTA
from berth_server.state.fork import Fork

COMPLETES: Final = StepForecast(Completion.COMPLETES)
_ADVICE_TO_RELAX: Final = "relax its requests or rules"
_BUDGET_REASON: Final = "DisruptionBudget"
_KINDS_FOR_CLAIMS: Final = (
    *("PersistentVolumeClaim", "PersistentVolume", "StorageClass"),
    *("ResourceClaim", "ResourceClaimTemplate", "DeviceClass"),
)
"""The kinds of objects that a Pod's volume claims and device claims may need."""

NO_ZONE: Final = ""
"""Stands for the zone of the Nodes without a zone label."""


def of_refusal(problem: str, fix: str) -> StepForecast:
    """Explain a rollout that does not start, because the API server refuses the new manifest."""
    return _stuck("UpdateRefused", f"the API server refuses the update: {problem}", fix)


def explain_stuck_controller(rehearsal: Rehearsal, owner: Participant) -> StepForecast:
    """Explain why a controller does not have the available Pods that it wants."""
    model = owner.model
    if owner.refusal is not None:  # the API server refuses to create its Pods
        fix = "raise the quota" if owner.refusal.reason == EXCEEDED_QUOTA else "correct the Pod template"
        return StepForecast(Completion.STUCK, owner.refusal, fix)
    if isinstance(model, StatefulSetModel) and model.is_looping:
        message = "the StatefulSet keeps creating a Pod from its earlier template, and deleting it again"
        return _stuck("OutdatedPod", message, "set updateStrategy.rollingUpdate.partition to 0")

    awaited_pod = model.awaited()  # None if all its Pods are available
    if _is_stuck_by_pause(owner, awaited_pod):
        return _stuck("Paused", "the Deployment is paused", "set spec.paused to false")
    if awaited_pod is None:
        message = "the Deployment cannot follow a change of its replicas while its last rollout is unfinished"
        return _stuck("UnfinishedRollout", message, "apply this release with the present replicas first")
    if _can_be_deleted(rehearsal, awaited_pod) and model.must_be_deleted(awaited_pod):
        return _of_outdated_pod(awaited_pod)
    return of_pod(rehearsal, awaited_pod)


def _is_stuck_by_pause(owner: Participant, awaited_pod: OwnedPod | None) -> bool:
    if not owner.model.policy.is_paused:
        return False
    # A pause holds back an update, but not the replacement of an evicted Pod. So in a drain, an unavailable Pod has
    # another cause than the pause.
    is_update = owner.result.step.update is not None
    return is_update or awaited_pod is None


def _can_be_deleted(rehearsal: Rehearsal, pod: OwnedPod) -> bool:
    """Whether a user could get rid of the Pod. One on a dead Node stays, and a terminating one is deleted already."""
    return exists_in_cluster(pod) and pod.node not in rehearsal.dead_nodes and not pod.is_terminating


def _of_outdated_pod(pod: OwnedPod) -> StepForecast:
    state = "not ready" if pod.node else "Pending"
    message = f"{_title(pod)} is {state} with an earlier template, and its controller does not replace it"
    return _stuck("OutdatedPod", message, f"delete {_title(pod)} once the new template is applied")


def of_pod(rehearsal: Rehearsal, pod: OwnedPod) -> StepForecast:
    """Explain why a Pod is not available."""
    title = _title(pod)
    if pod.node in rehearsal.dead_nodes:
        verb = "stop" if pod.is_terminating else "run"
        message = f"{title} cannot {verb}, because its Node does not respond"
        return _stuck("NodeUnreachable", message, "bring that Node back, or delete it once it is shut down")
    if pod.is_terminating:
        return _stuck("PodNotReady", f"{title} is stuck terminating", "check its finalizers and its kubelet")
    if use := rehearsal.pods_awaiting_volume.get(pod):  # the claim or the inline disk that it cannot attach
        volume = f"the ReadWriteOnce volume of claim {use.name}" if isinstance(use, ClaimUse) else "its disk"
        message = f"{title} cannot attach {volume}, which is in use on another Node"
        return _stuck("VolumeInUse", message, "use a ReadWriteMany volume, or a StatefulSet with a claim for each Pod")
    if pod.node:
        return _stuck("PodNotReady", f"{title} is not ready", "repair it; kubectl describe and logs show the cause")
    return _of_pending_pod(rehearsal, pod)


def _of_pending_pod(rehearsal: Rehearsal, pod: OwnedPod) -> StepForecast:
    if exists_in_cluster(pod) and (pod.item.gates or pod.item.group):
        awaited = "scheduling gates" if pod.item.gates else "group"
        why = command("berth why pod/{}", pod.item.name)
        return _stuck("PodNotReady", f"{_title(pod)} waits for its {awaited}", f"see {why}")

    owner = rehearsal.owner_of(pod)
    verdict = with_why_pending(rehearsal, owner.result, [pod]).last  # the verdict on this Pod
    if pod.item.kind != POD:  # a Run
        return StepForecast(Completion.STUCK, verdict, "add a Runtime Pod that it fits on, or lower its requests")

    # The verdict has only the first rejection of each Node, which often hides the one that matters.
    cycle = rehearsal.survey.placer.evaluation(pod.item).cycle
    rejections = NodeRejections(cycle, cycle.codes_by_filter())
    if fix := _fix_for_claims(rejections):  # no Node would help
        return StepForecast(Completion.STUCK, verdict, fix)
    if owner.daemon_row(pod) is not None:  # a DaemonSet's Pod can use no other Node
        return StepForecast(Completion.STUCK, verdict, f"free capacity on the Pod's own Node, or {_ADVICE_TO_RELAX}")
    is_update = owner.result.step.update is not None  # a drain cordons on purpose
    if is_update and nodes_to_uncordon(rejections):
        return StepForecast(Completion.STUCK, verdict, "uncordon a Node; only a cordon keeps the Pod from one")
    other_fix = _fix_without_new_node(rejections)  # first, because trying new Nodes outdates `rejections`
    return _with_advice_on_new_node(verdict, _zones_that_help(rehearsal.survey, owner, pod, verdict), other_fix)


def _fix_for_claims(rejections: NodeRejections) -> str:
    if problem := claim_with_missing_class(rejections.item, rejections.view):
        return f"{problem}; create that class, or name another"
    for reason in OF_CLAIMS:
        if rejections.rejected_for([reason]).any():
            return f"the Pod needs {REMEDIES[reason]}"
    return ""


def _fix_without_new_node(rejections: NodeRejections) -> str:
    if any(propose_tolerations(rejections)):
        return "give the Pod a toleration for the taint that keeps it from a Node"
    for reason in VOLUME_REACH:
        if (rejections.rejected_for([reason]) & ~rejections.rejected_for_other_than(VOLUME_REACH)).any():
            return f"the Pod needs {REMEDIES[reason]}"
    return _ADVICE_TO_RELAX


def _zones_that_help(survey: Survey, owner: Participant, pod: OwnedPod, verdict: Verdict) -> set[str]:
    """Return the zones in which a new Node would take the Pod. All rehearsals share a cache of these."""
    cache_key = (owner.census.key, verdict.reason)
    if cache_key not in survey.helpful_zones:
        survey.helpful_zones[cache_key] = zones_for_new_node(survey, pod.item)
    return survey.helpful_zones[cache_key]


def _with_advice_on_new_node(verdict: Verdict, zones: set[str], other_fix: str) -> StepForecast:
    """Explain a Pod that fits nowhere. Advise a new Node only if there are `zones` in which that would help."""
    if not zones:
        is_tied_by_volume = verdict.reason in VOLUME_REACH
        fix = f"the Pod needs {REMEDIES[verdict.reason]}" if is_tied_by_volume else other_fix
        return StepForecast(Completion.STUCK, verdict, f"{fix}; one more Node like the present ones would not help")
    anywhere = f"add a Node that the Pod fits on, or {_ADVICE_TO_RELAX}"
    in_zone = f"add a Node in zone {join_first_few(sorted(zones), ' or ')}, or {_ADVICE_TO_RELAX}"
    fix = anywhere if NO_ZONE in zones else in_zone
    # A caller who may not list Nodes gets `public_fix`, which names no zone.
    return StepForecast(Completion.STUCK, verdict, fix, public_fix=anywhere)


def with_fix_for_early_hook(result: StepResult, survey: Survey, pod: Item) -> StepResult:
    """Correct the fix of a pre-upgrade hook that fails only because the release's other objects come after it.

    For example, a migration Job mounts a claim that the same release creates. Helm runs the Job before it creates the
    claim. `pod` is the hook's Pod as admitted with the release's objects. If the API server would refuse that Pod too,
    the hook keeps its own fix.
    """
    forecast = result.forecast
    if forecast is None or not _hook_runs_too_early(forecast.verdict, survey, pod):
        return result
    fix = "the hook runs before the release's claims, classes and quotas; apply those it needs in an earlier release"
    return replace(result, forecast=replace(forecast, fix=fix))


def _hook_runs_too_early(verdict: Verdict, survey: Survey, pod: Item) -> bool:
    if verdict.code is VerdictCode.REFUSED:
        # The API server has refused the hook's Pod. Would it accept the Pod now that the release's objects are there?
        return survey.creator.admission.refusal([pod]) is None
    if verdict.reason in OF_CLAIMS:
        return any(kind in _KINDS_FOR_CLAIMS for kind in _kinds_created_by_release(survey))
    return False


def _kinds_created_by_release(survey: Survey) -> set[str]:
    """Return the kinds, such as StorageClass, of the release's objects that the cluster does not have yet."""
    new_keys = [key for key, before in survey.objects_before_request.items() if before is None]
    return {object_kind for _item_kind, object_kind, _namespace, _name in new_keys}


def with_why_pending(rehearsal: Rehearsal, result: StepResult, pending: Sequence[OwnedPod]) -> StepResult:
    """Add to a result why Pods of one workload fit nowhere."""
    owner = rehearsal.owner_of(pending[0])
    # An item with `admitted` is checked against the quotas as a new Pod. But this Pod was charged when it was created,
    # and would count twice.
    item = replace(pending[0].item, admitted=None)
    own_rows = _daemon_rows(owner, pending)
    may_preempt = rehearsal.scheduler.preempts(item)
    return rehearsal.survey.placer.explain_rejection(result, item, own_rows, may_preempt=may_preempt)


def _daemon_rows(owner: Participant, pods: Sequence[OwnedPod]) -> list[int]:
    """Return the rows of the Nodes that a DaemonSet's Pods are meant for. Other workloads have none."""
    rows = []
    for pod in pods:
        row = owner.daemon_row(pod)
        if row is not None and row != UNKNOWN_ROW:
            rows.append(row)
    return rows


def of_eviction(rehearsal: Rehearsal, pod: OwnedPod, budgets: Sequence[BudgetModel]) -> StepForecast:
    """Explain why the Eviction API refuses a Pod. `budgets` are those that select the Pod."""
    if len(budgets) > 1:
        names = " and ".join(budget.name for budget in budgets[:2])
        message = f"{_title(pod)} cannot be evicted, because it has several PodDisruptionBudgets: {names}"
        return _stuck(_BUDGET_REASON, message, "let only one of them select it")

    (budget,) = budgets
    refusal = f"PodDisruptionBudget {budget.name} refuses the eviction of {_title(pod)}"
    if budget.budget.is_failing:  # as when the controller of its Pods has no scale
        return _stuck(
            _BUDGET_REASON, f"{refusal}: it cannot count its Pods", "give the budget a number as its minAvailable"
        )

    verb = "is" if budget.healthy == 1 else "are"
    message = f"{refusal}: {budget.needed} must stay ready, and {budget.healthy} {verb}"
    if not pod.is_ready:
        return _stuck(_BUDGET_REASON, message, "set the budget's unhealthyPodEvictionPolicy to AlwaysAllow")
    return _of_exhausted_budget(rehearsal, rehearsal.owner_of(pod), budget, message)


def _of_exhausted_budget(rehearsal: Rehearsal, owner: Participant, budget: BudgetModel, message: str) -> StepForecast:
    """Explain a budget with too few ready Pods. If it only waits for another Pod, the fix is for that Pod."""
    if owner.refusal is not None:
        cause = explain_stuck_controller(rehearsal, owner)
        return _stuck(_BUDGET_REASON, f"{message}; a Pod is missing, and {cause.verdict.message}", cause.fix)

    unavailable_pods = [pod for pod in budget.pods if not pod.is_available]
    needs_every_pod = budget.needed >= budget.expected  # then it refuses even if all its Pods are ready
    if not unavailable_pods or needs_every_pod:
        return _stuck(_BUDGET_REASON, message, "relax the budget, so that one more Pod may be unavailable")

    awaited_pod = unavailable_pods[0]
    cause = of_pod(rehearsal, awaited_pod)
    pending_note = "" if awaited_pod.node else f"{_title(awaited_pod)} is Pending: "
    return _stuck(_BUDGET_REASON, f"{message}; {pending_note}{cause.verdict.message}", cause.fix)


def of_bare_pod(pod: OwnedPod) -> StepForecast:
    """Explain that `kubectl drain` does not start, because the Pod has no controller."""
    message = f"kubectl drain refuses to start, because {_title(pod)} has no controller"
    return _stuck("NoController", message, "move it by hand, or drain with --force, which deletes it for good")


def of_failing_job(name: str) -> StepForecast:
    """Explain a Job that does not survive its evictions."""
    message = f"Job {name} fails, because an evicted Pod counts as a failure and no retry is left"
    return _stuck(
        "JobFails", message, "wait for its end; give new Jobs a podFailurePolicy that ignores DisruptionTarget"
    )


def of_return(pod: OwnedPod) -> StepForecast:
    """Explain a replacement that was placed on a drained Node again."""
    message = f"{_title(pod)} goes to the drained Node {pod.node}, because a cordon does not keep it away"
    template_names_node = pod.item.admitted is not None and pod.item.admitted.pinned_to
    if template_names_node:
        return _stuck("PodReturns", message, "remove nodeName from its template")
    return _stuck(
        "PodReturns", message, "narrow its tolerations, so that none matches node.kubernetes.io/unschedulable"
    )


def _stuck(reason: str, message: str, fix: str) -> StepForecast:
    return StepForecast(Completion.STUCK, Verdict(VerdictCode.UNSCHEDULABLE, reason, message), fix)


def _title(pod: OwnedPod) -> str:
    """Name a Pod for a message. A Pod that the rehearsal has created has no name that a user knows."""
    return f"{pod.item.kind} {pod.item.name}" if exists_in_cluster(pod) else f"a new {pod.item.kind}"


# --- whether a new Node would help ------------------------------------------------------------------------------------


def zones_for_new_node(survey: Survey, pod: Item) -> set[str]:
    """Return the zones in which a new Node like an existing one would take the Pod.

    Nodes are of one sort if they have the same zone, taints and size. An empty copy of each sort is added to the fork
    for a moment, and the filters are asked. For a Pod whose volume is in zone b, only the copies in zone b pass.
    """
    fork = survey.fork
    simulation = survey.reader.kind(pod).simulation
    new_nodes = []
    related_objects = []
    for model in _one_of_each_sort(fork, pod):
        copy, objects_of_copy = simulation.replica(model, f"{model.name}-tried", fork.related)
        capacity = _capacity_beside_daemons(fork, model)
        # `unavailable=0` makes the copy available, even if its model is not.
        new_nodes.append(replace(copy, uid=f"tried:{model.uid}", unavailable=0, capacity=capacity))
        related_objects += list(objects_of_copy)

    with fork.with_candidates(new_nodes, related_objects):
        is_feasible = survey.placer.evaluation(pod).codes == 0
        row_of_uid = fork.view(pod).columns.row_of_uid
        return {_zone(node) for node in new_nodes if is_feasible[row_of_uid[node.uid]]}


def _one_of_each_sort(fork: Fork, pod: Item) -> list[Candidate]:
    """Return one Node for each zone, set of taints and size, among the Nodes that the Pod selects."""
    view = fork.view(pod)
    selected_rows = np.flatnonzero(nodes_selected_by(view, needs_of(pod)))
    first_of_sort: dict[tuple[object, ...], Candidate] = {}
    for row in selected_rows:
        node = fork.candidates[view.columns.uids[row]]
        sort = (_zone(node), facts_of(node).taints, _rounded_size(node, pod))
        first_of_sort.setdefault(sort, node)
    return list(first_of_sort.values())


def _rounded_size(node: Candidate, pod: Item) -> tuple[object, ...]:
    """Return the Node's capacity for what the Pod requests, rounded because equal machines differ by a few KiB."""
    capacity = node.capacity or {}
    return tuple(rounded(pod.kind, resource, capacity.get(resource, 0)) for resource, _ in pod.requests)


def _capacity_beside_daemons(fork: Fork, node: Candidate) -> dict[str, int]:
    """Return the Node's capacity less the requests of its DaemonSet Pods, which a new Node would run too."""
    free = Counter(node.capacity)
    for item in fork.items_placed_on(node.uid):
        if item.is_daemon:
            free -= Counter(dict(item.requests))
    return dict(free)


def _zone(node: Candidate) -> str:
    return (node.labels or {}).get(ZONE, NO_ZONE)
