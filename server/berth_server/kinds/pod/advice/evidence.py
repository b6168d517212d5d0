"""Adds to a cause the facts that name what is in the Pod's way.

`obstacles` has picked the cause and an example Node. For "its host port is in use", this file finds the Pod that has
the port on that Node. It also names a limit of the Node, a PersistentVolume that nearly matches, or the origin of a
large request. These facts are costly to find, or differ between Pods that have the same cause.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from berth_server.framework.advice import Shortage
from berth_server.kinds.pod.advice import wording
from berth_server.kinds.pod.advice.node_groups import nodes_with_shared_defect
from berth_server.kinds.pod.advice.pods_in_the_way import find_pod_in_the_way
from berth_server.kinds.pod.advice.rejections import CAPACITY, OF_CLAIMS, SELECTION, TAINT, NodeRejections
from berth_server.kinds.pod.advice.request_origins import describe_request_origins
from berth_server.kinds.pod.advice.volumes import describe_deleted_claim, describe_unusable_volumes
from berth_server.kinds.pod.devices.claim_patches import FINALIZER
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.finalizers import deletion_of, held_by
from berth_server.kinds.pod.model.neighbours import is_being_set_up, node_group_of
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.csi_volumes import csi_volumes_of, planned_csi_volumes
from berth_server.kinds.pod.volumes.facts import claim_of, drivers_on
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.state.cluster import ClusterState

_NOT_MEANT_FOR_NODE: Final = (wording.NO_RESOURCE, wording.CONTROL_PLANE, wording.OTHER_PLATFORM, *SELECTION)
"""With these causes, nothing says that the Pod is meant for the example Node. So facts about the Node do not help."""
_UNINITIALIZED: Final = "node.cloudprovider.kubernetes.io/uninitialized"


def with_evidence(cause: Cause, shortage: Shortage, row: int) -> Cause:
    """Return the cause with further facts about each rejection of the example Node, which is in `row`.

    `shortage` has the Pod's scheduling cycle, and the result of every filter for every Node.
    """
    if cause.reason in _NOT_MEANT_FOR_NODE:
        return cause
    rejections = NodeRejections(shortage.cycle, shortage.verdicts)
    # A problem with a claim itself rejects every Node, so the other rejections of the example say nothing.
    reasons = [cause.reason] if cause.reason in OF_CLAIMS else rejections.reasons_at(row)

    facts = list(cause.facts)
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
