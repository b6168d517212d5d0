"""Plays the upgrade of a release in a rehearsal. `forecaster` calls `prepare`, `play` and `results`, in that order.

A release is the set of manifests in a request, and each of its workloads is one step. They start in Helm's order:

1. The pre-upgrade hooks, one after another.
2. All ordinary workloads together, so that their rollouts compete for the free capacity.
3. The post-upgrade hooks, and then one Job of each CronJob, one after another.

For example, a release has a migration Job of 2 cpu as a pre-upgrade hook, and a Deployment whose surge Pod needs 2 cpu.
With 2 cpu free it completes, because the Job has ended before the Deployment starts.

Two calls recur below. `Rehearsal.run_until_idle` lets the controllers, schedulers and kubelets work until nothing
changes any more. `Chance.assumes` answers a question that Berth cannot decide, with True in some rehearsals and False
in others.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.base import IndexedModel
from berth_server.inspection.controllers.census import OwnerKey
from berth_server.inspection.controllers.initial_models import MAX_REPLICAS
from berth_server.inspection.simulate.creator import check_replicas
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.release_workload import (
    ReleaseWorkload,
    apply_manifest,
    manifest_after_dry_run,
)
from berth_server.inspection.simulate.forecast.upgrade_results import build_workload_result
from berth_server.objects.updates import IntOrPercent, ReleasePhase, Strategy


class UpgradeRehearsal:
    """The upgrade in one rehearsal. It gets only the steps whose controllers Berth has a model of."""

    def __init__(self, rehearsal: Rehearsal) -> None:
        self._rehearsal = rehearsal
        self._survey = rehearsal.survey
        self._workloads: list[ReleaseWorkload] = []

    async def prepare(self, steps: Sequence[Step]) -> None:
        """Let the workload of each step join the rehearsal, still unchanged. Raises PlacementError INVALID_FIELD."""
        used_keys = set()
        async for step in self._survey.limits.pause.each(steps):
            assert isinstance(step.what, HypotheticalItem)
            key = OwnerKey.of(step.what.namespace, (step.what.source,))
            # Two manifests without a name have the same key, but they are two workloads.
            unique_key = key._replace(name=step.field) if key in used_keys else key
            owner = await self._rehearsal.join(unique_key)
            used_keys.add(key)
            self._workloads.append(_prepare_workload(step, owner, key.kind))

    async def play(self, place_others: Callable[[], Awaitable[None]], *, forces_stuck_rollouts: bool) -> None:
        """Apply the release, and record how each workload ends.

        `place_others` places the steps without a model, such as gangs. With `forces_stuck_rollouts`, a stuck rollout is
        then forced to its end, to find out whether its final Pods would fit.
        """
        await self._run_pre_upgrade_hooks()

        workloads = self._ordinary_workloads()
        await self._roll_out(workloads, place_others)
        if forces_stuck_rollouts:
            await self._force_stuck_rollouts(workloads)
        await self._rehearsal.run_until_idle()

        await self._run_post_upgrade_hooks()
        await self._run_cron_jobs()
        for workload in workloads:
            await self._maybe_delete_old_pods(workload)

    async def results(self, failure: Verdict | None) -> list[StepResult]:
        """Return the result of each step. `failure` is why `play` was broken off, if it was."""
        results = []
        for workload in self._workloads:
            result = workload.early_result or await build_workload_result(self._rehearsal, workload, failure)
            results.append(result)
        return results

    async def _run_pre_upgrade_hooks(self) -> None:
        """Run the pre-upgrade hooks as Helm does: by weight and then by name, before the release's other objects."""
        # `starts_early` marks every pre-upgrade hook. One in the phase NEVER, such as a suspended Job, starts no Pod.
        early_workloads = [workload for workload in self._workloads if workload.policy.starts_early]
        hooks = [hook for hook in early_workloads if hook.policy.phase is not ReleasePhase.NEVER]
        if not hooks:
            return

        async with self._survey.before_release():
            for hook in sorted(hooks, key=_hook_order):
                if hook.policy.phase is ReleasePhase.BEFORE:  # a Job or a Pod
                    await self._run_to_end(hook)
                elif hook.policy.phase is ReleasePhase.ROLLOUT:
                    await self._start_hook_without_waiting(hook)

        # A hook may have failed only because it needs an object that the release creates later. Its result says so.
        for hook in hooks:
            if hook.early_result is not None:
                hook.early_result = blockers.with_fix_for_early_hook(hook.early_result, self._survey, hook.new_pod)

    async def _start_hook_without_waiting(self, hook: ReleaseWorkload) -> None:
        """Start a pre-upgrade hook that is neither a Job nor a Pod, so that Helm does not wait for it.

        A later hook may wait for it all the same, as for a DaemonSet that pulls images. So if the hook cannot complete
        now, chance decides whether that blocks the release.
        """
        await self._apply_and_run(hook)
        if hook.owner.model.is_complete:
            return
        question = f"whether a later hook waits for the Pods of {hook.manifest.source}, which cannot start that early"
        release_goes_on = self._rehearsal.chance.assumes(question)
        if not release_goes_on:
            await self._record_early_result(hook)

    def _ordinary_workloads(self) -> list[ReleaseWorkload]:
        """Return the workloads that roll out together, the DaemonSets first.

        A DaemonSet's Pod has no other Node to go to, so it gets the free capacity first, unless the timing varies.
        """
        workloads = self._workloads_in_phase(ReleasePhase.ROLLOUT)
        daemon_sets = [workload for workload in workloads if workload.step.per_candidate]
        others = [workload for workload in workloads if not workload.step.per_candidate]
        return daemon_sets + others

    async def _roll_out(self, workloads: list[ReleaseWorkload], place_others: Callable[[], Awaitable[None]]) -> None:
        """Apply all workloads at once, and record how far each of them gets."""
        pause = self._survey.limits.pause  # lets the event loop run during a long loop
        async for workload in pause.each(workloads):
            apply_manifest(self._rehearsal, workload)
        await self._rehearsal.run_until_idle()
        await place_others()
        await self._maybe_end_jobs(workloads)

        async for workload in pause.each(workloads):
            workload.record_forecast(self._rehearsal)

    async def _maybe_end_jobs(self, workloads: list[ReleaseWorkload]) -> None:
        """Let the release's ordinary Jobs end, if chance says so. A stuck rollout may only need their capacity."""
        jobs = [workload for workload in workloads if workload.is_job]
        others = [workload for workload in workloads if not workload.is_job]
        if not jobs or all(other.owner.model.is_complete for other in others):
            return
        if self._rehearsal.chance.assumes("whether the Jobs of the release end"):
            for job in jobs:
                await self._finish(job)
            await self._rehearsal.run_until_idle()

    async def _force_stuck_rollouts(self, workloads: list[ReleaseWorkload]) -> None:
        """Remove all outdated Pods of each stuck workload, and let its controller create the new ones at once."""
        for workload in workloads:
            if not workload.completes:
                await self._force_to_end(workload.owner)

    async def _force_to_end(self, owner: Participant) -> None:
        model = owner.model
        model.lift_limits()
        self._rehearsal.queue_sync(owner)
        await self._rehearsal.force_delete(pod for pod in model.pods if not model.keeps(pod))

    async def _run_post_upgrade_hooks(self) -> None:
        # A hook that is both pre-upgrade and post-upgrade runs again, now beside the new Pods.
        for hook in self._workloads_in_phase(ReleasePhase.BEFORE):
            if hook.policy.runs_twice and hook.completes:
                hook.forecast = None
                hook.early_result = None
                await self._run_to_end(hook)

        hooks = [workload for workload in self._workloads_in_phase(ReleasePhase.AFTER) if workload.policy.is_hook]
        for hook in sorted(hooks, key=_hook_order):
            await self._run_to_end(hook)

    async def _run_cron_jobs(self) -> None:
        """Run one Job of each CronJob."""
        for workload in self._workloads_in_phase(ReleasePhase.AFTER):
            if not workload.policy.is_hook:
                await self._end_earlier_jobs(workload)
                await self._run_to_end(workload)

    async def _end_earlier_jobs(self, cron_job: ReleaseWorkload) -> None:
        """End the running Jobs of a CronJob, as its next Job can wait for them."""
        owner_name = f"CronJob/{cron_job.new_pod.name}"  # the new Pod has the CronJob's name
        censuses = self._survey.workloads_by_namespace.get(cron_job.new_pod.namespace, ())
        async for census in self._survey.limits.pause.each(censuses):
            if any(owner_name in pod.owners for pod in census.live):
                earlier_job = await self._rehearsal.join(census.key)
                await self._remove_pods(earlier_job)

    async def _maybe_delete_old_pods(self, workload: ReleaseWorkload) -> None:
        """If chance says so, replace the Pods of an OnDelete StatefulSet or DaemonSet one at a time, as a user would.

        Under OnDelete the upgrade itself completes at once. A template that does not fit shows only at this point.
        """
        if not workload.completes or not workload.awaits_pod_deletion():
            return
        is_stateful_set_or_daemon_set = isinstance(workload.owner.model, IndexedModel)
        if not is_stateful_set_or_daemon_set:
            return
        question = "whether the Pods are deleted to get the new template, as OnDelete requires"
        old_pods_stay = self._rehearsal.chance.assumes(question)
        if old_pods_stay:
            return

        workload.policy = replace(workload.policy, strategy=Strategy.ROLLING, max_unavailable=IntOrPercent(1))
        workload.forecast = None
        await self._apply_and_run(workload)
        workload.record_forecast(self._rehearsal)

    def _workloads_in_phase(self, phase: ReleasePhase) -> list[ReleaseWorkload]:
        return [workload for workload in self._workloads if workload.policy.phase is phase]

    async def _run_to_end(self, job: ReleaseWorkload) -> None:
        await self._apply_and_run(job)
        await self._finish(job)

    async def _apply_and_run(self, workload: ReleaseWorkload) -> None:
        apply_manifest(self._rehearsal, workload)
        await self._rehearsal.run_until_idle()

    async def _finish(self, job: ReleaseWorkload) -> None:
        """Record the result of a Job or a hook, and then free its capacity."""
        await self._record_early_result(job)
        await self._remove_pods(job.owner)

    async def _record_early_result(self, workload: ReleaseWorkload) -> None:
        workload.record_forecast(self._rehearsal)
        workload.early_result = await build_workload_result(self._rehearsal, workload)

    async def _remove_pods(self, owner: Participant) -> None:
        owner.model.wanted = 0
        await self._rehearsal.force_delete(owner.model.pods)


def _prepare_workload(step: Step, owner: Participant, kind: str) -> ReleaseWorkload:
    """Admit a new Pod of the step, and return the record of its workload."""
    manifest = step.what
    policy = step.update
    assert isinstance(manifest, HypotheticalItem)
    assert policy is not None

    new_pod = owner.factory.admitted_pod(manifest, step.manifest_field)
    owner.result = StepResult(step, StepName.of(new_pod), [new_pod.pool])
    owner.is_asked_about = True  # as opposed to a workload that only competes for capacity

    # The real API server knows better than Berth what admission adds to a Pod.
    dry_run_manifest = manifest_after_dry_run(policy, manifest)
    if dry_run_manifest:
        new_pod = owner.factory.admitted_pod(dry_run_manifest, step.manifest_field)

    wanted = step.requested
    if step.autoscaled:  # an autoscaler keeps the present number of Pods, if that is above the manifest's
        wanted = max(wanted, owner.model.wanted)
    if policy.phase is ReleasePhase.NEVER:  # such as an install hook, or a suspended Job
        wanted = 0
    elif kind == "StatefulSet":
        # Each replica gets claims of its own, so refuse a number that would create too many.
        check_replicas(manifest, min(wanted, MAX_REPLICAS), f"{step.manifest_field}.spec.replicas")

    bound_pods = [pod for pod in owner.model.active if pod.node]
    return ReleaseWorkload(step, manifest, policy, owner, new_pod, wanted, bound_before=len(bound_pods))


def _hook_order(hook: ReleaseWorkload) -> tuple[int, str]:
    return hook.policy.hook_weight, hook.owner.census.key.name
