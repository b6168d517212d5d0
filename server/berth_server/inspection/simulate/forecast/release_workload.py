"""Takes one workload of a release through a rehearsed upgrade, from its manifest to its result.

`upgrade` keeps a `ReleaseWorkload` for each Deployment, StatefulSet, DaemonSet, Job or hook of the release. It has what
the manifest asks for, and what the rehearsal has found out so far. `apply_manifest` starts the rollout, as
`kubectl apply` would, and `build_workload_result` reports how it has ended.

A *rehearsal* plays a rollout or a drain once, on a copy of the cluster (the *fork*). An `owner` is a workload in that
rehearsal, with the model of its controller. Its *census* has the Pods and templates from before the upgrade. A
*revision* names one version of the template.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Completion, RolloutResult, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.base import IndexedModel
from berth_server.inspection.controllers.daemon_set import DaemonSetModel
from berth_server.inspection.controllers.initial_models import MAX_REPLICAS
from berth_server.inspection.controllers.merging import keep_omitted
from berth_server.inspection.controllers.refusals import refusal_of_update
from berth_server.inspection.simulate.creator import check_replicas
from berth_server.inspection.simulate.existing import OLD_LIMITS
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest, resembles
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.simulation.daemon_nodes import daemon_candidates
from berth_server.kinds.pod.volumes.claims import claim_with_missing_class
from berth_server.objects.item import Item
from berth_server.objects.template import at
from berth_server.objects.updates import ReleasePhase, Strategy, UpdatePolicy

_IMMUTABLE_KINDS: Final = ("Job", POD)
"""The kinds whose Pod template cannot be changed."""
# For a template that has no revision in the cluster, these stand in for the hash in the Pods' revision label.
_HASH_AFTER_DRY_RUN: Final = "admitted"
_HASH_WITH_KEPT_RULES: Final = "merged"

# Caveats. Each names what Berth did not evaluate.
_ON_DELETE: Final = "the new template for the Pods that run; its controller does not replace them"
_INJECTED: Final = "the containers that a webhook adds; the running Pods have more than their template"


@dataclass
class ReleaseWorkload:
    """One workload of the release. `progress` is set whenever `forecast` is, and describes the same moment.

    Attributes:
        step: The workload's step in the request.
        manifest: The manifest of its new Pods.
        policy: Its update strategy, and its phase in the release.
        owner: Its controller in the rehearsal.
        new_pod: A new Pod as the API server would admit it.
        wanted: The number of Pods that it is to have.
        bound_before: The number of its Pods that were bound before the upgrade.
        replaces_pods: Whether any bound Pod has to give way to the new template.
        forecast: Whether it completes, or what blocks it. None until that is known.
        progress: How far its rollout had got.
        early_result: The result of a Job or a hook, taken before its Pods are removed or the cluster changes.
    """

    step: Step
    manifest: HypotheticalItem
    policy: UpdatePolicy
    owner: Participant
    new_pod: Item
    wanted: int
    bound_before: int
    replaces_pods: bool = False
    forecast: StepForecast | None = None
    progress: RolloutResult | None = None
    early_result: StepResult | None = None

    @property
    def is_job(self) -> bool:
        """Whether the workload is of the kind Job."""
        return self.owner.census.key.kind == "Job"

    @property
    def completes(self) -> bool:
        """Whether a forecast has been recorded, and says that the workload completes."""
        return self.forecast is blockers.COMPLETES

    def awaits_pod_deletion(self) -> bool:
        """Whether the release brings a new template that the running Pods get only if somebody deletes them."""
        model = self.owner.model
        has_old_pods = any(pod.revision != model.target_revision for pod in model.active)
        is_new_template = model.target_revision not in self.owner.census.stored
        return self.policy.strategy is Strategy.ON_DELETE and has_old_pods and is_new_template

    def record_forecast(self, rehearsal: Rehearsal) -> None:
        """Note whether the workload is complete now, or what blocks it. An earlier forecast stays."""
        if self.forecast is not None:
            return
        if self.owner.model.is_complete:
            self.set_forecast(blockers.COMPLETES)
        else:
            self.set_forecast(blockers.explain_stuck_controller(rehearsal, self.owner))

    def set_forecast(self, forecast: StepForecast) -> None:
        """Store a forecast, together with how far the rollout has got."""
        self.progress = self.current_progress(forecast.verdict)
        self.forecast = forecast

    def current_progress(self, verdict: Verdict) -> RolloutResult:
        """Return how far the rollout has got now."""
        model = self.owner.model
        limits = model.limits
        return RolloutResult(
            completes=not verdict.is_negative,
            replaces_pods=self.replaces_pods,
            updated=model.updated,
            max_surge=min(limits.max_surge, model.wanted),
            max_unavailable=min(limits.max_unavailable, model.wanted),
            verdict=verdict,
        )


# --- applying the manifest --------------------------------------------------------------------------------------------


def apply_manifest(rehearsal: Rehearsal, workload: ReleaseWorkload) -> None:
    """Give the controller its new spec. Its Pods change only when the rehearsal next settles.

    The main question is whether the manifest brings a new Pod template, because only then are the Pods replaced. The
    revision NEW stands for a template that the cluster has not seen.

    Berth cannot always tell. It then asks `Chance.assumes`, which answers True in some rehearsals and False in others.
    """
    _maybe_keep_omitted_rules(rehearsal, workload)

    if workload.owner.census.key.kind not in _IMMUTABLE_KINDS:
        _apply(rehearsal, workload, workload.policy, _find_target_revision(rehearsal, workload))
    elif _seems_unchanged(workload):
        _apply_unchanged_job_or_pod(rehearsal, workload)
    else:  # a changed Job or Pod can only be replaced as a whole
        _apply(rehearsal, workload, workload.policy, NEW)


def _apply_unchanged_job_or_pod(rehearsal: Rehearsal, workload: ReleaseWorkload) -> None:
    """Let a Job or Pod keep the Pods that it has. With ON_DELETE, a model replaces no Pod for its revision."""
    keeping_pods = replace(workload.policy, strategy=Strategy.ON_DELETE)
    _prevent_rerun_after_success(workload)
    _apply(rehearsal, workload, keeping_pods, NEW)


def _apply(rehearsal: Rehearsal, workload: ReleaseWorkload, policy: UpdatePolicy, target_revision: str) -> None:
    """Update the controller, note whether the API server would refuse that, and queue the controller's sync."""
    _update_controller(rehearsal, workload, policy, target_revision)

    # The rehearsal goes on even if the API server would refuse the update, to tell whether the result would fit.
    refusal = refusal_of_update(workload.owner.census, policy, rehearsal.chance)
    if refusal:
        workload.set_forecast(blockers.of_refusal(*refusal))
    rehearsal.queue_sync(workload.owner)


def manifest_after_dry_run(policy: UpdatePolicy, manifest: HypotheticalItem) -> HypotheticalItem | None:
    """Return the manifest of a workload's Pods as a dry run on the real API server gave it, or None without one."""
    if not policy.admitted:
        return None
    original_metadata = at(msgspec.json.decode(manifest.manifest), "metadata")
    metadata = {"name": original_metadata.get("name"), "namespace": manifest.namespace}
    # `policy.admitted` has the workload's kind and spec after the dry run, but no metadata.
    admitted_workload = msgspec.json.decode(policy.admitted)
    return pod_manifest(admitted_workload | {"metadata": metadata}, _HASH_AFTER_DRY_RUN)


def _maybe_keep_omitted_rules(rehearsal: Rehearsal, workload: ReleaseWorkload) -> None:
    """Let chance decide whether the workload keeps the placement rules that its new manifest lacks.

    For example, the running template has a nodeSelector. An upgrade keeps the field if somebody has added it by hand,
    but drops it if the last release had set it. Berth cannot tell which is the case.
    """
    policy = workload.policy
    census = workload.owner.census
    if policy.is_merged:
        return  # the manifest comes from an API server, and has such fields already
    if policy.is_hook or census.newest is None:
        return  # there is no running template to take the fields from

    merged_template = msgspec.json.decode(policy.template)
    running_spec = at(census.newest.spec.template, "spec")
    copied_fields = keep_omitted(at(merged_template, "spec"), running_spec)  # copies them into `merged_template`
    omitted = ", ".join(copied_fields)
    if not omitted:
        return
    question = f"whether {census.key.name} loses its {omitted}; an upgrade keeps what was set by hand (see --helm)"
    loses_rules = rehearsal.chance.assumes(question)
    if loses_rules:
        return

    metadata = {"name": census.key.name, "namespace": census.key.namespace}
    spec = msgspec.json.decode(policy.spec) | {"template": merged_template}
    workload.manifest = pod_manifest(
        {"kind": census.key.kind, "metadata": metadata, "spec": spec}, _HASH_WITH_KEPT_RULES
    )
    workload.policy = replace(policy, template=msgspec.json.encode(merged_template))


def _find_target_revision(rehearsal: Rehearsal, workload: ReleaseWorkload) -> str:
    """Return the existing revision that has the manifest's template, or else NEW."""
    census = workload.owner.census
    stored_revision = census.revision_with_template(workload.policy.template)
    if stored_revision:
        return stored_revision

    # Of some revisions Berth knows only the Pods, and not the template, as in the rollback of a StatefulSet. If those
    # Pods look like the new ones, chance decides whether the template is the same.
    for revision, pods in census.by_revision.items():
        newest_pod = pods[-1]
        is_template_unknown = workload.owner.factory.typical_pod(revision) is None
        if is_template_unknown and resembles(newest_pod, workload.new_pod):
            question = f"whether Pod {newest_pod.name} has this template already, which Berth cannot see"
            if rehearsal.chance.assumes(question):
                return revision
    return NEW


def _seems_unchanged(workload: ReleaseWorkload) -> bool:
    """Whether a Job or Pod is applied with the rollouts, not before or after, and all its Pods look like new ones."""
    is_applied_with_rollouts = workload.policy.phase is ReleasePhase.ROLLOUT
    return is_applied_with_rollouts and all(resembles(pod, workload.new_pod) for pod in workload.owner.census.items)


def _prevent_rerun_after_success(workload: ReleaseWorkload) -> None:
    """Let a Job with a succeeded Pod want no more Pods than it still has."""
    owner = workload.owner
    if any(pod.succeeded for pod in owner.census.items):
        workload.wanted = min(workload.wanted, len(owner.model.active))


def _update_controller(
    rehearsal: Rehearsal, workload: ReleaseWorkload, policy: UpdatePolicy, target_revision: str
) -> None:
    """Store the new template and the new spec, and note whether a bound Pod has to be replaced."""
    manifest = manifest_after_dry_run(policy, workload.manifest) or workload.manifest
    workload.owner.factory.set_template(target_revision, manifest, workload.step.manifest_field)

    model = workload.owner.model
    model.apply(policy, min(workload.wanted, MAX_REPLICAS), target_revision)
    if isinstance(model, DaemonSetModel):
        _select_daemon_nodes(rehearsal, workload, model)

    old_bound_pods = (pod for pod in model.active if pod.node and pod.revision != target_revision)
    workload.replaces_pods = any(not model.keeps(pod) for pod in old_bound_pods)


def _select_daemon_nodes(rehearsal: Rehearsal, workload: ReleaseWorkload, model: DaemonSetModel) -> None:
    """Find the Nodes for a DaemonSet's new template. Their number is the number of Pods that it wants."""
    survey = rehearsal.survey
    field = workload.step.manifest_field
    # The controller selects the Nodes before admission adds anything, so `workload.new_pod` is of no use here.
    pod = survey.reader.translate(workload.manifest, field)
    view = survey.fork.view(pod)
    rows_for_new_pods = daemon_candidates(pod, view)
    rows_where_pods_may_stay = daemon_candidates(pod, view, is_running=True)
    model.select(rows_for_new_pods, rows_where_pods_may_stay)

    workload.wanted = model.wanted
    check_replicas(workload.manifest, model.wanted, field)


# --- reporting the result ---------------------------------------------------------------------------------------------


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
    if _replaces_existing_job(workload):
        yield "whether the old Job is deleted first; its template cannot be changed"


def _may_lack_injected_containers(workload: ReleaseWorkload) -> bool:
    """Whether a webhook has added containers, such as a sidecar, to the running Pods, and the new Pods lack them."""
    owner = workload.owner
    is_template_new_to_cluster = owner.model.target_revision == NEW
    has_had_dry_run = bool(workload.policy.admitted)  # then the API server's webhooks have added their containers
    return is_template_new_to_cluster and not has_had_dry_run and owner.factory.has_injected_containers()


def _replaces_existing_job(workload: ReleaseWorkload) -> bool:
    """Whether the workload is a Job, other than a hook, whose Pods in the cluster give way to new ones."""
    owner = workload.owner
    has_pods_in_cluster = bool(owner.census.items)
    is_replaced = has_pods_in_cluster and owner.model.policy.strategy is Strategy.RECREATE
    return workload.is_job and is_replaced and not workload.policy.is_hook


def _caveats_of_pod_scheduling(rehearsal: Rehearsal, pod: Item) -> Iterator[str]:
    """Yield the doubts about whether any scheduler takes up a new Pod."""
    survey = rehearsal.survey
    if pod.gates:
        yield "its scheduling gates, which another controller must remove"

    known_schedulers = {*survey.running_schedulers, *survey.reader.kind(pod).schedulers}
    if pod.scheduler not in known_schedulers:
        yield f"whether the scheduler {pod.scheduler} runs; no running Pod names it"
