"""Finds the workloads of a cluster, and builds the models of their controllers as they stand now.

`take_census` sorts the Pods and controllers of the state into one `Census` for each workload. `Census.model` then
builds the model from which a forecast starts. It needs no manifest.

A *stored controller* is what the state keeps of a ReplicaSet, a StatefulSet or a DaemonSet. Berth does not watch
Deployments, so a Deployment's census has its ReplicaSets instead. A *revision* identifies one version of the Pod
template: see `Census.revision_of`. "Follows" names the function of Kubernetes that a rule follows.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

import msgspec
import numpy as np

from berth_server.kinds.pod.controllers.base import ControllerModel, OwnedPod
from berth_server.kinds.pod.controllers.daemon_set import DaemonSetModel
from berth_server.kinds.pod.controllers.deployment import DeploymentModel, SetSize
from berth_server.kinds.pod.controllers.kubelet import lacks_image
from berth_server.kinds.pod.controllers.plain import PlainModel
from berth_server.kinds.pod.controllers.stateful_set import StatefulSetModel
from berth_server.kinds.pod.model import revisions
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.kinds.pod.plugins.nodes import selected
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related
from berth_server.objects.selectors import Selector
from berth_server.objects.template import REVISION_LABEL, at, no_complaint
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, Strategy, UpdatePolicy, update_of
from berth_server.objects.workload import direct_owner
from berth_server.state.cluster import ClusterState

MAX_REPLICAS: Final = 50_001
"""A model wants no more Pods than this, which is more than a simulation places."""
_STORED: Final = "(stored)"
"""The revision of a stored template whose hash is not known."""
_SLOTTED: Final = ("StatefulSet", "DaemonSet")
"""The kinds whose Pods carry their revision in a label, and whose models are `SlottedModel`s."""
_NO_SLOT: Final = -1
"""A Pod's *slot* is its ordinal in a StatefulSet, or the row of its Node in a DaemonSet. Any other Pod has this."""


class OwnerKey(NamedTuple):
    """The object that decides which Pods exist: a Deployment, any other direct owner, or a Pod without one."""

    namespace: str
    kind: str
    name: str

    @classmethod
    def of(cls, namespace: str, owners: tuple[str, ...]) -> "OwnerKey":
        """Return the key of the workload with these owners. Each is a `Kind/name`, as in `Item.owners`."""
        owner = next((owner for owner in owners if owner.startswith("Deployment/")), direct_owner(owners))
        kind, _, name = owner.partition("/")
        return cls(namespace, kind, name)

    @classmethod
    def of_item(cls, item: Item) -> "OwnerKey":
        """Return the key of the item's workload."""
        return cls.of(item.namespace, item.owners) if item.owners else cls(item.namespace, item.kind, item.name)


@dataclass(eq=False)
class Census:
    """The Pods and the stored controllers of one workload. Fill the lists first, because the properties are cached."""

    key: OwnerKey
    items: list[Item] = field(default_factory=list)
    """The workload's Pods, including those that have ended."""
    controllers: list[Related] = field(default_factory=list)
    idle_selector: Selector | None = None
    """The selector of a ReplicaSet with 0 replicas. Nothing else is known of a Deployment that is scaled to 0."""

    @cached_property
    def live(self) -> list[Item]:
        """The items that have not ended, the oldest first."""
        live = (item for item in self.items if item.stage is not Stage.TERMINAL)
        return sorted(live, key=lambda item: (item.arrival, item.name))

    @cached_property
    def stored(self) -> dict[str, StoredController]:
        """The decoded `controllers`, in the same order, by the revision of their template."""
        decoded = (msgspec.json.decode(related.controller, type=StoredController) for related in self.controllers)
        return {self._revision_of_stored(controller): controller for controller in decoded}

    @property
    def newest(self) -> StoredController | None:
        """The controller with the latest template, among those that are not being deleted. None if there is none."""
        # A controller that is being deleted is stored without a selector and a template. `serial` numbers the
        # templates.
        present = (stored for stored in self.stored.values() if stored.spec.selector or stored.spec.template)
        return max(present, key=lambda stored: stored.serial, default=None)

    @cached_property
    def by_revision(self) -> dict[str, list[Item]]:
        """The items that have not ended, by their revision."""
        found: dict[str, list[Item]] = {}
        for item in self.live:
            found.setdefault(self.revision_of(item), []).append(item)
        return found

    @cached_property
    def unpulled(self) -> set[frozenset[str]]:
        """The images that may be impossible to pull.

        There is one set for each Pod that fails to pull an image. It has those of the Pod's images that no running Pod
        of the workload has.
        """
        pods = [item for item in self.live if item.kind == POD]
        running = [pod for pod in pods if pod.phase == "Running"]
        pulled = {image for pod in running for image in needs_of(pod).images}
        return {frozenset(needs_of(pod).images) - pulled for pod in pods if lacks_image(pod)} - {frozenset()}

    def revision_of(self, item: Item) -> str:
        """Return the revision of an item.

        For a StatefulSet or a DaemonSet that is the hash in the Pod's label, and for a Deployment the Pod's ReplicaSet.
        Each Pod of a Job or of an operator may have its own template, so there it is the Pod's UID.
        """
        if self.key.kind in _SLOTTED:
            # A Pod without the label counts as having the controller's current revision.
            return item.labels.get(REVISION_LABEL) or next(iter(self.stored), _STORED)
        return direct_owner(item.owners) if self.key.kind in ("Deployment", *REPLICA_SETS) else item.uid

    def revision_with(self, template: bytes) -> str:
        """Return the stored revision that has a manifest's Pod template, or "" if none is known to have it.

        `template` is JSON. Follows `FindNewReplicaSet`.
        """
        digest = revisions.revision_of(msgspec.json.decode(template)) if self.controllers else ""
        pairs = zip(self.stored, self.controllers, strict=True)
        return next((revision for revision, related in pairs if digest and related.revision == digest), "")

    def model(self, state: ClusterState) -> ControllerModel:
        """Return a new model of the workload's controller, which has observed all live Pods.

        The model of a DaemonSet selects the Nodes that its present Pods are for.
        """
        pods = [self._pod(item, state) for item in self.live]
        active = [pod for pod in pods if not pod.is_terminating]
        model = self._deployment(active) if self.key.kind == "Deployment" else self._direct_owner(active)
        for pod in pods:
            model.observe(pod)
        if isinstance(model, DaemonSetModel):
            rows = {pod.slot for pod in active} - {_NO_SLOT}
            model.select(rows, allowed=rows)
        return model

    def _direct_owner(self, active: list[OwnedPod]) -> ControllerModel:
        """Build the model of any workload but a Deployment. `active` are the Pods that are not being deleted."""
        kind = self.key.kind
        # The target is the revision that new Pods get: that of the one stored controller, or else of the newest Pod.
        target = next(iter(self.stored), "")
        if not target and active and kind in (*_SLOTTED, *REPLICA_SETS):
            target = active[-1].revision
        stored = self.stored.get(target)
        if stored is None:
            # Without the controller's spec, assume that it wants the Pods that it has, and updates none of them.
            first = min((pod.slot for pod in active), default=0)
            policy = UpdatePolicy(Strategy.ON_DELETE, first_ordinal=first, is_parallel=True)
            wanted = len(active)
            if kind == "StatefulSet" and active:
                wanted = max(pod.slot for pod in active) - first + 1
        else:
            policy = update_of(stored.manifest(namespace=""), field="", complain=no_complaint)
            wanted = stored.replicas
        wanted = min(wanted, MAX_REPLICAS)
        if kind == "DaemonSet":
            return DaemonSetModel(policy, wanted, target)
        if kind != "StatefulSet":
            return PlainModel(wanted, target)
        current = stored.status.current_revision if stored else None
        # An API server with the feature MaxUnavailableStatefulSet fills in maxUnavailable. Without the feature, the
        # controller replaces one Pod at a time.
        rolling = at(stored and stored.spec.update_strategy, "rollingUpdate")
        is_serial = bool(rolling) and "maxUnavailable" not in rolling
        return StatefulSetModel(policy, wanted, target, current or target, is_serial=is_serial)

    def _deployment(self, active: list[OwnedPod]) -> DeploymentModel:
        """Build the model of a Deployment from its ReplicaSets, because Berth does not watch Deployments.

        The ReplicaSets' annotations give `replicas` (`desired`) and `replicas` plus maxSurge (`allowed`). Nothing gives
        maxUnavailable, so it is taken to be the value at which the rollout has stopped. For example, 10 Pods are
        wanted, the old ReplicaSet has shrunk to 8, and no new Pod is available. Then maxUnavailable is 2.
        """
        oldest_first = sorted(self.stored, key=lambda name: (self.stored[name].created, self.stored[name].serial))
        stored = {revision: self.stored[revision] for revision in oldest_first}
        # The size of each ReplicaSet, by revision. One that is not stored is as large as the number of its Pods.
        sizes = dict(Counter(pod.revision for pod in active if pod.revision not in stored))
        sizes |= {revision: min(known.replicas, MAX_REPLICAS) for revision, known in stored.items()}
        # New Pods get the revision with the highest number. Among equals, the youngest ReplicaSet wins.
        target = max(reversed(sizes), key=lambda name: stored[name].serial if name in stored else 0, default="")
        newest = stored.get(target)
        total = sum(sizes.values())
        wanted = min((newest.desired if newest else None) or total, MAX_REPLICAS)
        allowed = (newest.allowed if newest else None) or total
        old_replicas = total - sizes.get(target, 0)
        available_new = sum(pod.is_available for pod in active if pod.revision == target)
        unavailable = wanted - old_replicas - available_new
        surge = IntOrPercent(max(allowed - wanted, 0))
        # Nothing shows that a rollout is under way, unless the Deployment has annotated its ReplicaSet.
        is_paused = newest is None or newest.desired is None
        policy = UpdatePolicy(Strategy.ROLLING, surge, IntOrPercent(max(unavailable, 0)), is_paused=is_paused)
        sets = {revision: SetSize(size, wanted, allowed) for revision, size in sizes.items() if size}
        return DeploymentModel(policy, wanted, target, sets)

    def _revision_of_stored(self, stored: StoredController) -> str:
        """Return the revision of a stored controller's template, in the form that `revision_of` gives for its Pods."""
        if self.key.kind not in _SLOTTED:
            return direct_owner(stored.owners)
        if stored.status.update_revision:
            return stored.status.update_revision
        # A DaemonSet's status does not name its revision. A Pod of the current generation has the hash in its label.
        for item in self.live:
            if item.labels.get("pod-template-generation") == str(stored.serial):
                return item.labels.get(REVISION_LABEL, _STORED)
        # After a rollback, the Pods have the right hash and an earlier generation.
        hashes = Counter(item.labels.get(REVISION_LABEL, _STORED) for item in self.live)
        reports_updated_pods = bool(stored.status.updated_number_scheduled)
        lacks_generation = not stored.serial
        if hashes and (reports_updated_pods or lacks_generation):
            [(commonest, _count)] = hashes.most_common(1)
            return commonest
        return _STORED

    def _pod(self, item: Item, state: ClusterState) -> OwnedPod:
        """Return an item as its controller sees it. A Pod that is only reserved counts as placed."""
        reserved = state.candidates.get(state.reserved.get(item.uid, ""))
        node = item.assigned_name or (reserved.name if reserved else "")
        has_started = item.assigned and item.phase != "Pending"
        is_ready = has_started and not item.unready
        slot = self._slot(item, node, state)
        return OwnedPod(item, self.revision_of(item), slot, node, has_started, is_ready, item.terminating)

    def _slot(self, item: Item, node: str, state: ClusterState) -> int:
        """Return the ordinal of a StatefulSet's Pod, the row of the Node that a DaemonSet's Pod is for, or _NO_SLOT.

        Follows `getOrdinal` and `GetTargetNodeName`.
        """
        if self.key.kind == "StatefulSet":
            ordinal = item.name.rpartition("-")[2]
            # A name without an ordinal gets its position among the live Pods.
            return int(ordinal) if ordinal.isdecimal() else self.live.index(item)
        if self.key.kind != "DaemonSet":
            return _NO_SLOT
        view = state.view(item)
        if node:
            return view.columns.row_of_name.get(node, _NO_SLOT)
        # A pending Pod of a DaemonSet names its Node in its node affinity.
        selected_rows = np.flatnonzero(selected(view, needs_of(item)))
        return int(selected_rows[0]) if len(selected_rows) else _NO_SLOT


def is_left_outdated(pending: Item, state: ClusterState) -> bool:
    """Whether a Pod has an earlier template of its StatefulSet, which waits for the Pod instead of replacing it.

    For example, web-0 requests too much and is Pending, and the user corrects the template. With the default policy
    OrderedReady, the controller still waits for web-0 to be ready. Somebody has to delete the Pod.
    """
    key = OwnerKey.of_item(pending)
    stored = state.related.get((POD, key.kind, key.namespace, key.name)) if key.kind == "StatefulSet" else None
    if stored is None or not stored.controller:
        return False  # Berth does not know the StatefulSet's template
    if not pending.uid or pending.stage is Stage.TERMINAL:
        return False  # the Pod is only a manifest, or has ended
    model = Census(key, [pending], [stored]).model(state)
    (pod,) = model.pods
    policy = model.policy
    waits = policy.strategy is Strategy.ON_DELETE or (policy.strategy is Strategy.ROLLING and not policy.is_parallel)
    has_newer_template = model.target not in (_STORED, pod.revision)
    return waits and has_newer_template and model.must_be_deleted(pod)


class _Owners(msgspec.Struct):
    """The one field of a `StoredController` that `take_census` decodes."""

    owners: tuple[str, ...]


def take_census(state: ClusterState, found: dict[OwnerKey, Census], namespace: str = "") -> Iterator[None]:
    """Fill `found` with every workload of the state, or of one namespace.

    It yields after each object, so that the caller can let the event loop run.
    """

    def census_of(key: OwnerKey) -> Census:
        return found.get(key) or found.setdefault(key, Census(key))

    # A ReplicaSet from a file may lack the label that names its Deployment, so it joins the census of its Pods. The
    # keys are (namespace, `Kind/name`).
    of_direct_owner: dict[tuple[str, str], Census] = {}
    for item in [item for item in state.items.values() if namespace in ("", item.namespace)]:
        census = census_of(OwnerKey.of_item(item))
        census.items.append(item)
        if item.owners and item.kind == POD:
            of_direct_owner[item.namespace, direct_owner(item.owners)] = census
        yield
    for related in [related for related in state.related.values() if namespace in ("", related.namespace)]:
        if related.controller and (owners := msgspec.json.decode(related.controller, type=_Owners).owners):
            known = of_direct_owner.get((related.namespace, direct_owner(owners)))
            (known or census_of(OwnerKey.of(related.namespace, owners))).controllers.append(related)
        elif related.parent is not None and related.parent.kind == "Deployment":
            # A ReplicaSet with 0 replicas is stored without its template. Its value is its selector.
            census_of(OwnerKey(related.namespace, "Deployment", related.parent.name)).idle_selector = related.value
        yield
