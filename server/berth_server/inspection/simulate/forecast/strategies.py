"""The looser update strategies that `forecaster` tries for a stuck rollout, the mildest first.

A rolling update that starts a new Pod before it stops an old one needs spare capacity. On a full cluster it gets stuck,
but it may complete if it stops old Pods first. Each function takes the result of the stuck step.
"""

from dataclasses import replace
from typing import NamedTuple

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import StepResult
from berth_server.kinds.pod.controllers.refusals import ALL_AT_ONCE
from berth_server.objects.updates import IntOrPercent, Strategy, UpdatePolicy


class LooserStrategy(NamedTuple):
    """A strategy to try for a stuck rollout, and the advice to give if the rollout then completes."""

    policy: UpdatePolicy
    advice: str


def allow_one_more_unavailable(stuck: StepResult) -> LooserStrategy | None:
    """Let a rollout that surges stop one more old Pod first. Return None if that does not apply."""
    policy = stuck.step.update
    rollout = stuck.rollout
    if policy is None or rollout is None:
        return None  # not the update of a running workload
    if not rollout.replaces_pods or not rollout.max_surge:
        return None

    max_unavailable = rollout.max_unavailable + 1
    looser_policy = replace(policy, max_unavailable=IntOrPercent(max_unavailable))
    advice = f"set maxUnavailable to {max_unavailable}"

    is_daemon_set = stuck.step.per_candidate
    if is_daemon_set:  # it may not have both limits above 0
        return LooserStrategy(replace(looser_policy, max_surge=IntOrPercent(0)), f"{advice} and maxSurge to 0")
    if max_unavailable >= stuck.items:
        return None  # to stop all Pods is left to `stop_all_at_once`, whose advice warns of the outage
    return LooserStrategy(looser_policy, advice)


def stop_all_at_once(stuck: StepResult) -> LooserStrategy | None:
    """Let a Deployment stop all old Pods first. Return None if that does not apply."""
    policy = stuck.step.update
    manifest = stuck.step.what
    is_deployment = isinstance(manifest, HypotheticalItem) and manifest.source.startswith("Deployment/")
    replaces_pods = stuck.rollout is not None and stuck.rollout.replaces_pods
    if policy is None or not is_deployment or not replaces_pods:
        return None
    if policy.strategy is Strategy.RECREATE:
        return None  # it stops all old Pods first already

    looser_policy = replace(policy, max_surge=IntOrPercent(0), max_unavailable=IntOrPercent(100, is_percent=True))
    return LooserStrategy(looser_policy, advice=ALL_AT_ONCE)
