"""Builds the Pods, Nodes and related objects that a simulation adds or changes.

For "what if two Nodes were added?", `PodSimulation.replica` copies an existing Node: such a copy is a *replica*. For a
drain, `cordoned` closes the Node, and `recreated` gives the successor of each of its Pods. The functions at the end
rewrite manifests, and find the Nodes of a DaemonSet. All return new objects, and none changes the state.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import chain
from math import ceil
from typing import Final

import msgspec
import numpy as np
from typing_extensions import override

from berth_server.framework.simulation import KindSimulation
from berth_server.kinds.pod.devices.stored import replica_slices
from berth_server.kinds.pod.eligibility import Ownership, with_routing
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.node import NodeFacts, facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import is_counted, parse_resource_list
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import (
    CONTROL_PLANE_KEYS,
    LASTING,
    NO_SCHEDULE,
    UNSCHEDULABLE,
    Toleration,
)
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by, tolerated
from berth_server.kinds.pod.related import NAMESPACE
from berth_server.kinds.pod.simulation.admission.chain import admit, admit_group, admit_related
from berth_server.kinds.pod.simulation.admission.policies import ResourceQuota, with_usage
from berth_server.kinds.pod.simulation.admission.values import objects_in_list
from berth_server.kinds.pod.volumes.capacity import replica_reports
from berth_server.kinds.pod.volumes.facts import CSI_NODE
from berth_server.kinds.pod.volumes.templates import with_new_claims
from berth_server.objects.admission import Admitted
from berth_server.objects.candidate import Candidate
from berth_server.objects.faults import Faults
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.template import JSON, at
from berth_server.state.indexes import Indexes
from berth_server.state.view import View

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
NAME_LABELS: Final = ("/hostname", "/node", "/nodename", "/nodeid")
"""The endings of labels that can hold a Node's name. Drivers of local storage select a Node by such a label."""
_BOUND_ONCE: Final = ("PersistentVolumeClaim", "PersistentVolume", "ResourceClaim")
"""Applying a manifest over an object of these kinds changes neither its binding nor its allocation."""


class PodSimulation(KindSimulation):
    """Pods as the API server would create them, and Nodes as a node group would add them."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership

    @override
    def admit(
        self, resource: str, manifest: bytes, related: Mapping[RelatedKey, Related], indexes: Indexes
    ) -> Admitted:
        if resource in (POD_GROUP, COMPOSITE_POD_GROUP):
            return admit_group(manifest, related, indexes)
        if resource == POD:
            return admit(manifest, related, indexes)
        return admit_related(resource, manifest, related, indexes)

    @override
    def recreated(self, item: Item) -> Item:
        """Return the Pod that would replace this one. It has new ephemeral volumes, and may be routed to Berth."""
        return with_routing(with_new_claims(super().recreated(item)), self._ownership)

    @override
    def replica_rank(self, candidate: Candidate) -> int:
        """Rank a Node as a model for new ones, the best lowest: workers before the control plane, and healthy first."""
        if _is_control_plane(candidate):
            return 2 if _is_healthy(candidate) else 3
        return 0 if _is_healthy(candidate) else 1

    @override
    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, Iterable[Related]]:
        """Return a new Node called `name` that is like `candidate`, and the related objects of the new Node.

        It has the same labels, features, devices, volume limits and storage capacity. Of the taints it has those that a
        whole node group shares, and not, for example, that of a cordon.
        """
        original = facts_of(candidate)
        lasting_taints = tuple(taint for taint in original.taints if taint.role in LASTING)
        facts = NodeFacts(lasting_taints, features=original.features)

        labels = {HOSTNAME: candidate.name, **(candidate.labels or {})}
        name_labels = _labels_holding_name(labels, candidate.name)
        new_labels = labels | dict.fromkeys(name_labels, name)
        new_node = replace(candidate, name=name, node=name, labels=new_labels, status=facts)

        resource_slices = replica_slices(candidate.name, name, related.values())
        capacity_reports = replica_reports(name_labels, name, related.values())
        csi_node = related.get((POD, CSI_NODE, "", candidate.name))  # it has the volume limits
        csi_nodes = [] if csi_node is None else [replace(csi_node, name=name)]
        return new_node, chain(resource_slices, capacity_reports, csi_nodes)

    @override
    def cordoned(self, candidate: Candidate) -> Candidate:
        """Also adds the unschedulable taint, as the node controller does.

        The taint affects topology spread constraints that set nodeTaintsPolicy to Honor.
        """
        facts = facts_of(candidate)
        cordoned_facts = replace(facts, unschedulable=True, taints=(*facts.taints, UNSCHEDULABLE))
        return replace(candidate, status=cordoned_facts)

    @override
    def units(self, resource: str, quantity: str) -> int | None:
        """Parse a quantity to whole units, or millicores for cpu. None if malformed, or if no Node can lack it."""
        amount = parse_resource_list({resource: quantity}, "", Faults()).get(resource)
        if amount is None or not is_counted(resource):
            return None
        return ceil(amount)


def _is_control_plane(node: Candidate) -> bool:
    label_keys = node.labels or ()
    taint_keys = [taint.key for taint in facts_of(node).taints]
    return any(key in CONTROL_PLANE_KEYS for key in (*label_keys, *taint_keys))


def _is_healthy(node: Candidate) -> bool:
    """Whether the Node is available, is not cordoned, and has only the taints of its node group."""
    facts = facts_of(node)
    if node.unavailable or facts.unschedulable:
        return False
    return all(taint.role in LASTING for taint in facts.taints)


def _labels_holding_name(labels: Mapping[str, str], node_name: str) -> dict[str, str]:
    """Return the labels whose value is the Node's name or host name. A copy needs its own name there."""
    names = (node_name, labels[HOSTNAME])
    return {key: value for key, value in labels.items() if key.endswith(NAME_LABELS) and value in names}


def routed_manifest(manifest: bytes, scheduler: str) -> bytes:
    """Return a Pod's manifest with `scheduler` as its schedulerName, as the routing policy would rewrite it."""
    pod = msgspec.json.decode(manifest)
    pod["spec"] = {**at(pod, "spec"), "schedulerName": scheduler}
    return msgspec.json.encode(pod)


def pinned_manifest(manifest: bytes) -> bytes:
    """Turn a Pod's `spec.nodeName` into a node affinity, so that the filters check what that Node's kubelet would.

    No scheduler sees such a Pod. The kubelet checks resources, ports, node affinity and NoExecute taints, and
    ignores NoSchedule taints, the Pod's affinity to other Pods, and topology spread.
    """
    pod = msgspec.json.decode(manifest)
    pod.pop("status", None)
    spec = pod["spec"]
    node_name = spec.pop("nodeName")
    terms = _terms_restricted_to(node_name, spec)
    spec["affinity"] = {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": terms}}}
    spec["tolerations"] = [*objects_in_list(spec.get("tolerations")), {"operator": "Exists", "effect": "NoSchedule"}]
    spec["preemptionPolicy"] = "Never"
    spec.pop("topologySpreadConstraints", None)
    return msgspec.json.encode(pod)


def _terms_restricted_to(node_name: str, spec: JSON) -> list[JSON]:
    """Return the terms of the Pod's required node affinity, each with the added condition that it names the Node."""
    required = at(spec, "affinity", "nodeAffinity", _REQUIRED)
    terms = objects_in_list(required.get("nodeSelectorTerms"))
    if not terms:
        terms = [{}]

    # Terms are ORed, so each term must name the Node.
    name_condition = {"key": "metadata.name", "operator": "In", "values": [node_name]}
    return [term | {"matchFields": [*objects_in_list(term.get("matchFields")), name_condition]} for term in terms]


def applied_over(new: Related, before: Related) -> Related:
    """Return the related object `before` as it would be after the manifest `new` is applied over it.

    `kubectl apply` keeps the labels of a Namespace that the manifest does not mention, and the usage of a quota.
    """
    if new.kind == NAMESPACE:
        return replace(new, value={**before.value, **new.value})
    if new.kind == ResourceQuota.kind:
        return with_usage(new, before)
    return before if new.kind in _BOUND_ONCE else new


def daemon_candidates(item: Item, view: View, *, is_running: bool = False) -> list[int]:
    """Return the rows of the candidates on which a DaemonSet would create the item, or keep one that `is_running`.

    The DaemonSet controller considers only the node selector, node affinity and taints.
    """
    if item.kind != POD:
        return list(range(len(view.columns)))  # only Pods have such rules
    needs = needs_of(item)
    tolerations = needs.tolerations
    if is_running:
        # A NoSchedule taint prevents a new Pod, but removes none that runs.
        tolerations = (Toleration(key="", operator="Exists", value="", effect=NO_SCHEDULE), *tolerations)
    is_eligible = nodes_selected_by(view, needs) & tolerated(view, tolerations)
    rows: list[int] = np.flatnonzero(is_eligible).tolist()
    return rows
