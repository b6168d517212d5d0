"""Applies the manifest of one workload of a release in a rehearsed upgrade.

`upgrade` keeps a `ReleaseWorkload` for each Deployment, StatefulSet, DaemonSet, Job or hook of the release. It has what
the manifest asks for, and what the rehearsal has found out so far. `apply_manifest` starts the rollout, as
`kubectl apply` would, and `upgrade_results` reports how it has ended.

A *rehearsal* plays a rollout or a drain once, on a copy of the cluster (the *fork*). An `owner` is a workload in that
rehearsal, with the model of its controller. Its *census* has the Pods and templates from before the upgrade. A
*revision* names one version of the template.
"""

from dataclasses import dataclass, replace
from typing import Final

import msgspec

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import RolloutResult, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.daemon_set import DaemonSetModel
from berth_server.inspection.controllers.initial_models import MAX_REPLICAS
from berth_server.inspection.controllers.merging import keep_omitted
from berth_server.inspection.controllers.refusals import refusal_of_update
from berth_server.inspection.simulate.creator import check_replicas
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest, resembles
from berth_server.kinds.pod.plugins.nodes import daemon_candidates
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.objects.json_values import at
from berth_server.objects.updates import ReleasePhase, Strategy, UpdatePolicy

IMMUTABLE_KINDS: Final = ("Job", POD)
"""The kinds whose Pod template cannot be changed."""
# For a template that has no revision in the cluster, these stand in for the hash in the Pods' revision label.
_HASH_AFTER_DRY_RUN: Final = "admitted"
_HASH_WITH_KEPT_RULES: Final = "merged"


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


def apply_manifest(rehearsal: Rehearsal, workload: ReleaseWorkload) -> None:
    """Give the controller its new spec. Its Pods change only when the rehearsal next runs.

    The main question is whether the manifest brings a new Pod template, because only then are the Pods replaced. The
    revision NEW stands for a template that the cluster has not seen.

    Berth cannot always tell. It then asks `Chance.assumes`, which answers True in some rehearsals and False in others.
    """
    _maybe_keep_omitted_rules(rehearsal, workload)

    if workload.owner.census.key.kind not in IMMUTABLE_KINDS:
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
