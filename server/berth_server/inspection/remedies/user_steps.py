"""Adds to a remedy the steps without which it would not take effect, in words for the user.

For example, lower requests do not help a started Job, which keeps its template. So the remedy gets the step "Create the
Job again with this change". For most changes under a Deployment or a StatefulSet, a rehearsal has found the steps.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from berth_server.framework.advice import Proposal
from berth_server.inspection.remedies.pending_set import PendingSet, is_manifest
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.kinds.pod.controllers.census import OwnerKey
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.updates import REPLICA_SETS


class UserSteps(NamedTuple):
    """What a user had to do in a rehearsal to get a stuck rollout going."""

    partition: int | None
    """The StatefulSet's partition that had to be set, or None."""
    deleted_pods: list[str]
    """The names of the outdated Pending Pods that had to be deleted."""
    max_unavailable: int
    """The Deployment's maxUnavailable that had to be set, or 0."""


def add_steps_without_rehearsal(proposal: Proposal, pending_set: PendingSet) -> Remedy:
    """Return the proposal's remedy, with the steps that follow from the kind of the Pod's controller."""
    remedy = proposal.remedy
    item = pending_set.item
    if _changes_class_of_templated_claim(remedy, pending_set):
        step = "The other claims of its StatefulSet need that class too: see volumeClaimTemplates."
        return replace(remedy, steps=[step])

    # Otherwise only an edit of the template needs steps, and only if the Pod exists.
    if proposal.edit is None or is_manifest(item):
        return remedy
    controller = OwnerKey.of_item(item)
    if controller.kind == "Job":
        return replace(remedy, steps=["Create the Job again with this change: a started Job keeps its template."])
    if controller.kind in ("StatefulSet", *REPLICA_SETS):
        pod_names = sorted(pod.name for pod in pending_set.members if OwnerKey.of_item(pod) == controller)
        return _add_deletion(remedy, pod_names, controller.kind)
    if pending_set.rollout is None:
        return remedy
    return _add_resumption_if_paused(remedy, pending_set.rollout)


def _changes_class_of_templated_claim(remedy: Remedy, pending_set: PendingSet) -> bool:
    rollout = pending_set.rollout
    if rollout is None or not remedy.claim or not remedy.claim.storage_class:
        return False
    return rollout.needs_more_claims_like(pending_set.item, remedy.claim.name)


def add_rehearsed_steps(remedy: Remedy, steps: UserSteps, rollout: CurrentRollout) -> Remedy:
    """Add the steps of a rehearsal. If the remedy was only to wait, a step takes its place."""
    remedy = replace(remedy, delete_pods=steps.deleted_pods, max_unavailable=steps.max_unavailable)
    if steps.partition is not None:
        setting = f"updateStrategy.rollingUpdate.partition to {steps.partition}"
        remedy = replace(remedy, steps=[f"First set {setting}, or a new Pod gets the earlier template."])

    if steps.deleted_pods and remedy.kind is RemedyKind.WAIT:
        message = f"the current template: delete {_list_pods(steps.deleted_pods)}"
        remedy = replace(remedy, kind=RemedyKind.DELETE, message=message)
    elif steps.deleted_pods:
        remedy = _add_deletion(remedy, steps.deleted_pods, rollout.key.kind)
    elif steps.max_unavailable:
        remedy = _add_max_unavailable(remedy, steps.max_unavailable, rollout)
    return _add_resumption_if_paused(remedy, rollout)


def _add_max_unavailable(remedy: Remedy, max_unavailable: int, rollout: CurrentRollout) -> Remedy:
    """Say that the Deployment needs this maxUnavailable, with a warning if that stops all its Pods."""
    setting = f"strategy.rollingUpdate.maxUnavailable at {max_unavailable}"
    outage = " (no Pod is available meanwhile)" if max_unavailable >= rollout.wanted_count else ""
    if remedy.kind is RemedyKind.WAIT:
        return replace(remedy, kind=RemedyKind.STRATEGY, message=f"the Deployment's {setting}{outage}")

    need = f"The rollout of this change needs {setting} or more{outage}"
    if rollout.stated_policy:
        return replace(remedy, steps=[f"{need}."])
    # Only the ReplicaSets were read, and to them the strategy Recreate looks like a maxSurge of 0.
    or_recreate = "" if rollout.may_surge else ", or the strategy Recreate"
    return replace(remedy, steps=[f"{need}{or_recreate}. Berth cannot see that setting."])


def _add_deletion(remedy: Remedy, pod_names: Sequence[str], controller_kind: str) -> Remedy:
    step = f"Then delete {_list_pods(pod_names)}, which the {controller_kind} does not replace by itself."
    return replace(remedy, delete_pods=pod_names, steps=[*remedy.steps, step])


def _add_resumption_if_paused(remedy: Remedy, rollout: CurrentRollout) -> Remedy:
    """Add the step without which a paused Deployment rolls nothing out."""
    if rollout.stated_policy is None or not rollout.stated_policy.is_paused:
        return remedy
    return replace(remedy, steps=[*remedy.steps, "Resume the Deployment, which is paused."])


def _list_pods(names: Sequence[str]) -> str:
    return join_first_few(f"pod/{name}" for name in names)
