"""The state of a Deployment's or a StatefulSet's rollout, as far as remedies depend on it.

That the Pending Pods would fit after a change proves little if their controller then creates or deletes Pods. For
example, lower requests start a rollout, in which new Pods must fit beside the old ones. For a change of that sort, the
controller must be played on a copy of the cluster: see `CurrentRollout.needs_rehearsal`.

Such a play is a *rehearsal*. A `Census` has a workload's Pods and templates, and the *model* imitates its controller.
"""

from collections.abc import Iterator
from typing import Final, Self

from berth_server.framework.advice import EscalatingProposals, Proposal
from berth_server.framework.extension_points import CustomPluginError
from berth_server.inspection.controllers.base import ControllerModel, OwnedPod
from berth_server.inspection.controllers.census import Census
from berth_server.inspection.simulate.forecast.templates import pod_manifest
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.item import Item
from berth_server.objects.json_values import at, objects_in_list
from berth_server.objects.plural import counted
from berth_server.objects.updates import UpdatePolicy
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial

_KEEPS_OLD_PODS: Final = (
    "Only its Deployment's old Pods are in the way. The rollout keeps them, as maxUnavailable says."
)
NO_CHANGE: Final = Proposal(Remedy(RemedyKind.WAIT, "no change, as the rollout goes on"))
"""Proposes to change nothing. If the rehearsal needs a step, such as deleting a Pod, that step becomes the remedy."""


class CurrentRollout:
    """A Deployment or a StatefulSet as it stands in the cluster. Rehearsals change only their own models of it."""

    KINDS: Final = ("Deployment", "StatefulSet")

    def __init__(self, census: Census, model: ControllerModel, stated_policy: UpdatePolicy | None) -> None:
        self.key = census.key
        self.is_stateful_set = census.key.kind == "StatefulSet"
        self.stated_policy = stated_policy
        """The strategy in the Deployment's own spec, or None if that was not read.

        Berth does not watch Deployments, so the model has only the strategy that the ReplicaSets suggest.
        """
        self._census = census
        self._model = model
        self._current_revision = model.target_revision
        self._outdated_pods = [pod for pod in model.active if pod.revision != self._current_revision]

    @classmethod
    def of(cls, census: Census | None, state: ClusterState, stated_policy: UpdatePolicy | None = None) -> Self | None:
        """Return the rollout of a workload, or None if the state has no template of its controller."""
        if census is None:
            return None
        has_template = any(stored.spec.template for stored in census.stored.values())
        if not has_template:
            return None
        return cls(census, census.model(state), stated_policy)

    @property
    def wanted_count(self) -> int:
        """The number of Pods that the controller wants."""
        return self._model.wanted

    @property
    def unplaced_count(self) -> int:
        """The number of wanted Pods that have no Node yet. Pods still to be created or replaced count too."""
        staying = [pod for pod in self._model.active if self._stays_on_its_node(pod)]
        return self.wanted_count - len(staying)

    @property
    def to_replace_count(self) -> int:
        """The number of Pods that will give up their Node for the current template."""
        leaving = [pod for pod in self._outdated_pods if pod.node and not self._model.keeps(pod)]
        return len(leaving)

    @property
    def _uncreated_count(self) -> int:
        """The number of Pods that a StatefulSet has yet to create. It is 0 for a Deployment."""
        if not self.is_stateful_set:
            return 0
        return max(self.wanted_count - len(self._model.active), 0)

    @property
    def has_placed_pods(self) -> bool:
        """Whether some Pods have a Node, and will stay there unless the template changes."""
        return self.unplaced_count < self.wanted_count

    @property
    def is_updating(self) -> bool:
        """Whether some Pods have yet to get the current template."""
        # An outdated Pod may stay for good, as below a partition or under the strategy OnDelete.
        return not all(self._stays_on_its_node(pod) for pod in self._outdated_pods)

    @property
    def may_surge(self) -> bool:
        """Whether the ReplicaSets show a maxSurge above 0."""
        return bool(self._model.limits.max_surge)

    def _stays_on_its_node(self, pod: OwnedPod) -> bool:
        return bool(pod.node) and self._model.keeps(pod)

    def is_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template."""
        return self._census.revision_of(item) != self._current_revision

    def is_kept_outdated(self, item: Item) -> bool:
        """Whether a Pod has an earlier template on purpose, because it is below its StatefulSet's partition."""
        index = self._index_if_outdated(item)
        if index is None:
            return False
        partition = self._model.policy.partition or 0
        return 0 <= index < partition

    def _index_if_outdated(self, item: Item) -> int | None:
        """Return an outdated Pod's ordinal, counted from the first, or None if the Pod is not outdated.

        For the Pod of a Deployment, which has no ordinal, the number is negative.
        """
        for pod in self._outdated_pods:
            if pod.item.uid == item.uid:
                return pod.pod_index - self._model.policy.first_ordinal
        return None

    def successor_of(self, reader: Reader, item: Item) -> Item:
        """Return the Pod that will replace an outdated `item`, whose needs no longer matter. Else return `item`."""
        index = self._index_if_outdated(item)
        if index is None or self.is_kept_outdated(item):
            return item  # it will not be replaced
        stored = self._census.stored.get(self._current_revision)
        if stored is None or not stored.spec.template:
            return item  # the current template is not known

        manifest = pod_manifest(stored.manifest(item.namespace), self._current_revision)
        if self.is_stateful_set and manifest.numbered and not needs_of(item).ephemeral:
            # The Pod with the same ordinal inherits the claims, and so their zone. `numbered` builds that Pod. The
            # claims of ephemeral volumes are not inherited, because the old Pod owns them.
            manifest, *_claims = manifest.numbered(index)
        return reader.hypothetical(manifest, "template", is_copy=True)

    def needs_more_claims_like(self, item: Item, claim_name: str) -> bool:
        """Whether a Pod's claim comes from a volumeClaimTemplate, and other Pods still need a place with theirs."""
        if self.unplaced_count <= 1:
            return False
        for stored in self._census.stored.values():
            for template in objects_in_list(stored.spec.volume_claim_templates):
                template_name = at(template, "metadata").get("name")
                if claim_name == f"{template_name}-{item.name}":
                    return True
        return False

    def facts(self, reader: Reader, item: Item, profile: str) -> Iterator[str]:
        """Yield sentences about the controller's part in the wait of a Pod that does not fit. This needs no fork."""
        if self._uncreated_count and not self._model.policy.is_parallel:
            yield f"Its StatefulSet creates {counted(self._uncreated_count, 'more Pod')} once this one is ready."
        if self.is_kept_outdated(item):
            yield "It gets the current template only once updateStrategy.rollingUpdate.partition is lowered."
        if self._is_blocked_only_by_old_pods(reader, item, profile):
            yield _KEEPS_OLD_PODS

    def _is_blocked_only_by_old_pods(self, reader: Reader, item: Item, profile: str) -> bool:
        """Whether the item is a Deployment's new Pod, and would fit if the outdated Pods were gone."""
        old_uids = [pod.item.uid for pod in self._outdated_pods if pod.node]
        if not old_uids or self.is_stateful_set or self.is_outdated(item):
            return False
        try:
            cycle = reader.new_cycle(item, profile, Trial(reader.state, old_uids))
            is_feasible = cycle.filter() == 0
        except CustomPluginError:
            # Without the old Pods, a custom plugin sees Nodes that it did not see before, and may fail on one.
            return False
        return bool(is_feasible.any())

    def ladders(self) -> Iterator[EscalatingProposals]:
        """Propose NO_CHANGE if a rollout is under way. To wait, or to unblock the rollout, may be all that it takes."""
        if self.is_updating and not self._model.policy.is_paused:
            yield EscalatingProposals(parts=[NO_CHANGE], propose=lambda _parts: NO_CHANGE)

    def needs_rehearsal(self, proposal: Proposal) -> bool:
        """Whether the controller would create or delete Pods after the change."""
        if self._model.policy.is_paused:
            return False
        # A change of a claim, or a wait for terminating Pods, is tried on the Pending Pods alone.
        if proposal.related or proposal.remedy.awaited:
            return False
        if self.is_updating or self._uncreated_count:
            return True
        if proposal.edit is None:
            return False
        # An edit of the template starts a rollout. For a Deployment that matters only if some Pods have a Node.
        return self.is_stateful_set or self.has_placed_pods


def may_create_more_pods(census: Census | None) -> bool:
    """Whether a controller may hold further Pods back until the present ones are ready, judging by its Pods alone."""
    if census is None:
        return False
    has_several_revisions = len(census.by_revision) > 1
    return census.key.kind == "StatefulSet" or has_several_revisions
