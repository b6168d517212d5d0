"""Finds the steps without which a remedy would not take effect under the Pods' controller.

- A Deployment wants 2 Pods of 1 cpu on a Node with 1.5 cpu, so one is Pending. With requests of 500m it would fit. But
  that edit starts a rollout. The first new Pod takes the free 500m, and with maxUnavailable 0 the old Pod stays until
  the second is ready, which fits nowhere. So the remedy needs the step "maxUnavailable at 1 or more".
- Pod web-0 of a StatefulSet asks for too much. After the template is corrected, the controller still waits for the old
  web-0 to become ready. So the remedy needs the step "Then delete pod/web-0".

A *rehearsal* applies the change on a copy of the cluster, and then does what a user would do while the rollout is
stuck. What that took becomes the remedy's steps.

For a change that needs no rehearsal, the steps follow from the kind of the controller: see
`add_steps_without_rehearsal`.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from berth_server.framework.advice import Proposal
from berth_server.inspection.controllers.census import OwnerKey
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.pending_set import PendingSet, is_manifest
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import NEW
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, UpdatePolicy

_MAX_REHEARSALS: Final = 8
_MAX_REHEARSED_PODS: Final = 48
"""Bounds the Pods of all rehearsals of one proposal. The more Pods a rollout has, the less one tie decides."""


class UserSteps(NamedTuple):
    """What a user had to do in a rehearsal to get a stuck rollout going."""

    partition: int | None
    """The StatefulSet's partition that had to be set, or None."""
    deleted_pods: list[str]
    """The names of the outdated Pending Pods that had to be deleted."""
    max_unavailable: int
    """The Deployment's maxUnavailable that had to be set, or 0."""


class _Outcome(NamedTuple):
    """The end of one rehearsal."""

    steps: UserSteps
    nodes: list[str]
    """The Node of each Pod that had none at the start, or "" if the Pod is still Pending."""


async def rehearse_proposal(
    rollout: CurrentRollout, proposal: Proposal, survey: Survey, effort: search.Effort
) -> Remedy | None:
    """Return the remedy with its steps, or None if Pods still wait in any rehearsal.

    `survey.fork` is a copy of the state, which has the proposal's changes to the cluster already. The edit of the
    template is applied here. Raises OutOfEffortError and LimitReachedError.
    """
    survey.never_preempts = True
    await survey.collect_facts(rollout.key.namespace)
    reset_fork = survey.checkpoint()

    outcomes = []
    for number in range(_count_rehearsals(rollout, proposal)):
        work_per_pod = search.WORK_PER_CYCLE + len(survey.fork.candidates)
        effort.spend(rollout.wanted_count * work_per_pod)
        await reset_fork()
        outcome = await _rehearse_once(Rehearsal(survey, _chance_of(number)), rollout, proposal)
        if outcome is None:
            return None
        outcomes.append(outcome)

    # The steps must be enough for every order of events, so report the rehearsal that needed the most.
    hardest = max(outcomes, key=_size_of_steps)
    if hardest.nodes:
        remedy = proposal.remedy.placing(hardest.nodes)
    else:
        remedy = replace(proposal.remedy, items=rollout.wanted_count)
    return add_rehearsed_steps(remedy, hardest.steps, rollout)


def _count_rehearsals(rollout: CurrentRollout, proposal: Proposal) -> int:
    """Return how often to rehearse. Where old Pods stop for new ones, ties and timing can decide the end."""
    edit_stops_pods = proposal.edit is not None and rollout.has_placed_pods
    if not rollout.to_replace_count and not edit_stops_pods:
        return 1
    affordable = _MAX_REHEARSED_PODS // max(rollout.wanted_count, 1)
    return max(min(affordable, _MAX_REHEARSALS), 1)


def _chance_of(number: int) -> Chance:
    """The first rehearsal varies nothing. Later ones vary the ties, and every second one also the timing."""
    return Chance(number, ties=number > 0, timing=number % 2 == 1)


def _size_of_steps(outcome: _Outcome) -> tuple[int, int]:
    return outcome.steps.max_unavailable, len(outcome.steps.deleted_pods)


async def _rehearse_once(rehearsal: Rehearsal, rollout: CurrentRollout, proposal: Proposal) -> _Outcome | None:
    """Apply the proposal in one rehearsal. Return what else that took, or None if the proposal does not help."""
    owner = await rehearsal.join(rollout.key)  # the workload; `owner.model` plays its controller
    owner.is_asked_about = True  # as opposed to a workload that only competes for capacity
    bound_before = {pod for pod in owner.model.active if pod.node}

    _apply_proposal(owner, rollout, proposal)
    await rehearsal.run_until_idle()
    steps = await _unblock_rollout(rehearsal, owner, rollout, proposal)

    nodes = [pod.node for pod in owner.model.active if pod not in bound_before]
    outcome = _Outcome(steps, nodes)
    if owner.model.is_complete or _helps_although_unfinished(rehearsal, proposal, outcome):
        return outcome
    return None


def _apply_proposal(owner: Participant, rollout: CurrentRollout, proposal: Proposal) -> None:
    """Give the controller the strategy in the Deployment's spec, if that was read, and the edited template."""
    model = owner.model
    if rollout.stated_policy:
        # The remedy tells the user to resume a paused Deployment, so it is played as resumed.
        model.apply(replace(rollout.stated_policy, is_paused=False), model.wanted, model.target_revision)
    if proposal.edit is None:
        return

    # A model's `target_revision` is what it rolls out. The edited template becomes a further revision, named NEW.
    owner.factory.derive_revision(NEW, model.target_revision, proposal.edit)
    policy = model.policy
    is_policy_known = rollout.is_stateful_set or rollout.stated_policy is not None
    if not is_policy_known:
        # The ReplicaSets show maxSurge, but not maxUnavailable, so the remedy has to work with the lowest.
        policy = replace(policy, max_unavailable=IntOrPercent(0))
    model.apply(policy, model.wanted, NEW)


async def _unblock_rollout(
    rehearsal: Rehearsal, owner: Participant, rollout: CurrentRollout, proposal: Proposal
) -> UserSteps:
    """Do what a user would do next if the rollout is stuck, and let the rehearsal go on after each step."""
    model = owner.model
    is_only_waiting = proposal.remedy.kind is RemedyKind.WAIT
    is_edit = proposal.edit is not None

    # 1. A StatefulSet may create a deleted Pod from the earlier template again, so the partition comes first.
    partition = None
    if rollout.is_stateful_set and _may_change_partition(model.policy, is_edit=is_edit):
        partition = await _lower_partition(rehearsal, owner)

    # 2. Delete the outdated Pending Pods that the controller waits for.
    deleted_pods = await _delete_outdated_pods(rehearsal, owner)

    # 3. Let a Deployment stop one more old Pod, whose capacity a new Pod may need.
    max_unavailable = 0
    is_stuck_deployment = not model.is_complete and not rollout.is_stateful_set
    if is_stuck_deployment and (is_only_waiting or is_edit):
        max_unavailable = model.limits.max_unavailable + 1
        await _set_policy(rehearsal, owner, replace(model.policy, max_unavailable=IntOrPercent(max_unavailable)))
    return UserSteps(partition, deleted_pods, max_unavailable)


def _may_change_partition(policy: UpdatePolicy, *, is_edit: bool) -> bool:
    """Whether a remedy may set a StatefulSet's partition.

    A partition that the user has set keeps Pods outdated on purpose, so only an edit that must reach them lowers it.
    """
    return is_edit or _lacks_rolling_update(policy)


def _lacks_rolling_update(policy: UpdatePolicy) -> bool:
    """Whether a StatefulSet's spec has no `rollingUpdate`, and so no partition.

    That differs from a partition of 0: the controller keeps as many ordinals on the earlier template as have it now.
    """
    return policy.partition is None


async def _lower_partition(rehearsal: Rehearsal, owner: Participant) -> int | None:
    """Lower a StatefulSet's partition, so that its outdated Pending Pods get the current template when deleted.

    Return the new partition, or None if the present one will do. If web-0 is Pending below a partition of 1, it is 0.
    """
    model = owner.model
    policy = model.policy
    stuck_pods = [pod for pod in model.active if not pod.node and pod.revision != model.target_revision]
    if not stuck_pods:
        return None
    lowest_ordinal = min(pod.pod_index for pod in stuck_pods)
    lowest_index = max(lowest_ordinal - policy.first_ordinal, 0)

    if _lacks_rolling_update(policy):
        partition = 0
    elif policy.partition and policy.partition > lowest_index:
        partition = lowest_index
    else:
        return None
    await _set_policy(rehearsal, owner, replace(policy, partition=partition))
    return partition


async def _delete_outdated_pods(rehearsal: Rehearsal, owner: Participant) -> list[str]:
    """Delete the Pending Pods that would get the current template in no other way. Return their names."""
    model = owner.model
    # Only a Pod of the real cluster has a UID, and a name that the user can delete.
    real_pods = [pod for pod in model.active if pod.item.uid]
    stuck_pods = [pod for pod in real_pods if not pod.node and model.must_be_deleted(pod)]
    await rehearsal.force_delete(stuck_pods)
    await rehearsal.run_until_idle()
    return [pod.item.name for pod in stuck_pods]


async def _set_policy(rehearsal: Rehearsal, owner: Participant, policy: UpdatePolicy) -> None:
    owner.model.apply(policy, owner.model.wanted, owner.model.target_revision)
    rehearsal.queue_sync(owner)
    await rehearsal.run_until_idle()


def _helps_although_unfinished(rehearsal: Rehearsal, proposal: Proposal, outcome: _Outcome) -> bool:
    """Whether a proposal counts as a remedy although the rollout has not completed.

    A Pod that does not become ready, or a full quota, is another problem than placement. So it is enough that every Pod
    got a usable Node. But advice to stop more Pods, or only to wait, must lead to a complete rollout.
    """
    stops_more_pods = outcome.steps.max_unavailable > 0
    only_waits = proposal.remedy.kind is RemedyKind.WAIT and not outcome.steps.deleted_pods
    if stops_more_pods or only_waits:
        return False
    are_all_placed = bool(outcome.nodes) and all(outcome.nodes)
    # No Pod starts while another Node has its volume, or on a dead Node.
    can_all_start = not rehearsal.pods_awaiting_volume and rehearsal.dead_nodes.isdisjoint(outcome.nodes)
    return are_all_placed and can_all_start


# --- the steps in words -----------------------------------------------------------------------------------------------


def add_steps_without_rehearsal(proposal: Proposal, pending_set: PendingSet) -> Remedy:
    """Return the proposal's remedy, with the steps that follow from the kind of the Pod's controller.

    For example, lower requests do not help a started Job, which keeps its template. So the remedy gets the step "Create
    the Job again with this change". For most changes under a Deployment or a StatefulSet, a rehearsal has found the
    steps.
    """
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
