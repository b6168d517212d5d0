"""Tries a remedy under the controller of a Pod, and adds the steps without which the remedy would not take effect.

That the Pending Pods would fit after a change proves little if their controller then creates or deletes Pods:

- A Deployment wants 2 Pods of 1 cpu on a Node with 1.5 cpu, so one is Pending. With requests of 500m it would fit. But
  that edit starts a rollout. The first new Pod takes the free 500m, and with maxUnavailable 0 the old Pod stays until
  the second is ready, which fits nowhere. So the remedy needs the step "maxUnavailable at 1 or more".
- Pod web-0 of a StatefulSet asks for too much. After the template is corrected, the controller still waits for the old
  web-0 to become ready. So the remedy needs the step "Then delete pod/web-0".

`pending` calls `CurrentRollout.rehearse` for such proposals. A rehearsal (see `simulate/forecast/rehearsal.py`) applies
the change, and then does what a user would do while the rollout is stuck. What that took becomes the remedy's steps.

A proposal is a remedy that is not proven yet. It changes the cluster, or has an `edit` of the Pod template. A Pod is
outdated if it has an earlier template than the controller's current one.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import Final, NamedTuple, Self

from berth_server.framework.advice import Ladder, Proposal
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.remedies import search
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest
from berth_server.kinds.pod.controllers.base import ControllerModel
from berth_server.kinds.pod.controllers.census import Census, OwnerKey
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.culprits import listed
from berth_server.kinds.pod.simulation.admission.values import entries
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.objects.template import at
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, UpdatePolicy
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

_MAX_REHEARSALS: Final = 8
_MAX_REHEARSED_PODS: Final = 48
"""Bounds the Pods of all rehearsals of one proposal. The more Pods a rollout has, the less one tie decides."""
_KEEPS_OLD_PODS: Final = (
    "Only its Deployment's old Pods are in the way. The rollout keeps them, as maxUnavailable says."
)
NO_CHANGE: Final = Proposal(Remedy(RemedyKind.WAIT, "no change, as the rollout goes on"))
"""Proposes to change nothing. If the rehearsal needs a step, such as deleting a Pod, that step becomes the remedy."""


class _UserSteps(NamedTuple):
    """What a user had to do in a rehearsal to get a stuck rollout going."""

    partition: int | None
    """The StatefulSet's partition that had to be set, or None."""
    deleted: list[str]
    """The names of the outdated Pending Pods that had to be deleted."""
    max_unavailable: int
    """The Deployment's maxUnavailable that had to be set, or 0."""


class _Outcome(NamedTuple):
    """The end of one rehearsal. `nodes` has the Node of each Pod that had none at the start, or "" if it is Pending."""

    steps: _UserSteps
    nodes: list[str]


class CurrentRollout:
    """A Deployment or a StatefulSet as it stands in the cluster. Rehearsals change only their own models of it."""

    KINDS: Final = ("Deployment", "StatefulSet")

    def __init__(self, census: Census, model: ControllerModel, stated: UpdatePolicy | None) -> None:
        """`stated` is the strategy in the Deployment's own spec, or None if that was not read.

        Berth does not watch Deployments, so `model` has only the strategy that the ReplicaSets suggest.
        """
        self._stated = stated
        self._census = census
        self._model = model
        self._is_stateful_set = census.key.kind == "StatefulSet"
        self._outdated = [pod for pod in model.active if pod.revision != model.target]

    @classmethod
    def of(cls, census: Census | None, state: ClusterState, stated: UpdatePolicy | None = None) -> Self | None:
        """Return the rollout of a workload, or None if the state has no template of its controller."""
        if census is None or not any(stored.spec.template for stored in census.stored.values()):
            return None
        return cls(census, census.model(state), stated)

    @property
    def size(self) -> int:
        """The number of Pods that the controller wants."""
        return self._model.wanted

    @property
    def is_updating(self) -> bool:
        """Whether some Pods have yet to get the current template."""
        # A bound Pod that the controller keeps, as below a partition or under OnDelete, is not waiting for an update.
        return any(not (pod.node and self._model.keeps(pod)) for pod in self._outdated)

    @property
    def unplaced(self) -> int:
        """The number of wanted Pods that have no Node yet. Pods still to be created or replaced count too."""
        return self.size - sum(bool(pod.node) and self._model.keeps(pod) for pod in self._model.active)

    @property
    def replaced(self) -> int:
        """The number of Pods that will give up their Node for the current template."""
        return sum(bool(pod.node) and not self._model.keeps(pod) for pod in self._outdated)

    @property
    def _uncreated(self) -> int:
        """The number of Pods that a StatefulSet has yet to create. It is 0 for a Deployment."""
        return max(self.size - len(self._model.active), 0) if self._is_stateful_set else 0

    def facts(self, reader: Reader, item: Item, profile: str) -> Iterator[str]:
        """Yield sentences about the controller's part in the wait of a Pod that does not fit. This needs no fork."""
        if (count := self._uncreated) and not self._model.policy.is_parallel:
            yield f"Its StatefulSet creates {counted(count, 'more Pod')} once this one is ready."
        if self.is_kept_outdated(item):
            yield "It gets the current template only once updateStrategy.rollingUpdate.partition is lowered."
        old = [pod.item.uid for pod in self._outdated if pod.node]
        if old and not self._is_stateful_set and not self.is_outdated(item):
            # Without the old Pods, a custom plugin sees Nodes that it did not see before, and may fail on one.
            with suppress(CustomPluginError):
                rejections = reader.new_cycle(item, profile, Trial(reader.state, old)).filter()
                if not rejections.all():  # some Node is feasible
                    yield _KEEPS_OLD_PODS

    def is_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template."""
        return self._census.revision_of(item) != self._model.target

    def is_kept_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template on purpose, because it is below its StatefulSet's partition."""
        index = self._index_of_outdated(item)
        return index is not None and 0 <= index < (self._model.policy.partition or 0)

    def _index_of_outdated(self, item: Item) -> int | None:
        """Return an outdated Pod's ordinal, counted from the first, or None if the Pod is not outdated.

        For the Pod of a Deployment, which has no ordinal, the number is negative.
        """
        first = self._model.policy.first_ordinal
        return next((pod.slot - first for pod in self._outdated if pod.item.uid == item.uid), None)

    def successor(self, reader: Reader, item: Item) -> Item:
        """Return the Pod that will replace an outdated `item`, whose needs no longer matter. Else return `item`."""
        target = self._model.target
        index = self._index_of_outdated(item)
        stored = self._census.stored.get(target)
        if index is None or self.is_kept_outdated(item):
            return item  # it will not be replaced
        if stored is None or not stored.spec.template:
            return item  # the current template is not known
        manifest = pod_manifest(stored.manifest(item.namespace), target)
        if self._is_stateful_set and manifest.numbered and not needs_of(item).ephemeral:
            # The Pod with the same ordinal inherits the claims, and so their zone.
            manifest, *_claims = manifest.numbered(index)
        return reader.hypothetical(manifest, "template", is_copy=True)

    def has_claim_template(self, item: Item, claim: str) -> bool:
        """Whether a Pod's claim comes from a volumeClaimTemplate, and other Pods still need a place with theirs."""
        templates = (entries(stored.spec.volume_claim_templates) for stored in self._census.stored.values())
        names = (at(template, "metadata").get("name") for template in chain.from_iterable(templates))
        return self.unplaced > 1 and any(claim == f"{name}-{item.name}" for name in names)

    def ladders(self) -> Iterator[Ladder]:
        """Propose NO_CHANGE if a rollout is under way. To wait, or to unblock the rollout, may be all that it takes."""
        if self.is_updating and not self._model.policy.is_paused:
            yield Ladder([NO_CHANGE], lambda _: NO_CHANGE)

    def acts_on(self, proposal: Proposal) -> bool:
        """Whether the controller would create or delete Pods after the change, so that it needs a rehearsal."""
        if self._model.policy.is_paused:
            return False
        # A change of a claim, or a wait for terminating Pods, is tried on the Pending Pods alone.
        if proposal.related or proposal.remedy.awaited:
            return False
        if self.is_updating or self._uncreated:
            return True
        # An edit starts a rollout. For a Deployment that matters only if some Pods have a Node.
        return proposal.edit is not None and (self._is_stateful_set or self.unplaced < self.size)

    def _rehearsal_count(self, proposal: Proposal) -> int:
        """Return how often to rehearse. Where Pods make room for others, ties and timing can decide the end."""
        stops_pods = self.replaced or (proposal.edit and self.unplaced < self.size)
        if not stops_pods:
            return 1
        affordable = _MAX_REHEARSED_PODS // max(self.size, 1)
        return max(min(affordable, _MAX_REHEARSALS), 1)

    async def rehearse(self, survey: Survey, proposal: Proposal, effort: search.Effort) -> Remedy | None:
        """Return the remedy with its steps, or None if Pods still wait in any rehearsal.

        `survey.fork` is a copy of the state, which has the proposal's changes to the cluster already. The edit of the
        template is applied here. Raises OutOfEffortError and LimitReachedError.
        """
        survey.never_preempts = True
        await survey.take(self._census.key.namespace)
        reset = survey.checkpoint()
        outcomes = []
        for number in range(self._rehearsal_count(proposal)):
            effort.spend(self.size * (search.PER_CYCLE + len(survey.fork.candidates)))
            await reset()
            # The first rehearsal varies nothing. Later ones vary the ties, and every second one also the timing.
            chance = Chance(number, ties=number > 0, timing=number % 2 == 1)
            if (outcome := await self._play(Rehearsal(survey, chance), proposal)) is None:
                return None
            outcomes.append(outcome)
        # The steps must be enough for every order of events, so report the rehearsal that needed the most.
        hardest = max(outcomes, key=lambda outcome: (outcome.steps.max_unavailable, len(outcome.steps.deleted)))
        return self.resuming(self._worded(proposal.remedy, hardest))

    def resuming(self, remedy: Remedy) -> Remedy:
        """Add the step without which a paused Deployment rolls nothing out."""
        if self._stated is None or not self._stated.is_paused:
            return remedy
        return replace(remedy, steps=[*remedy.steps, "Resume the Deployment, which is paused."])

    async def _play(self, rehearsal: Rehearsal, proposal: Proposal) -> _Outcome | None:
        """Apply the proposal in one rehearsal. Return what else that took, or None if the proposal does not help."""
        owner = await rehearsal.join(self._census.key)
        owner.is_asked_about = True  # as opposed to a workload that only competes for capacity
        bound_before = {pod for pod in owner.model.active if pod.node}
        self._apply_proposal(owner, proposal)
        await rehearsal.settle()
        steps = await self._unblock(rehearsal, owner, proposal)
        outcome = _Outcome(steps, [pod.node for pod in owner.model.active if pod not in bound_before])
        return outcome if owner.model.is_complete or _helps_although_unfinished(rehearsal, proposal, outcome) else None

    async def _unblock(self, rehearsal: Rehearsal, owner: Participant, proposal: Proposal) -> _UserSteps:
        """Do what a user would do next if the rollout is stuck, and let the rehearsal go on after each step."""
        model = owner.model
        is_unchanged = proposal.remedy.kind is RemedyKind.WAIT
        is_edit = proposal.edit is not None

        # 1. A StatefulSet may create a deleted Pod from the earlier template again, so the partition comes first.
        partition = None
        if self._is_stateful_set and (is_edit or model.policy.partition is None):
            partition = await _lower_partition(rehearsal, owner)

        # 2. Delete the outdated Pending Pods that the controller waits for.
        deleted = await _delete_outdated(rehearsal, owner)

        # 3. Let a Deployment stop one more old Pod, whose capacity a new Pod may need.
        max_unavailable = 0
        if not model.is_complete and not self._is_stateful_set and (is_unchanged or is_edit):
            max_unavailable = model.limits.max_unavailable + 1
            await _set_policy(rehearsal, owner, replace(model.policy, max_unavailable=IntOrPercent(max_unavailable)))
        return _UserSteps(partition, deleted, max_unavailable)

    def _apply_proposal(self, owner: Participant, proposal: Proposal) -> None:
        """Give the controller its stated policy, and the template that the proposal edits."""
        model = owner.model
        if self._stated:
            model.apply(replace(self._stated, is_paused=False), model.wanted, model.target)
        if proposal.edit is None:
            return
        owner.factory.derive(NEW, model.target, proposal.edit)
        # The ReplicaSets show maxSurge, but not maxUnavailable, so the remedy has to work with the lowest.
        is_known = self._is_stateful_set or self._stated is not None
        policy = model.policy if is_known else replace(model.policy, max_unavailable=IntOrPercent(0))
        model.apply(policy, model.wanted, NEW)

    def _worded(self, remedy: Remedy, outcome: _Outcome) -> Remedy:
        """Add the steps of a rehearsal to the remedy. For NO_CHANGE, a step takes the place of the remedy."""
        partition, deleted, max_unavailable = outcome.steps
        remedy = remedy.placing(outcome.nodes) if outcome.nodes else replace(remedy, items=self.size)
        remedy = replace(remedy, delete_pods=deleted, max_unavailable=max_unavailable)
        if partition is not None:
            setting = f"updateStrategy.rollingUpdate.partition to {partition}"
            remedy = replace(remedy, steps=[f"First set {setting}, or a new Pod gets the earlier template."])
        if deleted and remedy.kind is RemedyKind.WAIT:
            return replace(remedy, kind=RemedyKind.DELETE, message=f"the current template: delete {_pods(deleted)}")
        if deleted:
            return _deleting(remedy, deleted, self._census.key.kind)
        return self._with_max_unavailable(remedy, max_unavailable) if max_unavailable else remedy

    def _with_max_unavailable(self, remedy: Remedy, max_unavailable: int) -> Remedy:
        """Word that the Deployment needs this maxUnavailable, with a warning if that stops all its Pods."""
        setting = f"strategy.rollingUpdate.maxUnavailable at {max_unavailable}"
        outage = " (no Pod is available meanwhile)" if max_unavailable >= self.size else ""
        if remedy.kind is RemedyKind.WAIT:
            return replace(remedy, kind=RemedyKind.STRATEGY, message=f"the Deployment's {setting}{outage}")
        if self._stated:
            return replace(remedy, steps=[f"The rollout of this change needs {setting} or more{outage}."])
        # To its ReplicaSets, Recreate looks like a maxSurge of 0.
        or_recreate = "" if self._model.limits.max_surge else ", or the strategy Recreate"
        step = f"The rollout of this change needs {setting} or more{outage}{or_recreate}."
        return replace(remedy, steps=[f"{step} Berth cannot see that setting."])


def _helps_although_unfinished(rehearsal: Rehearsal, proposal: Proposal, outcome: _Outcome) -> bool:
    """Whether a proposal counts as a remedy although the rollout has not completed.

    A Pod that does not become ready, or a full quota, is another problem than placement. So it is enough that every Pod
    got a usable Node. But advice to stop more Pods, or only to wait, must lead to a complete rollout.
    """
    nodes = outcome.nodes
    are_all_placed = bool(nodes) and all(nodes)
    can_all_start = not rehearsal.unattached and rehearsal.dead.isdisjoint(nodes)
    only_waits = proposal.remedy.kind is RemedyKind.WAIT and not outcome.steps.deleted
    must_complete = outcome.steps.max_unavailable > 0 or only_waits
    return are_all_placed and can_all_start and not must_complete


async def _lower_partition(rehearsal: Rehearsal, owner: Participant) -> int | None:
    """Lower a StatefulSet's partition, so that its outdated Pending Pods get the current template when deleted.

    Return the new partition, or None if the present one will do. If web-0 is Pending below a partition of 1, it is 0.
    """
    model = owner.model
    policy = owner.model.policy
    stuck_ordinals = [
        pod.slot - policy.first_ordinal for pod in model.active if not pod.node and pod.revision != model.target
    ]
    if not stuck_ordinals:
        return None
    lowest_stuck = max(min(stuck_ordinals), 0)
    if policy.partition is not None and policy.partition <= lowest_stuck:
        return None
    # Without a partition, the controller keeps as many ordinals on the earlier template as have it now.
    partition = 0 if policy.partition is None else lowest_stuck
    await _set_policy(rehearsal, owner, replace(policy, partition=partition))
    return partition


async def _delete_outdated(rehearsal: Rehearsal, owner: Participant) -> list[str]:
    """Delete the Pending Pods that would get the current template in no other way. Return their names."""
    model = owner.model
    # Only a Pod of the real cluster has a UID, and a name that the user can delete.
    stuck = [pod for pod in model.active if pod.item.uid and not pod.node and model.must_be_deleted(pod)]
    await rehearsal.remove(stuck)
    await rehearsal.settle()
    return [pod.item.name for pod in stuck]


async def _set_policy(rehearsal: Rehearsal, owner: Participant, policy: UpdatePolicy) -> None:
    owner.model.apply(policy, owner.model.wanted, owner.model.target)
    rehearsal.wake(owner)
    await rehearsal.settle()


def may_create_more(census: Census | None) -> bool:
    """Whether a controller may hold further Pods back until the present ones are ready, judging by its Pods alone."""
    return census is not None and (census.key.kind == "StatefulSet" or len(census.by_revision) > 1)


def with_steps(proposal: Proposal, item: Item, pending: Sequence[Item], rollout: CurrentRollout | None) -> Remedy:
    """Return a remedy that was not rehearsed, with the steps that follow from the kind of the Pod's controller."""
    remedy = proposal.remedy
    key = OwnerKey.of_item(item)
    reclassed_claim = remedy.claim if remedy.claim and remedy.claim.storage_class else None
    if rollout and reclassed_claim and rollout.has_claim_template(item, reclassed_claim.name):
        return replace(
            remedy, steps=["The other claims of its StatefulSet need that class too: see volumeClaimTemplates."]
        )
    # Only an edit needs steps, and only if the Pod exists. An item with an admission is still a manifest.
    if proposal.edit is None or item.admitted is not None:
        return remedy
    if key.kind == "Job":
        return replace(remedy, steps=["Create the Job again with this change: a started Job keeps its template."])
    if key.kind in ("StatefulSet", *REPLICA_SETS):
        return _deleting(remedy, sorted(pod.name for pod in pending if OwnerKey.of_item(pod) == key), key.kind)
    return rollout.resuming(remedy) if rollout else remedy


def _deleting(remedy: Remedy, names: Sequence[str], controller: str) -> Remedy:
    """Add the step to delete the named Pods. `controller` is the kind of their controller."""
    step = f"Then delete {_pods(names)}, which the {controller} does not replace by itself."
    return replace(remedy, delete_pods=names, steps=[*remedy.steps, step])


def _pods(names: Sequence[str]) -> str:
    return listed(f"pod/{name}" for name in names)
