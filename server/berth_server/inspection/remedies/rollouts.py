"""Tries a remedy under the controller of a Pod, and adds the steps without which that controller would ignore it."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final, Self

from berth_server.framework.advice import Ladder, Proposal
from berth_server.inspection.simulate.forecast.rehearsal import Participant, Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest
from berth_server.kinds.pod.controllers.base import ControllerModel
from berth_server.kinds.pod.controllers.census import Census, OwnerKey
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.plugins.culprits import listed
from berth_server.kinds.pod.simulation.admission.values import at, entries
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.item import Item
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, UpdatePolicy
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

_DEFAULT_LIMIT: Final = IntOrPercent(25, is_percent=True)
_NO_CHANGE: Final = Proposal(Remedy(RemedyKind.WAIT, "no change, as the rollout goes on"))


class CurrentRollout:
    """A Deployment or a StatefulSet as it stands."""

    KINDS: Final = ("Deployment", "StatefulSet")

    def __init__(self, census: Census, model: ControllerModel) -> None:
        self._census = census
        self._model = model
        self._is_ordinal = census.key.kind == "StatefulSet"
        self._outdated = [pod for pod in model.active if pod.revision != model.target]

    @classmethod
    def of(cls, census: Census | None, state: ClusterState) -> Self | None:
        """Return None if Berth cannot read the controller."""
        if census is None or not any(stored.spec.template for stored in census.stored.values()):
            return None
        return cls(census, census.model(state))

    @property
    def size(self) -> int:
        """The number of Pods that it wants."""
        return self._model.wanted

    @property
    def is_updating(self) -> bool:
        """Whether some Pods have yet to get the current template."""
        return any(not (pod.node and self._model.keeps(pod)) for pod in self._outdated)

    @property
    def unplaced(self) -> int:
        """The number of wanted Pods that have no Node, with those that are not created yet."""
        return self.size - sum(bool(pod.node) and self._model.keeps(pod) for pod in self._model.active)

    @property
    def _uncreated(self) -> int:
        return max(self.size - len(self._model.active), 0) if self._is_ordinal else 0

    def facts(self, reader: Reader, item: Item, profile: str) -> Iterator[str]:
        """Yield what the controller has to do with a Pod that does not fit. It takes no fork."""
        if (count := self._uncreated) and not self._model.policy.is_parallel:
            yield f"Its StatefulSet creates {count} more Pod{'s' * (count > 1)} once this one is ready."
        old = [pod.item.uid for pod in self._outdated if pod.node]
        if old and not self._is_ordinal and self._census.revision_of(item) == self._model.target:
            without_old = reader.new_cycle(item, profile, Trial(reader.state, old))
            if not without_old.filter().all():
                yield "Only its Deployment's old Pods are in the way. The rollout keeps them, as maxUnavailable says."

    def successor(self, reader: Reader, item: Item) -> Item:
        """Return a Pod of the current template in place of an outdated one, whose own needs no longer matter."""
        target, stored = self._model.target, self._census.stored.get(self._model.target)
        if self._census.revision_of(item) == target or stored is None or not stored.spec.template:
            return item
        return reader.hypothetical(pod_manifest(stored.manifest(item.namespace), target), "template", is_copy=True)

    def has_claim_template(self, item: Item, claim: str) -> bool:
        """Whether the controller has created this claim of a Pod, and creates one like it for other Pods."""
        templates = (entries(stored.spec.volume_claim_templates) for stored in self._census.stored.values())
        names = (at(template, "metadata").get("name") for template in chain.from_iterable(templates))
        return self.unplaced > 1 and any(claim == f"{name}-{item.name}" for name in names)

    def ladders(self) -> Iterator[Ladder]:
        """Propose to change neither the cluster nor the template. The steps that this takes are then the remedy."""
        if self.is_updating and not self._model.policy.is_paused:
            yield Ladder([_NO_CHANGE], lambda _: _NO_CHANGE)

    def acts_on(self, proposal: Proposal) -> bool:
        """Whether the controller would create or delete Pods after the change, so the pending ones prove little."""
        if self._model.policy.is_paused or proposal.related or proposal.remedy.awaited:
            return False
        if proposal.edit is not None:
            return self._is_ordinal or any(pod.node for pod in self._model.active)
        return self.is_updating or bool(self._uncreated)

    async def rehearse(self, survey: Survey, proposal: Proposal) -> Remedy | None:
        """Return the remedy with its steps, or None if Pods would still wait. The fork must have the change."""
        survey.never_preempts = True
        await survey.take(self._census.key.namespace)
        rehearsal = Rehearsal(survey, Chance())
        owner = await rehearsal.join(self._census.key)
        owner.is_asked_about, model = True, owner.model
        running = {pod for pod in model.active if pod.node}
        is_unchanged = proposal.remedy.kind is RemedyKind.WAIT
        if proposal.edit is not None:
            owner.factory.derive(NEW, model.target, proposal.edit)
            model.apply(self._policy_of_next_rollout(), model.wanted, NEW)
        await rehearsal.settle()

        # Do what a user would do next, as long as the rollout is stuck.
        deleted, max_unavailable = await _delete_outdated(rehearsal, owner), 0
        if not model.is_complete and not self._is_ordinal and (is_unchanged or proposal.edit):
            max_unavailable = await _allow_one_more_unavailable(rehearsal, owner)

        placed = [pod for pod in model.active if pod not in running]
        # A Pod that does not become ready, or a quota, is another problem. But no Pod may be stopped in vain.
        has_helped = bool(placed) and all(pod.node for pod in placed) and not rehearsal.unattached
        must_complete = max_unavailable or (is_unchanged and not deleted)
        if not (model.is_complete or (has_helped and not must_complete)):
            return None
        remedy = replace(proposal.remedy, delete_pods=deleted, max_unavailable=max_unavailable)
        remedy = self._worded(remedy, is_unchanged=is_unchanged).placing([pod.node for pod in placed])
        return remedy if placed else replace(remedy, items=model.wanted)

    def _policy_of_next_rollout(self) -> UpdatePolicy:
        """The ReplicaSets show maxSurge, but not maxUnavailable. Beside a changed maxSurge, that is mostly 0."""
        policy = self._model.policy
        if self._is_ordinal:
            return policy
        is_default = policy.max_surge.amount == _DEFAULT_LIMIT.of(self.size, round_up=True)
        likely = _DEFAULT_LIMIT.of(self.size, round_up=False) if is_default else 0
        # A rollout that has stopped has used up its limit.
        limit = min(likely, policy.max_unavailable.amount) if self.is_updating else likely
        return replace(policy, max_unavailable=IntOrPercent(limit))

    def _worded(self, remedy: Remedy, *, is_unchanged: bool) -> Remedy:
        if remedy.delete_pods:
            if is_unchanged:
                message = f"the current template: delete {_pods(remedy.delete_pods)}"
                return replace(remedy, kind=RemedyKind.DELETE, message=message)
            return _deleting(remedy, remedy.delete_pods, self._census.key.kind)
        if not remedy.max_unavailable:
            return remedy
        setting = f"strategy.rollingUpdate.maxUnavailable at {remedy.max_unavailable}"
        if remedy.max_unavailable >= self.size:
            setting += " (no Pod is available meanwhile)"
        if is_unchanged:
            return replace(remedy, kind=RemedyKind.STRATEGY, message=f"the Deployment's {setting}")
        return replace(remedy, steps=[f"The rollout of this change needs {setting}."])


async def _delete_outdated(rehearsal: Rehearsal, owner: Participant) -> list[str]:
    """Delete the Pending Pods that would get the current template in no other way. Return their names."""
    model = owner.model
    stuck = [pod for pod in model.active if pod.item.uid and not pod.node and model.must_be_deleted(pod)]
    await rehearsal.remove(stuck)
    await rehearsal.settle()
    return [pod.item.name for pod in stuck]


async def _allow_one_more_unavailable(rehearsal: Rehearsal, owner: Participant) -> int:
    model = owner.model
    limit = model.limits[1] + 1
    model.apply(replace(model.policy, max_unavailable=IntOrPercent(limit)), model.wanted, model.target)
    rehearsal.wake(owner)
    await rehearsal.settle()
    return limit


def with_steps(proposal: Proposal, item: Item, pending: Sequence[Item], rollout: CurrentRollout | None) -> Remedy:
    """Return a remedy that was not rehearsed, with the steps that follow from the kind of the Pod's controller."""
    remedy, key = proposal.remedy, OwnerKey.of_item(item)
    if rollout and remedy.claim and remedy.claim.storage_class and rollout.has_claim_template(item, remedy.claim.name):
        return replace(
            remedy, steps=["The other claims of its StatefulSet need that class too: see volumeClaimTemplates."]
        )
    if proposal.edit is None or item.admitted is not None:
        return remedy
    if key.kind == "Job":
        return replace(remedy, steps=["Create the Job again with this change: a started Job keeps its template."])
    if key.kind in ("StatefulSet", *REPLICA_SETS):
        return _deleting(remedy, sorted(pod.name for pod in pending if OwnerKey.of_item(pod) == key), key.kind)
    return remedy


def _deleting(remedy: Remedy, names: Sequence[str], controller: str) -> Remedy:
    step = f"Then delete {_pods(names)}, which the {controller} does not replace by itself."
    return replace(remedy, delete_pods=names, steps=[step])


def _pods(names: Sequence[str]) -> str:
    return listed(f"pod/{name}" for name in names)
