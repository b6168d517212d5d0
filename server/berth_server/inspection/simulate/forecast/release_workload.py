"""The record of one workload of a release, while a rehearsal plays the release's upgrade.

`upgrade` keeps a record for each Deployment, StatefulSet, DaemonSet, Job or hook of the release. The record has what
the manifest asks for, and what the rehearsal has found out so far.
"""

from dataclasses import dataclass

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import RolloutResult, Step, StepForecast, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.objects.item import Item
from berth_server.objects.updates import Strategy, UpdatePolicy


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
