"""Finds the placed Pod that keeps a pending Pod from a Node, for example by using its host port.

A filter reports only that there is a conflict. To name the other Pod, this file searches the Pods of a few Nodes. The
Node that rejects the pending Pod is given as its `row`.
"""

from collections.abc import Iterable
from itertools import product
from typing import NamedTuple

import numpy as np

from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.model.affinity import Term, TermRole
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.related import namespace_labels
from berth_server.kinds.pod.volumes.facts import claim_of
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Int64s


class PodInTheWay(NamedTuple):
    """A placed Pod, and what it does to the pending one."""

    pod: Item
    predicate: str
    """The rest of a sentence about the Pod, such as `has the port on node-1`."""


def find_pod_in_the_way(rejections: NodeRejections, state: ClusterState, row: int, reason: str) -> PodInTheWay | None:
    """Return a Pod that causes this rejection of the Node. None if other Pods do not cause it, or none is found."""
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
    pods = [state.items[uid] for uid in state.occupancy.ledger.items_on(node_uid) if uid in state.items]
    return sorted(pods, key=lambda pod: pod.title)
