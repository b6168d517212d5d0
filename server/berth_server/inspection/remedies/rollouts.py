"""Tries a remedy under the controller of a Pod, and adds the steps without which that controller would ignore it."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import Final, NamedTuple, Self

from berth_server.framework.advice import Ladder, Proposal
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.remedies import search
from berth_server.inspection.simulate.forecast.rehearsal import Participant, Rehearsal
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import NEW, pod_manifest
from berth_server.kinds.pod.controllers.base import ControllerModel
from berth_server.kinds.pod.controllers.census import Census, OwnerKey
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.culprits import listed
from berth_server.kinds.pod.simulation.admission.values import at, entries
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, UpdatePolicy
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

_MAX_REHEARSALS: Final = 8
_MAX_REHEARSED_PODS: Final = 48
"""Bounds the repetitions. The more Pods a rollout has, the less one tie decides."""
_KEEPS_OLD_PODS: Final = (
    "Only its Deployment's old Pods are in the way. The rollout keeps them, as maxUnavailable says."
)
NO_CHANGE: Final = Proposal(Remedy(RemedyKind.WAIT, "no change, as the rollout goes on"))


class _Outcome(NamedTuple):
    """What a user had to do in a rehearsal, and the Nodes that got Pods."""

    partition: int | None
    deleted: list[str]
    max_unavailable: int
    nodes: list[str]


class CurrentRollout:
    """A Deployment or a StatefulSet as it stands."""

    KINDS: Final = ("Deployment", "StatefulSet")

    def __init__(self, census: Census, model: ControllerModel, stated: UpdatePolicy | None) -> None:
        """`stated` is the Deployment's own policy, if it could be read. The model has only inferred one."""
        self._stated = stated
        self._census = census
        self._model = model
        self._is_ordinal = census.key.kind == "StatefulSet"
        self._outdated = [pod for pod in model.active if pod.revision != model.target]

    @classmethod
    def of(cls, census: Census | None, state: ClusterState, stated: UpdatePolicy | None = None) -> Self | None:
        """Return None if Berth cannot read the controller."""
        if census is None or not any(stored.spec.template for stored in census.stored.values()):
            return None
        return cls(census, census.model(state), stated)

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
    def replaced(self) -> int:
        """The number of Pods that will give up their Node for the current template."""
        return sum(bool(pod.node) and not self._model.keeps(pod) for pod in self._outdated)

    @property
    def _uncreated(self) -> int:
        return max(self.size - len(self._model.active), 0) if self._is_ordinal else 0

    def facts(self, reader: Reader, item: Item, profile: str) -> Iterator[str]:
        """Yield what the controller has to do with a Pod that does not fit. It takes no fork."""
        if (count := self._uncreated) and not self._model.policy.is_parallel:
            yield f"Its StatefulSet creates {counted(count, 'more Pod')} once this one is ready."
        if self.is_kept_outdated(item):
            yield "It gets the current template only once updateStrategy.rollingUpdate.partition is lowered."
        old = [pod.item.uid for pod in self._outdated if pod.node]
        if old and not self._is_ordinal and not self.is_outdated(item):
            with suppress(CustomPluginError):  # it fails on a Node that only the old Pods kept it from
                if not reader.new_cycle(item, profile, Trial(reader.state, old)).filter().all():
                    yield _KEEPS_OLD_PODS

    def is_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template."""
        return self._census.revision_of(item) != self._model.target

    def is_kept_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template on purpose, being below the partition."""
        index = self._index_of_outdated(item)
        return index is not None and 0 <= index < (self._model.policy.partition or 0)

    def _index_of_outdated(self, item: Item) -> int | None:
        first = self._model.policy.first_ordinal
        return next((pod.slot - first for pod in self._outdated if pod.item.uid == item.uid), None)

    def successor(self, reader: Reader, item: Item) -> Item:
        """Return a Pod of the current template in place of an outdated one, whose own needs no longer matter."""
        target = self._model.target
        index = self._index_of_outdated(item)
        stored = self._census.stored.get(target)
        if index is None or self.is_kept_outdated(item) or stored is None or not stored.spec.template:
            return item
        manifest = pod_manifest(stored.manifest(item.namespace), target)
        if self._is_ordinal and manifest.numbered and not needs_of(item).ephemeral:
            manifest = manifest.numbered(index)[0]  # it inherits the claims, and so their zone
        return reader.hypothetical(manifest, "template", is_copy=True)

    def has_claim_template(self, item: Item, claim: str) -> bool:
        """Whether the controller has created this claim of a Pod, and creates one like it for other Pods."""
        templates = (entries(stored.spec.volume_claim_templates) for stored in self._census.stored.values())
        names = (at(template, "metadata").get("name") for template in chain.from_iterable(templates))
        return self.unplaced > 1 and any(claim == f"{name}-{item.name}" for name in names)

    def ladders(self) -> Iterator[Ladder]:
        """Propose to change neither the cluster nor the template. The steps that this takes are then the remedy."""
        if self.is_updating and not self._model.policy.is_paused:
            yield Ladder([NO_CHANGE], lambda _: NO_CHANGE)

    def acts_on(self, proposal: Proposal) -> bool:
        """Whether the controller would create or delete Pods after the change, so the pending ones prove little."""
        if self._model.policy.is_paused or proposal.related or proposal.remedy.awaited:
            return False
        if self.is_updating or self._uncreated:
            return True
        return proposal.edit is not None and (self._is_ordinal or self.unplaced < self.size)

    def _rehearsals(self, proposal: Proposal) -> int:
        """Return how often to rehearse. Where Pods make room for others, ties and timing can decide the end."""
        stops_pods = self.replaced or (proposal.edit and self.unplaced < self.size)
        return max(min(_MAX_REHEARSED_PODS // max(self.size, 1), _MAX_REHEARSALS), 1) if stops_pods else 1

    async def rehearse(self, survey: Survey, proposal: Proposal, effort: search.Effort) -> Remedy | None:
        """Return the remedy with its steps, or None if Pods might still wait. The fork must have the change."""
        survey.never_preempts = True
        await survey.take(self._census.key.namespace)
        reset = survey.checkpoint()
        outcomes = []
        for number in range(self._rehearsals(proposal)):
            effort.spend(self.size * (search.PER_CYCLE + len(survey.fork.candidates)))
            await reset()
            chance = Chance(number, ties=number > 0, timing=number % 2 == 1)
            if (outcome := await self._play(Rehearsal(survey, chance), proposal)) is None:
                return None
            outcomes.append(outcome)
        hardest = max(outcomes, key=lambda one: (one.max_unavailable, len(one.deleted)))
        return self.resuming(self._worded(proposal.remedy, hardest))

    def resuming(self, remedy: Remedy) -> Remedy:
        """Add the step without which a paused Deployment rolls nothing out."""
        if self._stated is None or not self._stated.is_paused:
            return remedy
        return replace(remedy, steps=[*remedy.steps, "Resume the Deployment, which is paused."])

    async def _play(self, rehearsal: Rehearsal, proposal: Proposal) -> _Outcome | None:
        owner = await rehearsal.join(self._census.key)
        owner.is_asked_about = True
        model = owner.model
        running = {pod for pod in model.active if pod.node}
        is_unchanged = proposal.remedy.kind is RemedyKind.WAIT
        is_edit = proposal.edit is not None
        self._apply(owner, proposal)
        await rehearsal.settle()

        # Do what a user would do next, as long as the rollout is stuck.
        partition = None
        max_unavailable = 0
        if self._is_ordinal and (is_edit or model.policy.partition is None):
            partition = await _lower_partition(rehearsal, owner)
        deleted = await _delete_outdated(rehearsal, owner)
        if not model.is_complete and not self._is_ordinal and (is_unchanged or is_edit):
            max_unavailable = model.limits.max_unavailable + 1
            await _set_policy(rehearsal, owner, replace(model.policy, max_unavailable=IntOrPercent(max_unavailable)))

        nodes = [pod.node for pod in model.active if pod not in running]
        # A Pod that does not become ready, or a quota, is another problem. But no Pod may be stopped in vain.
        has_helped = bool(nodes) and all(nodes) and not rehearsal.unattached and rehearsal.dead.isdisjoint(nodes)
        must_complete = max_unavailable or (is_unchanged and not deleted)
        if not (model.is_complete or (has_helped and not must_complete)):
            return None
        return _Outcome(partition, deleted, max_unavailable, nodes)

    def _apply(self, owner: Participant, proposal: Proposal) -> None:
        """Give the controller its stated policy, and the template that the proposal edits."""
        model = owner.model
        if self._stated:
            model.apply(replace(self._stated, is_paused=False), model.wanted, model.target)
        if proposal.edit is None:
            return
        owner.factory.derive(NEW, model.target, proposal.edit)
        # The ReplicaSets show maxSurge, but not maxUnavailable, so the remedy has to work with the lowest.
        is_known = self._is_ordinal or self._stated is not None
        policy = model.policy if is_known else replace(model.policy, max_unavailable=IntOrPercent(0))
        model.apply(policy, model.wanted, NEW)

    def _worded(self, remedy: Remedy, outcome: _Outcome) -> Remedy:
        partition, deleted, max_unavailable, nodes = outcome
        is_unchanged = remedy.kind is RemedyKind.WAIT
        remedy = remedy.placing(nodes) if nodes else replace(remedy, items=self.size)
        remedy = replace(remedy, delete_pods=deleted, max_unavailable=max_unavailable)
        if partition is not None:
            setting = f"updateStrategy.rollingUpdate.partition to {partition}"
            remedy = replace(remedy, steps=[f"First set {setting}, or a new Pod gets the earlier template."])
        if deleted and is_unchanged:
            return replace(remedy, kind=RemedyKind.DELETE, message=f"the current template: delete {_pods(deleted)}")
        if deleted:
            return _deleting(remedy, deleted, self._census.key.kind)
        if not max_unavailable:
            return remedy
        setting = f"strategy.rollingUpdate.maxUnavailable at {max_unavailable}"
        outage = " (no Pod is available meanwhile)" if max_unavailable >= self.size else ""
        if is_unchanged:
            return replace(remedy, kind=RemedyKind.STRATEGY, message=f"the Deployment's {setting}{outage}")
        if self._stated:
            return replace(remedy, steps=[f"The rollout of this change needs {setting} or more{outage}."])
        # To its ReplicaSets, Recreate looks like a maxSurge of 0.
        other = "" if self._model.limits.max_surge else ", or the strategy Recreate"
        step = f"The rollout of this change needs {setting} or more{outage}{other}. Berth cannot see that setting."
        return replace(remedy, steps=[step])


async def _lower_partition(rehearsal: Rehearsal, owner: Participant) -> int | None:
    """Let a StatefulSet give its Pending Pods the current template. Return the partition, if that takes another."""
    model = owner.model
    policy = owner.model.policy
    stuck = [pod.slot - policy.first_ordinal for pod in model.active if not pod.node and pod.revision != model.target]
    if not stuck or (policy.partition is not None and policy.partition <= max(min(stuck), 0)):
        return None
    # Without a partition, the controller keeps as many ordinals on the earlier template as have it now.
    partition = 0 if policy.partition is None else max(min(stuck), 0)
    await _set_policy(rehearsal, owner, replace(policy, partition=partition))
    return partition


async def _delete_outdated(rehearsal: Rehearsal, owner: Participant) -> list[str]:
    """Delete the Pending Pods that would get the current template in no other way. Return their names."""
    model = owner.model
    stuck = [pod for pod in model.active if pod.item.uid and not pod.node and model.must_be_deleted(pod)]
    await rehearsal.remove(stuck)
    await rehearsal.settle()
    return [pod.item.name for pod in stuck]


async def _set_policy(rehearsal: Rehearsal, owner: Participant, policy: UpdatePolicy) -> None:
    owner.model.apply(policy, owner.model.wanted, owner.model.target)
    rehearsal.wake(owner)
    await rehearsal.settle()


def may_create_more(census: Census | None) -> bool:
    """Tell from its Pods alone whether a controller may hold further Pods back until these are ready."""
    return census is not None and (census.key.kind == "StatefulSet" or len(census.by_revision) > 1)


def with_steps(proposal: Proposal, item: Item, pending: Sequence[Item], rollout: CurrentRollout | None) -> Remedy:
    """Return a remedy that was not rehearsed, with the steps that follow from the kind of the Pod's controller."""
    remedy = proposal.remedy
    key = OwnerKey.of_item(item)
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
    return rollout.resuming(remedy) if rollout else remedy


def _deleting(remedy: Remedy, names: Sequence[str], controller: str) -> Remedy:
    step = f"Then delete {_pods(names)}, which the {controller} does not replace by itself."
    return replace(remedy, delete_pods=names, steps=[*remedy.steps, step])


def _pods(names: Sequence[str]) -> str:
    return listed(f"pod/{name}" for name in names)
