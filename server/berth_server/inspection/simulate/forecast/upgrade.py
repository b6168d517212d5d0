"""Plays the upgrade of a release in a rehearsal. `forecaster` calls `prepare`, `play` and `results`, in that order.

A release is the set of manifests in a request, and each of its workloads is one step. They start in Helm's order:

1. The pre-upgrade hooks, one after another.
2. All ordinary workloads together, so that their rollouts compete for the free capacity.
3. The post-upgrade hooks, and then one Job of each CronJob, one after another.

For example, a release has a migration Job of 2 cpu as a pre-upgrade hook, and a Deployment whose surge Pod needs 2 cpu.
With 2 cpu free it completes, because the Job has ended before the Deployment starts.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import RolloutResult, Step, StepForecast, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.creator import check_replicas
from berth_server.inspection.simulate.existing import OLD_LIMITS
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.rehearsal import Participant, Rehearsal
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest, resembles
from berth_server.kinds.pod.controllers.base import SlottedModel
from berth_server.kinds.pod.controllers.census import MAX_REPLICAS, OwnerKey
from berth_server.kinds.pod.controllers.daemon_set import DaemonSetModel
from berth_server.kinds.pod.controllers.merging import keep_omitted
from berth_server.kinds.pod.controllers.refusals import refusal_of_update
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.simulation.changes import daemon_candidates
from berth_server.objects.item import Item
from berth_server.objects.template import at
from berth_server.objects.updates import IntOrPercent, ReleasePhase, Strategy, UpdatePolicy

# Caveats. Each names what Berth did not evaluate.
_ON_DELETE: Final = "the new template for the Pods that run; its controller does not replace them"
_INJECTED: Final = "the containers that a webhook adds; the running Pods have more than their template"

_IMMUTABLE: Final = ("Job", POD)
"""The kinds whose Pod template cannot be changed."""


@dataclass
class _Rollout:
    """One workload of the release, also a Job or a hook, and what the rehearsal has found out about it so far.

    Attributes:
        step: The workload's step in the request.
        what: The manifest of its new Pods.
        policy: Its strategy, and its phase in the release.
        owner: Its controller in the rehearsal.
        template: A new Pod as the API server would admit it.
        wanted: The number of Pods that it is to have.
        existing: The number of its Pods that were bound before the upgrade.
        replaces: Whether any bound Pod has to give way to the new template.
        forecast: Whether it completes, or what blocks it. None until that is known.
        progress: How far it had got when `forecast` was set.
        result: Set early for a Job or a hook, before its Pods are removed or the cluster changes.
    """

    step: Step
    what: HypotheticalItem
    policy: UpdatePolicy
    owner: Participant
    template: Item
    wanted: int
    existing: int
    replaces: bool = False
    forecast: StepForecast | None = None
    progress: RolloutResult | None = None
    result: StepResult | None = None


class UpgradeRehearsal:
    """The upgrade in one rehearsal. It gets only the steps whose controllers Berth has a model of."""

    def __init__(self, rehearsal: Rehearsal) -> None:
        self._rehearsal = rehearsal
        self._survey = rehearsal.survey
        self._rollouts: list[_Rollout] = []

    async def prepare(self, steps: Sequence[Step]) -> None:
        """Let the workload of each step join the rehearsal, still unchanged. Raises PlacementError INVALID_FIELD."""
        taken = set()
        async for step in self._survey.limits.pause.each(steps):
            assert isinstance(step.what, HypotheticalItem)
            assert step.update is not None
            key = OwnerKey.of(step.what.namespace, (step.what.source,))
            # Two manifests without a name are two workloads.
            owner = await self._rehearsal.join(key._replace(name=step.field) if key in taken else key)
            taken.add(key)
            template = owner.factory.admitted(step.what, step.manifest_field)
            owner.result = StepResult(step, StepName.of(template), [template.pool])
            owner.is_asked_about = True  # as opposed to a workload that only competes for capacity
            if admitted := _admitted_pods(step.update, step.what):
                template = owner.factory.admitted(admitted, step.manifest_field)
            # An autoscaler keeps the present number of Pods, if that is above the manifest's.
            wanted = max(step.requested, owner.model.wanted) if step.autoscaled else step.requested
            if step.update.phase is ReleasePhase.NEVER:  # such as an install hook, or a suspended Job
                wanted = 0
            elif key.kind == "StatefulSet":
                # Each replica gets claims of its own, so refuse a number that would create too many.
                check_replicas(step.what, min(wanted, MAX_REPLICAS), f"{step.manifest_field}.spec.replicas")
            existing = sum(bool(pod.node) for pod in owner.model.active)
            self._rollouts.append(_Rollout(step, step.what, step.update, owner, template, wanted, existing))

    async def play(self, place_others: Callable[[], Awaitable[None]], *, forces_stuck_rollouts: bool) -> None:
        """Apply the release, and record how each workload ends.

        `place_others` places the steps without a model, such as gangs. With `forces_stuck_rollouts`, a stuck rollout is
        then forced to its end, to find out whether its final Pods would fit.
        """
        each = self._survey.limits.pause.each
        await self._run_first_hooks()

        # A DaemonSet (a step that is `per_candidate`) has no other Node to go to, so it gets the free capacity first,
        # unless the timing varies.
        rollouts = sorted(self._of_phase(ReleasePhase.ROLLOUT), key=lambda rollout: not rollout.step.per_candidate)
        async for rollout in each(rollouts):
            self._apply(rollout)
        await self._rehearsal.settle()
        await place_others()
        await self._end_jobs(rollouts)
        async for rollout in each(rollouts):
            self._record_forecast(rollout)

        for rollout in rollouts:
            if forces_stuck_rollouts and rollout.forecast is not blockers.COMPLETES:
                await self._force_to_end(rollout.owner)
        await self._rehearsal.settle()

        await self._run_last_jobs()
        for rollout in rollouts:
            await self._delete_old_pods(rollout)

    async def _force_to_end(self, owner: Participant) -> None:
        """Remove all outdated Pods of a stuck workload, and let its controller create the new ones at once."""
        model = owner.model
        model.lift_limits()
        self._rehearsal.wake(owner)
        await self._rehearsal.remove(pod for pod in model.pods if not model.keeps(pod))

    async def results(self, failure: Verdict | None) -> list[StepResult]:
        """Return the result of each step. `failure` is why `play` was broken off, if it was."""
        return [rollout.result or await self._result(rollout, failure) for rollout in self._rollouts]

    def _of_phase(self, phase: ReleasePhase) -> list[_Rollout]:
        return [rollout for rollout in self._rollouts if rollout.policy.phase is phase]

    async def _run_first_hooks(self) -> None:
        """Run the pre-upgrade hooks as Helm does: by weight and then by name, before the release's other objects."""
        early = (rollout for rollout in self._rollouts if rollout.policy.starts_early)
        hooks = [hook for hook in early if hook.policy.phase is not ReleasePhase.NEVER]
        if not hooks:
            return
        async with self._survey.before_release():
            # Helm waits for a Job or a Pod (phase BEFORE). Any other workload (phase ROLLOUT) is only started.
            for hook in sorted(hooks, key=_hook_order):
                if hook.policy.phase is ReleasePhase.BEFORE:
                    await self._run_to_end(hook)
                elif hook.policy.phase is ReleasePhase.ROLLOUT:
                    await self._start_early(hook)
        for hook in hooks:
            if hook.result is not None:
                hook.result = blockers.of_first_hook(hook.result, self._survey, hook.template)

    async def _start_early(self, hook: _Rollout) -> None:
        """Start a pre-upgrade hook that is neither a Job nor a Pod, so that Helm does not wait for it.

        A later hook may wait for it all the same, as for a DaemonSet that pulls images. So if the hook cannot complete
        now, chance decides whether that blocks the release.
        """
        self._apply(hook)
        await self._rehearsal.settle()
        question = f"whether a later hook waits for the Pods of {hook.what.source}, which cannot start that early"
        if not hook.owner.model.is_complete and not self._rehearsal.chance.assumes(question):
            self._record_forecast(hook)
            hook.result = await self._result(hook, None)

    async def _run_last_jobs(self) -> None:
        """Run the post-upgrade hooks, and then one Job of each CronJob."""
        # A hook that is both pre-upgrade and post-upgrade runs again, now beside the new Pods.
        for hook in self._of_phase(ReleasePhase.BEFORE):
            if hook.policy.runs_twice and hook.forecast is blockers.COMPLETES:
                hook.forecast = hook.result = None
                await self._run_to_end(hook)
        last = self._of_phase(ReleasePhase.AFTER)
        hooks = sorted((rollout for rollout in last if rollout.policy.is_hook), key=_hook_order)
        cron_jobs = [rollout for rollout in last if not rollout.policy.is_hook]
        for rollout in (*hooks, *cron_jobs):
            if not rollout.policy.is_hook:
                await self._end_earlier_jobs(rollout.template)
            await self._run_to_end(rollout)

    async def _end_earlier_jobs(self, pod: Item) -> None:
        """End the running Jobs of a CronJob, as its next Job can wait for them. `pod` has the CronJob's name."""
        async for census in self._survey.limits.pause.each(self._survey.by_namespace.get(pod.namespace, ())):
            if any(f"CronJob/{pod.name}" in item.owners for item in census.live):
                await self._remove_pods(await self._rehearsal.join(census.key))

    async def _delete_old_pods(self, rollout: _Rollout) -> None:
        """If chance says so, replace the Pods of an OnDelete StatefulSet or DaemonSet one at a time, as a user would.

        Under OnDelete the upgrade itself completes at once. A template that does not fit shows only at this point.
        """
        if rollout.forecast is not blockers.COMPLETES or not _awaits_deletion(rollout):
            return
        question = "whether the Pods are deleted to get the new template, as OnDelete requires"
        # A SlottedModel is a StatefulSet or a DaemonSet. `assumes` is True in the rehearsals in which nobody deletes
        # the Pods.
        if isinstance(rollout.owner.model, SlottedModel) and not self._rehearsal.chance.assumes(question):
            rollout.policy = replace(rollout.policy, strategy=Strategy.ROLLING, max_unavailable=IntOrPercent(1))
            rollout.forecast = None
            self._apply(rollout)
            await self._rehearsal.settle()
            self._record_forecast(rollout)

    async def _run_to_end(self, rollout: _Rollout) -> None:
        self._apply(rollout)
        await self._rehearsal.settle()
        await self._finish(rollout)

    async def _end_jobs(self, rollouts: Sequence[_Rollout]) -> None:
        """Let the release's ordinary Jobs end, if chance says so. A stuck rollout may only need their capacity."""
        jobs = [rollout for rollout in rollouts if rollout.owner.census.key.kind == "Job"]
        others = (rollout.owner for rollout in rollouts if rollout.owner.census.key.kind != "Job")
        if not jobs or all(owner.model.is_complete for owner in others):
            return
        if self._rehearsal.chance.assumes("whether the Jobs of the release end"):
            for job in jobs:
                await self._finish(job)
            await self._rehearsal.settle()

    async def _finish(self, rollout: _Rollout) -> None:
        """Record the result of a Job or a hook, and then free its capacity."""
        self._record_forecast(rollout)
        rollout.result = await self._result(rollout, None)
        await self._remove_pods(rollout.owner)

    async def _remove_pods(self, owner: Participant) -> None:
        owner.model.wanted = 0
        await self._rehearsal.remove(owner.model.pods)

    def _keep_omitted_rules(self, rollout: _Rollout) -> None:
        """Let chance decide whether the workload keeps the placement rules that its new manifest lacks.

        For example, somebody has added a nodeSelector by hand. An upgrade keeps such a field, but drops one that the
        last release had set, and Berth cannot tell which it is.
        """
        policy = rollout.policy
        census = rollout.owner.census
        if policy.is_merged:
            return  # the manifest comes from an API server, and has such fields already
        if policy.is_hook or census.newest is None:
            return  # there is no running template to take the fields from
        template = msgspec.json.decode(policy.template)
        # `keep_omitted` copies the missing fields into `template`, and returns their names.
        omitted = ", ".join(keep_omitted(at(template, "spec"), at(census.newest.spec.template, "spec")))
        question = f"whether {census.key.name} loses its {omitted}; an upgrade keeps what was set by hand (see --helm)"
        if omitted and not self._rehearsal.chance.assumes(question):
            metadata = {"name": census.key.name, "namespace": census.key.namespace}
            spec = msgspec.json.decode(policy.spec) | {"template": template}
            rollout.what = pod_manifest({"kind": census.key.kind, "metadata": metadata, "spec": spec}, "merged")
            rollout.policy = replace(policy, template=msgspec.json.encode(template))

    def _apply(self, rollout: _Rollout) -> None:
        """Give the controller its new spec, as `kubectl apply` would. Its Pods change at the next `settle`."""
        self._keep_omitted_rules(rollout)
        owner = rollout.owner
        policy = rollout.policy
        model = owner.model
        census = owner.census
        target = NEW  # the revision that the controller is to run
        if census.key.kind not in _IMMUTABLE:
            target = census.revision_with(policy.template) or self._likely_revision(rollout)
        elif policy.phase is ReleasePhase.ROLLOUT and all(resembles(item, rollout.template) for item in census.items):
            # The template of a Job or a Pod cannot change. If it seems to be the same, the existing Pods stay, and a
            # Job that has succeeded does not run again. Otherwise the object can only be replaced as a whole.
            policy = replace(policy, strategy=Strategy.ON_DELETE)
            if any(item.succeeded for item in census.items):
                rollout.wanted = min(rollout.wanted, len(model.active))
        manifest = _admitted_pods(policy, rollout.what) or rollout.what
        owner.factory.apply(target, manifest, rollout.step.manifest_field)
        model.apply(policy, min(rollout.wanted, MAX_REPLICAS), target)
        if isinstance(model, DaemonSetModel):
            self._select_nodes(rollout, model)
        rollout.replaces = any(pod.node and pod.revision != target and not model.keeps(pod) for pod in model.active)
        # After a refusal the rehearsal goes on, to tell whether the result would fit.
        if refusal := refusal_of_update(census, policy, self._rehearsal.chance):
            rollout.forecast = blockers.of_refusal(*refusal)
            rollout.progress = _progress(rollout, rollout.forecast.verdict)
        self._rehearsal.wake(owner)

    def _select_nodes(self, rollout: _Rollout, model: DaemonSetModel) -> None:
        """Find the Nodes for a DaemonSet's new template. Their number is the number of Pods that it wants."""
        field = rollout.step.manifest_field
        # The controller selects the Nodes before admission adds anything.
        pod = self._survey.reader.translate(rollout.what, field)
        view = self._survey.fork.view(pod)
        model.select(daemon_candidates(pod, view), daemon_candidates(pod, view, is_running=True))
        rollout.wanted = model.wanted
        check_replicas(rollout.what, model.wanted, field)

    def _likely_revision(self, rollout: _Rollout) -> str:
        """Return a revision whose Pods look like the new template, if chance says that they have it. Otherwise NEW.

        Of some revisions Berth knows only the Pods, and not the template, as in the rollback of a StatefulSet.
        """
        census = rollout.owner.census
        for revision, items in census.by_revision.items():
            if rollout.owner.factory.typical(revision) is None and resembles(items[-1], rollout.template):
                question = f"whether Pod {items[-1].name} has this template already, which Berth cannot see"
                if self._rehearsal.chance.assumes(question):
                    return revision
        return NEW

    def _record_forecast(self, rollout: _Rollout) -> None:
        """Note whether the workload is complete now, or what blocks it. An earlier forecast stays."""
        if rollout.forecast is None:
            model = rollout.owner.model
            forecast = (
                blockers.COMPLETES if model.is_complete else blockers.of_controller(self._rehearsal, rollout.owner)
            )
            rollout.progress = _progress(rollout, forecast.verdict)
            rollout.forecast = forecast

    async def _result(self, rollout: _Rollout, failure: Verdict | None) -> StepResult:
        """Report how many of the wanted Pods have a Node now and, if not all do, why."""
        owner = rollout.owner
        result = replace(owner.result, step=replace(rollout.step, count=rollout.wanted), items=rollout.wanted)
        if rollout.policy.phase is ReleasePhase.NEVER:
            return result
        # A workload that completes without a new Pod needs no scheduling, and gets no caveats about that.
        if owner.created or rollout.forecast is not blockers.COMPLETES:
            result = await self._with_caveats(result, rollout)
        kept = list(filter(owner.model.keeps, owner.model.pods))
        nodes = [pod.node for pod in kept if pod.node][: rollout.wanted]
        # A result's `last` is the verdict on the last Pod that was tried, and so says why Pods are left without a Node.
        is_unfinished = rollout.forecast is None or len(nodes) < rollout.wanted
        if failure is not None and is_unfinished:
            result = replace(result, last=failure)
            rollout.progress = rollout.progress or _progress(rollout, failure)
        elif pending := [pod for pod in kept if not pod.node]:
            result = blockers.with_why_pending(self._rehearsal, result, pending)
        elif len(nodes) < rollout.wanted and rollout.forecast is not None:
            result = replace(result, last=owner.refusal or rollout.forecast.verdict)
        return replace(
            result,
            placed=len(nodes),
            items_placed=len(nodes),
            placements=Counter(nodes),
            caveats=[*result.caveats, *self._caveats(rollout)],
            existing=rollout.existing,
            rollout=rollout.progress if rollout.existing else None,
            forecast=rollout.forecast,
        )

    async def _with_caveats(self, result: StepResult, rollout: _Rollout) -> StepResult:
        """Add the scheduling caveats of a new Pod. If the Pods differ in their claims, take the first that has any."""
        placer = self._survey.placer
        item = rollout.template  # stays if the rehearsal has created no Pod
        # The created Pods have no UID. Equal ones share a single item, which is looked at once.
        new = {id(pod.item): pod.item for pod in rollout.owner.model.pods if not pod.item.uid}
        async for item in self._survey.limits.pause.each(new.values()):
            if not rollout.what.has_claims or placer.evaluation(item).caveats():
                break
        return replace(await placer.with_scheduling_caveats(result, item), last=placer.verdict_if_placed(item))

    def _caveats(self, rollout: _Rollout) -> Iterator[str]:
        """Yield what the rehearsal could not take into account for a workload."""
        owner = rollout.owner
        template = rollout.template
        survey = self._survey
        yield from owner.factory.caveats
        if _awaits_deletion(rollout) and not isinstance(owner.model, SlottedModel):
            yield _ON_DELETE
        if not owner.created or template.kind != POD:
            return
        if survey.creator.admission.is_in_doubt:  # an estimate of what the old Pods free has mattered for a quota
            yield OLD_LIMITS
        has_asked_webhooks = bool(rollout.policy.admitted)
        if owner.model.target == NEW and not has_asked_webhooks and owner.factory.has_injected_containers():
            yield _INJECTED
        is_replaced = owner.census.items and owner.model.policy.strategy is Strategy.RECREATE
        if owner.census.key.kind == "Job" and is_replaced and not rollout.policy.is_hook:
            yield "whether the old Job is deleted first; its template cannot be changed"
        if template.gates:
            yield "its scheduling gates, which another controller must remove"
        if template.scheduler not in {*survey.schedulers, *survey.reader.kind(template).schedulers}:
            yield f"whether the scheduler {template.scheduler} runs; no running Pod names it"


def _hook_order(hook: _Rollout) -> tuple[int, str]:
    return hook.policy.hook_weight, hook.owner.census.key.name


def _admitted_pods(policy: UpdatePolicy, what: HypotheticalItem) -> HypotheticalItem | None:
    """Return the manifest of a workload's Pods as a dry run on the real API server gave it, or None without one."""
    if not policy.admitted:
        return None
    name = at(msgspec.json.decode(what.manifest), "metadata").get("name")
    metadata = {"name": name, "namespace": what.namespace}
    return pod_manifest(msgspec.json.decode(policy.admitted) | {"metadata": metadata}, "admitted")


def _awaits_deletion(rollout: _Rollout) -> bool:
    """Whether the release brings a new template, which its controller does not give to the Pods that run."""
    model = rollout.owner.model
    keeps_old_pods = any(pod.revision != model.target for pod in model.active)
    is_new = model.target not in rollout.owner.census.stored
    return rollout.policy.strategy is Strategy.ON_DELETE and keeps_old_pods and is_new


def _progress(rollout: _Rollout, verdict: Verdict) -> RolloutResult:
    """Return how far the rollout has got now."""
    model = rollout.owner.model
    surge, unavailable = (min(limit, model.wanted) for limit in model.limits)
    return RolloutResult(
        completes=not verdict.is_negative,
        replaces_pods=rollout.replaces,
        updated=model.updated,
        max_surge=surge,
        max_unavailable=unavailable,
        verdict=verdict,
    )
