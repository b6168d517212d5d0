"""Adds to a cause the facts that name what is in the Pod's way.

`obstacles` has picked the cause and an example Node. For "its host port is in use", this file finds the Pod that has
the port on that Node. It also names a limit of the Node, a PersistentVolume that nearly matches, or the origin of a
selector or a large request. These facts are costly to find, or differ between Pods that have the same cause.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import product
from math import ceil
from typing import Final, NamedTuple

import numpy as np

from berth.amounts import needed
from berth_server.framework.advice import Shortage
from berth_server.inspection.advice import wording
from berth_server.inspection.advice.more_nodes import nodes_with_shared_defect
from berth_server.inspection.advice.rejections import CAPACITY, OF_CLAIMS, SELECTION, TAINT, NodeRejections
from berth_server.inspection.advice.volumes import describe_deleted_claim, describe_unusable_volumes
from berth_server.kinds.pod.devices.claim_writes import FINALIZER
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.affinity import Term, TermRole
from berth_server.kinds.pod.model.neighbours import is_being_set_up, node_group_of
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.pod_requests import RequestSource
from berth_server.kinds.pod.model.reports import deletion_of, held_by
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.related import namespace_labels
from berth_server.kinds.pod.simulation.admission.limits import defaults_of
from berth_server.kinds.pod.simulation.admission.policies import LimitRange, Policies
from berth_server.kinds.pod.simulation.admission.values import parse_quantities
from berth_server.kinds.pod.volumes.csi_volumes import csi_volumes_of, planned_csi_volumes
from berth_server.kinds.pod.volumes.facts import claim_of, drivers_on
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.candidate import POD, Lack
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Int64s

_NOT_MEANT_FOR_NODE: Final = (wording.NO_RESOURCE, wording.CONTROL_PLANE, wording.OTHER_PLATFORM, *SELECTION)
"""With these causes, nothing says that the Pod is meant for the example Node. So facts about the Node do not help."""
_UNINITIALIZED: Final = "node.cloudprovider.kubernetes.io/uninitialized"


def with_evidence(cause: Cause, shortage: Shortage, row: int) -> Cause:
    """Return the cause with further facts about each rejection of the example Node, which is in `row`.

    `shortage` has the Pod's scheduling cycle, and the result of every filter for every Node.
    """
    rejections = NodeRejections(shortage.cycle, shortage.verdicts)
    facts = [*cause.facts, *_describe_selector_origins(rejections, row)]
    if cause.reason in _NOT_MEANT_FOR_NODE:
        return replace(cause, facts=facts)
    # A problem with a claim itself rejects every Node, so the other rejections of the example say nothing.
    reasons = [cause.reason] if cause.reason in OF_CLAIMS else rejections.reasons_at(row)

    mentions = []
    for reason in reasons:
        in_the_way = find_pod_in_the_way(rejections, shortage.state, row, reason)
        if in_the_way is None:
            facts += _describe_rejection(rejections, shortage.state, row, reason)
        else:
            pod = in_the_way.pod
            facts.append(f"{pod.title} {in_the_way.predicate}.")
            mentions.append(Mention(pod.namespace, pod.title))

    if cause.reason in (wording.INSUFFICIENT, wording.TOO_SMALL):
        for lack in rejections.lacks(row):
            facts += describe_request_origins(rejections, lack)
    return replace(cause, facts=facts, mentions=mentions)


def _describe_selector_origins(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield sentences about the selected labels that the Node lacks, and that no edit of the workload can change."""
    name = rejections.needs.runtime_class
    if not name:
        return
    labels = rejections.view.pool.candidates()[row].labels or {}
    unmet = [(key, value) for key, value in rejections.needs.selector if labels.get(key) != value]
    of_class = rejections.selector_of_runtime_class()
    if of_class is None:
        if unmet:
            yield f"Its node selector may come from RuntimeClass {name}, which Berth does not see."
        return
    for key, value in unmet:
        if of_class.get(key) == value:
            yield f"The selector {key}={value} comes from RuntimeClass {name}."
        elif key in of_class:
            yield f"RuntimeClass {name} now selects {key}={of_class[key]}, but only for new Pods."


def _describe_rejection(rejections: NodeRejections, state: ClusterState, row: int, reason: str) -> Iterator[str]:
    """Yield sentences about the claim, or the Node's own limit or taint, that is behind a rejection."""
    if reason in ("ClaimUnbound", "NoVolumeToBind"):
        yield from describe_unusable_volumes(rejections.item, rejections.view, state.related.values())
    elif reason == "ClaimDeleting":
        for use in rejections.needs.claims:
            yield from describe_deleted_claim(use.name, claim_of(rejections.view, use))
    elif reason == "ResourceClaimDeleting":
        yield from _describe_deleted_resource_claims(rejections)
    elif reason in CAPACITY:
        yield from _describe_pod_limit(rejections, row)
    elif reason == "TooManyVolumes":
        yield from _describe_attach_limits(rejections, row)
    elif reason == TAINT:
        yield from _describe_taint(rejections, row)


def _describe_deleted_resource_claims(rejections: NodeRejections) -> Iterator[str]:
    """Yield sentences about the finalizers that keep those ResourceClaims of the Pod that are being deleted."""
    pod = rejections.item
    claims = rejections.view.index(DeviceIndex).claims
    for name in _resource_claim_names(pod):
        claim = claims.get((pod.namespace, name))
        if not claim or not claim.stored.deleting:
            continue
        deletion = deletion_of(claim.finalizers)
        if not deletion:
            continue
        yield f"ResourceClaim {name} is {held_by(deletion)}."
        if FINALIZER in claim.finalizers:
            yield f"Kubernetes keeps {FINALIZER} until the claim is reserved for no Pod."


def _resource_claim_names(pod: Item) -> list[str]:
    """Return the distinct names of the Pod's ResourceClaims. A claim that its template has yet to give is named ""."""
    made_from_templates = dict(routing_of(pod).made_claims)
    names = [entry.claim or made_from_templates.get(entry.name, "") for entry in needs_of(pod).resource_claims]
    return list(dict.fromkeys(names))


def _describe_pod_limit(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield a sentence if the Node has as many Pods as it allows."""
    if any(lack.resource == PODS for lack in rejections.lacks(row)):
        node = rejections.view.pool.candidates()[row]
        limit = (node.capacity or {}).get(PODS, 0)
        yield f"{node.name} has reached its limit of {counted(limit, 'Pod')}, the kubelet's maxPods."


def _describe_attach_limits(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield the Node's attach limit for each CSI driver that the Pod uses."""
    view = rejections.view
    needs = rejections.needs
    node = view.pool.candidates()[row]
    installed_drivers = drivers_on(view, node.name)
    if not installed_drivers:
        return

    csi_volumes = csi_volumes_of(view, (*needs.claims, *needs.disks)) | planned_csi_volumes(rejections.item, view)
    used_drivers = {csi_volume.driver for csi_volume in csi_volumes}
    for driver in sorted(used_drivers & installed_drivers.limits.keys()):
        limit = installed_drivers.limits[driver]
        yield f"{node.name} can attach at most {counted(limit, 'volume')} of {driver}."


def _describe_taint(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield sentences on who removes the Node's taint, and on whether a new Node would have the taint too."""
    node = rejections.view.pool.candidates()[row]
    if any(taint.key == _UNINITIALIZED for taint in rejections.taints(row)):
        yield "The cloud controller manager removes that taint: check that it runs."
    has_other_nodes = len(rejections.view.columns) > 1
    if has_other_nodes and nodes_with_shared_defect(rejections)[row]:
        group = node_group_of(node)
        peer = f"Node of group {group}" if group else "worker"
        yield f"Every {peer} has this defect, so a new one may have it too."
    elif is_being_set_up(node):
        yield f"Karpenter is still starting {node.name}."


# --- the placed Pod that is in the way --------------------------------------------------------------------------------


class PodInTheWay(NamedTuple):
    """A placed Pod, and what it does to the pending one."""

    pod: Item
    predicate: str
    """The rest of a sentence about the Pod, such as `has the port on node-1`."""


def find_pod_in_the_way(rejections: NodeRejections, state: ClusterState, row: int, reason: str) -> PodInTheWay | None:
    """Return a Pod that causes this rejection of the Node. None if other Pods do not cause it, or none is found.

    A filter reports only that there is a conflict. To name the other Pod, this searches the Pods of a few Nodes.
    """
    if reason == "PortsTaken":
        return _find_user_of_port(rejections, state, row)
    if reason == "DiskConflict":
        return _find_user_of_disk(rejections, state, row)
    if reason == "ClaimInUse":
        return _find_user_of_claim(rejections, state)
    if reason == "ExistingPodAntiAffinity":
        return _find_pod_with_anti_affinity(rejections, state, row)
    return None


def _find_user_of_port(rejections: NodeRejections, state: ClusterState, row: int) -> PodInTheWay | None:
    node_name = rejections.view.columns.names[row]
    for other in _pods_on(rejections, state, row):
        port_pairs = product(rejections.needs.host_ports, needs_of(other).host_ports)
        if any(wanted.conflicts(used) for wanted, used in port_pairs):
            return PodInTheWay(other, f"has the port on {node_name}")
    return None


def _find_user_of_disk(rejections: NodeRejections, state: ClusterState, row: int) -> PodInTheWay | None:
    node_name = rejections.view.columns.names[row]
    for other in _pods_on(rejections, state, row):
        disk_pairs = product(rejections.needs.disks, needs_of(other).disks)
        if any(wanted.conflicts(used) for wanted, used in disk_pairs):
            return PodInTheWay(other, f"uses the disk on {node_name}")
    return None


def _find_user_of_claim(rejections: NodeRejections, state: ClusterState) -> PodInTheWay | None:
    """Find the user of one of the Pod's ReadWriteOncePod claims. That user can be on any Node."""
    view = rejections.view
    exclusive_claims = _read_write_once_pod_claims(rejections)
    # Counting the Pods with each claim on each Node is cheap, and shows on which Nodes to look for the Pod itself.
    user_counts = [view.having(use, use.namespace) for use in exclusive_claims]
    for other_row in _rows_to_search(user_counts):
        for other in _pods_on(rejections, state, other_row):
            for use in exclusive_claims:
                if use in needs_of(other).claims:
                    return PodInTheWay(other, f"uses claim {use.name} on {view.columns.names[other_row]}")
    return None


def _read_write_once_pod_claims(rejections: NodeRejections) -> list[ClaimUse]:
    uses = []
    for use in rejections.needs.claims:
        claim = claim_of(rejections.view, use)
        if claim and claim.is_once_pod:
            uses.append(use)
    return uses


def _find_pod_with_anti_affinity(rejections: NodeRejections, state: ClusterState, row: int) -> PodInTheWay | None:
    """Find a Pod whose required anti-affinity excludes the pending one. It can be anywhere in the Node's domain."""
    view = rejections.view
    repelling_terms = view.terms_selecting(rejections.item, lambda term: term.role is TermRole.REPELS)
    pod_counts = []
    for placed_term, pods_per_node in repelling_terms:
        is_in_reach = _nodes_in_reach(rejections, placed_term.term, row)
        pod_counts.append(np.where(is_in_reach, pods_per_node, 0))

    for other_row in _rows_to_search(pod_counts):
        for other in _pods_on(rejections, state, other_row):
            for term in needs_of(other).affinities.repelled:  # its required anti-affinity terms
                if _nodes_in_reach(rejections, term, row)[other_row]:
                    return PodInTheWay(other, f"on {view.columns.names[other_row]} has such an anti-affinity")
    return None


def _nodes_in_reach(rejections: NodeRejections, term: Term, row: int) -> Mask:
    """Return the Nodes on which a Pod with this anti-affinity term would keep the pending Pod off `row`."""
    item = rejections.item
    domains = rejections.view.domains(term.topology_key)
    if not term.matches(item.namespace, namespace_labels(rejections.view, item.namespace), item.labels):
        return rejections.no_nodes  # the term does not select the pending Pod
    in_same_domain: Mask = domains.present & (domains.codes == domains.codes[row])
    return in_same_domain


def _rows_to_search(pod_counts: Iterable[Int64s]) -> list[int]:
    """Return one Node for each array of Pods per Node: the Node with the most Pods, if any has one."""
    return [int(pods_per_node.argmax()) for pods_per_node in pod_counts if pods_per_node.any()]


def _pods_on(rejections: NodeRejections, state: ClusterState, row: int) -> list[Item]:
    """Return the Pods on a Node, sorted by title so that the answer is repeatable."""
    node_uid = rejections.view.columns.uids[row]
    pods = state.items_placed_on(node_uid)
    return sorted(pods, key=lambda pod: pod.title)


# --- where a request comes from ---------------------------------------------------------------------------------------


def describe_request_origins(rejections: NodeRejections, lack: Lack) -> Iterator[str]:
    """Yield sentences on the request for a short resource. Yields none for the plain request of a single container.

    Users are often surprised by a request that they never wrote. It may come from an init container, from a limit
    without a request, from the default of a LimitRange, or from the overhead of a RuntimeClass.
    """
    resource = lack.resource
    overhead = dict(rejections.needs.asked.overhead).get(resource, 0)
    default_requests = _default_requests(rejections, resource)

    container = _largest_container(rejections, resource)
    if container:
        request = container.units
        yield _describe_container(container, default_requests)
    else:
        request = lack.needs - overhead

    yield from _describe_limit_ranges(rejections.item, resource, request, default_requests)
    if overhead:
        yield f"Its RuntimeClass adds {needed(POD, resource, overhead)} {resource}."


def _default_requests(rejections: NodeRejections, resource: str) -> dict[str, int]:
    """Return the default requests for a resource in the Pod's namespace, by the name of their LimitRange."""
    limit_ranges = rejections.view.index(Policies).of(LimitRange, rejections.item.namespace)
    default_requests = {}
    for name, limit_range in limit_ranges.items():
        _limits, requests = defaults_of(limit_range)
        amounts = parse_quantities(requests)
        if resource in amounts:
            default_requests[name] = ceil(amounts[resource])
    return default_requests


def _largest_container(rejections: NodeRejections, resource: str) -> RequestSource | None:
    """Return the container that requests the most of a resource, or None for the plain request of a single one."""
    # The Pod's parser has picked that container already: `sources` has at most one entry for each resource.
    for container in rejections.needs.asked.sources:
        if container.resource == resource:
            return container
    return None


def _describe_container(container: RequestSource, default_requests: dict[str, int]) -> str:
    amount = needed(POD, container.resource, container.units)
    clause = f"Its {container.title} requests {amount} {container.resource}"
    # A request that equals its limit was probably left out, unless a LimitRange has the same amount as its default.
    if container.is_limit and container.units not in default_requests.values():
        return f"{clause}, which is its limit: a missing request defaults to the limit."
    if container.is_init:
        return f"{clause}, which the Pod keeps while it runs."
    return f"{clause}."


def _describe_limit_ranges(pod: Item, resource: str, request: int, default_requests: dict[str, int]) -> Iterator[str]:
    """Yield a sentence for each LimitRange that may have set the request."""
    is_defaulted = resource in routing_of(pod).defaulted  # the Pod's annotation says that a LimitRange has set it
    for name, default in default_requests.items():
        if is_defaulted or default == request:
            yield f"LimitRange {name} sets a default request of {needed(POD, resource, default)} {resource}."
    if is_defaulted and not default_requests:
        yield f"A LimitRange has set its request of {resource}."
