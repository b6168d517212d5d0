"""Adds to a cause the facts that name what is in the Pod's way.

`obstacles` has picked the cause and an example Node. For "its host port is in use", this file finds the Pod that has
the port on that Node. It also names a limit of the Node, a PersistentVolume that nearly matches, or the origin of a
large request. These facts are costly to find, or differ between Pods that have the same cause.
"""

from collections.abc import Iterator
from dataclasses import replace
from math import ceil
from typing import Final

from berth.amounts import needed
from berth_server.framework.advice import Shortage
from berth_server.framework.contracts import Lack
from berth_server.kinds.pod.advice import wording
from berth_server.kinds.pod.advice.node_groups import with_shared_defect
from berth_server.kinds.pod.advice.rejections import CAPACITY, OF_CLAIMS, SELECTION, TAINT, NodeRejections
from berth_server.kinds.pod.advice.volumes import of_deleted_claim, unusable_volumes
from berth_server.kinds.pod.devices.claim_writes import FINALIZER
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.affinity import Term, TermRole
from berth_server.kinds.pod.model.finalizers import deletion_of, held_by
from berth_server.kinds.pod.model.neighbours import is_being_set_up, node_group_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.related import namespace_labels
from berth_server.kinds.pod.simulation.admission.limits import defaults_of
from berth_server.kinds.pod.simulation.admission.policies import LimitRange, Policies
from berth_server.kinds.pod.simulation.admission.values import parsed
from berth_server.kinds.pod.volumes.facts import claim_of, drivers_on
from berth_server.kinds.pod.volumes.slots import planned_slots, slots_of
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.state.cluster import ClusterState

_NOT_MEANT: Final = (wording.NO_RESOURCE, wording.CONTROL_PLANE, wording.OTHER_PLATFORM, *SELECTION)
"""With these causes, nothing says that the Pod is meant for the example Node. So facts about the Node do not help."""
_UNINITIALIZED: Final = "node.cloudprovider.kubernetes.io/uninitialized"


def with_evidence(cause: Cause, shortage: Shortage, row: int) -> Cause:
    """Return the cause with further facts about each rejection of the example Node, which is in `row`."""
    if cause.reason in _NOT_MEANT:
        return cause
    rejections = NodeRejections(shortage.cycle, shortage.verdicts)
    # A problem with a claim itself rejects every Node, so the other rejections of the example say nothing.
    is_about_claim = cause.reason in OF_CLAIMS
    reasons = [cause.reason] if is_about_claim else list(map(rejections.reason, rejections.codes_at(row)))
    facts = list(cause.facts)
    mentions = []
    for reason in reasons:
        if found := _pod_in_the_way(rejections, shortage.state, row, reason):
            blocker, rest_of_sentence = found
            facts.append(f"{blocker.title} {rest_of_sentence}.")
            mentions.append(Mention(blocker.namespace, blocker.title))
        elif reason in ("ClaimUnbound", "NoVolumeToBind"):
            facts += unusable_volumes(rejections.item, rejections.view, shortage.state.related.values())
        elif reason == "ClaimDeleting":
            for use in rejections.needs.claims:
                facts += of_deleted_claim(use.name, claim_of(rejections.view, use))
        elif reason == "ResourceClaimDeleting":
            facts += _of_deleted_resource_claims(rejections)
        else:
            facts += _of_node(rejections, row, reason)
    if cause.reason in (wording.INSUFFICIENT, wording.TOO_SMALL):
        for lack in rejections.lacks(row):
            facts += _origins(rejections, lack)
    return replace(cause, facts=facts, mentions=mentions)


def _of_deleted_resource_claims(rejections: NodeRejections) -> Iterator[str]:
    """Yield sentences about the finalizers that keep those ResourceClaims of the Pod that are being deleted."""
    pod = rejections.item
    claims = rejections.view.index(DeviceIndex).claims
    from_templates = dict(routing_of(pod).made_claims)
    names = (entry.claim or from_templates.get(entry.name, "") for entry in rejections.needs.resource_claims)
    for name in dict.fromkeys(names):
        claim = claims.get((pod.namespace, name))
        if claim and claim.stored.deleting and (deletion := deletion_of(claim.finalizers)):
            yield f"ResourceClaim {name} is {held_by(deletion)}."
            if FINALIZER in claim.finalizers:
                yield f"Kubernetes keeps {FINALIZER} until the claim is reserved for no Pod."


def _pod_in_the_way(rejections: NodeRejections, state: ClusterState, row: int, reason: str) -> tuple[Item, str] | None:
    """Return a Pod that causes this rejection of the Node, and the rest of a sentence about that Pod.

    For example, `(pod, "has the port on node-1")`. None if other Pods do not cause the reason, or none is found.
    """
    view = rejections.view
    needs = rejections.needs
    for other_row in _rows_in_reach(rejections, row, reason):
        occupants = (state.items.get(uid) for uid in state.occupancy.ledger.items_on(view.columns.uids[other_row]))
        for other in sorted(filter(None, occupants), key=lambda other: other.title):
            theirs = needs_of(other)
            on = f"on {view.columns.names[other_row]}"
            match reason:
                case "PortsTaken" if any(own.conflicts(port) for own in needs.host_ports for port in theirs.host_ports):
                    return other, f"has the port {on}"
                case "DiskConflict" if any(own.conflicts(disk) for own in needs.disks for disk in theirs.disks):
                    return other, f"uses the disk {on}"
                case "ClaimInUse" if shared := [use.name for use in _exclusive(rejections) if use in theirs.claims]:
                    return other, f"uses claim {shared[0]} {on}"
                case "ExistingPodAntiAffinity" if any(
                    _reach(rejections, term, row)[other_row] for term in theirs.affinities.repelled
                ):
                    return other, f"{on} has such an anti-affinity"
    return None


def _rows_in_reach(rejections: NodeRejections, row: int, reason: str) -> list[int]:
    """Return the rows of the Nodes on which to look for a Pod that causes this rejection of `row`.

    A port or a disk conflicts on the Node itself. The user of a ReadWriteOncePod claim can be on any Node, and a Pod
    with an anti-affinity anywhere in the topology domain. One Node is returned for each such claim or term.
    """
    view = rejections.view
    counts = []  # for each claim or term, an array with the number of such Pods on each Node
    if reason in ("PortsTaken", "DiskConflict"):
        return [row]
    if reason == "ClaimInUse":
        counts = [view.having(use, use.namespace) for use in _exclusive(rejections)]
    elif reason == "ExistingPodAntiAffinity":
        repelling = view.terms_selecting(rejections.item, lambda placed: placed.role is TermRole.REPELS)
        counts = [by_row * _reach(rejections, placed.term, row) for placed, by_row in repelling]
    return [int(by_row.argmax()) for by_row in counts if by_row.any()]


def _exclusive(rejections: NodeRejections) -> list[ClaimUse]:
    """Return the Pod's ReadWriteOncePod claims."""
    return [use for use in rejections.needs.claims if (claim := claim_of(rejections.view, use)) and claim.is_once_pod]


def _reach(rejections: NodeRejections, term: Term, row: int) -> Mask:
    """Return the Nodes on which a Pod with this anti-affinity term would keep the pending Pod off `row`."""
    item = rejections.item
    domains = rejections.view.domains(term.topology_key)
    if not term.matches(item.namespace, namespace_labels(rejections.view, item.namespace), item.labels):
        return rejections.nothing  # no Node: the term does not select the pending Pod
    in_same_domain: Mask = domains.present & (domains.codes == domains.codes[row])
    return in_same_domain


def _of_node(rejections: NodeRejections, row: int, reason: str) -> Iterator[str]:
    """Yield sentences about the Node's own limit or taint, if that is the reason for the rejection."""
    view = rejections.view
    needs = rejections.needs
    node = view.pool.candidates()[row]
    if reason in CAPACITY and any(lack.resource == PODS for lack in rejections.lacks(row)):
        limit = (node.capacity or {}).get(PODS, 0)
        yield f"{node.name} has reached its limit of {counted(limit, 'Pod')}, the kubelet's maxPods."
    elif reason == "TooManyVolumes" and (drivers := drivers_on(view, node.name)):
        # A slot is a volume that counts against the attach limit of its CSI driver.
        wanted = slots_of(view, (*needs.claims, *needs.disks)) | planned_slots(rejections.item, view)
        for driver in sorted({slot.driver for slot in wanted} & drivers.limits.keys()):
            limit = drivers.limits[driver]
            yield f"{node.name} can attach at most {counted(limit, 'volume')} of {driver}."
    elif reason == TAINT:
        yield from _of_tainted_node(rejections, row)


def _of_tainted_node(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield sentences on who removes the Node's taint, and on whether a new Node would have the taint too."""
    node = rejections.view.pool.candidates()[row]
    if any(taint.key == _UNINITIALIZED for taint in rejections.taints(row)):
        yield "The cloud controller manager removes that taint: check that it runs."
    has_other_nodes = len(rejections.view.columns) > 1
    if has_other_nodes and with_shared_defect(rejections)[row]:
        group = node_group_of(node)
        peer = f"Node of group {group}" if group else "worker"
        yield f"Every {peer} has this defect, so a new one may have it too."
    elif is_being_set_up(node):
        yield f"Karpenter is still starting {node.name}."


def _origins(rejections: NodeRejections, lack: Lack) -> Iterator[str]:
    """Yield sentences on where the request for a short resource comes from, such as a LimitRange or an init container.

    Yields nothing if the request is simply that of the Pod's only container.
    """
    item = rejections.item
    asked = rejections.needs.asked
    resource = lack.resource
    # The container that requests the most, or None for the plain request of a single container.
    source = next((source for source in asked.sources if source.resource == resource), None)
    overhead = dict(asked.overhead).get(resource, 0)
    units = source.units if source else lack.needs - overhead
    defaults = _default_requests(rejections, resource)
    shown = f"{needed(POD, resource, units)} {resource}"
    # A request that equals its limit was probably left out, unless a LimitRange has the same amount as its default.
    if source and source.is_limit and units not in defaults.values():
        yield f"Its {source.title} requests {shown}, which is its limit: a missing request defaults to the limit."
    elif source:
        kept = ", which the Pod keeps while it runs" if source.is_init else ""
        yield f"Its {source.title} requests {shown}{kept}."
    is_defaulted = resource in routing_of(item).defaulted  # the Pod's annotation says that a LimitRange has set it
    for name, default in defaults.items():
        if is_defaulted or default == units:
            yield f"LimitRange {name} sets a default request of {needed(POD, resource, default)} {resource}."
    if is_defaulted and not defaults:
        yield f"A LimitRange has set its request of {resource}."
    if overhead:
        yield f"Its RuntimeClass adds {needed(POD, resource, overhead)} {resource}."


def _default_requests(rejections: NodeRejections, resource: str) -> dict[str, int]:
    """Return the default requests for a resource in the Pod's namespace, by the name of their LimitRange."""
    defaults = {}
    for name, content in rejections.view.index(Policies).of(LimitRange, rejections.item.namespace).items():
        _, requests = defaults_of(content)
        given = parsed(requests)
        if resource in given:
            defaults[name] = ceil(given[resource])
    return defaults
