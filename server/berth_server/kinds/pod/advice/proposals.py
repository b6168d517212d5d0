"""Collects the changes with which a waiting Pod may fit, and itself proposes to put Nodes back in service.

A `Ladder` is a series of ever larger proposals, such as to uncordon one, two and three Nodes. `inspection.remedies`
simulates them, and reports the first that helps.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.kinds.pod.advice.claim_fixes import propose_claim_fixes
from berth_server.kinds.pod.advice.lower_requests import propose_lower_requests
from berth_server.kinds.pod.advice.more_nodes import propose_more_nodes
from berth_server.kinds.pod.advice.new_tolerations import propose_tolerations
from berth_server.kinds.pod.advice.rejections import CORDON, TAINT, NodeRejections
from berth_server.kinds.pod.advice.selector_fixes import propose_selector_fixes
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.taints import LASTING, TaintRole
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.candidate import Candidate


def ladders(shortage: Shortage) -> Iterator[Ladder]:
    """Yield the changes that may help."""
    rejections = NodeRejections(shortage.cycle, shortage.verdicts)
    yield from propose_claim_fixes(rejections, shortage)
    yield from propose_selector_fixes(rejections)
    yield from _propose_nodes_back_in_service(rejections)
    yield from propose_more_nodes(rejections, shortage)
    yield from propose_tolerations(rejections)
    yield from propose_lower_requests(rejections, shortage)


def _propose_nodes_back_in_service(rejections: NodeRejections) -> Iterator[Ladder]:
    """Propose to uncordon, and to repair, the Nodes that nothing else keeps the Pod from."""
    cordoned_nodes = nodes_to_uncordon(rejections)
    if cordoned_nodes:
        yield Ladder(cordoned_nodes, _propose_uncordon, is_set=True)  # any subset of the Nodes may do

    nodes_to_repair = _nodes_in(rejections, rejections.unhealthy & _usable_once_in_service(rejections))
    if nodes_to_repair:
        yield Ladder(nodes_to_repair, _propose_repair, is_set=True)


def nodes_to_uncordon(rejections: NodeRejections) -> list[Candidate]:
    """Return the healthy Nodes that only a cordon keeps the Pod from."""
    return _nodes_in(rejections, rejections.cordoned() & ~rejections.unhealthy & _usable_once_in_service(rejections))


def _usable_once_in_service(rejections: NodeRejections) -> Mask:
    # Spreading may reject a Node only for now, until other Pods of the request are placed.
    is_usable = ~rejections.rejected_for_other_than([CORDON, TAINT, "TopologySpread"])
    # No repair removes a LASTING taint, which a whole node group has, or the temporary taint of a transition.
    is_usable &= ~rejections.tainted(*LASTING, TaintRole.TRANSITION)
    is_usable &= ~rejections.starting  # a new Node gets ready by itself
    return is_usable


def _nodes_in(rejections: NodeRejections, mask: Mask) -> list[Candidate]:
    """Return the Nodes for which the mask, which has one boolean for each Node, is True."""
    nodes = rejections.view.pool.candidates()
    return [nodes[row] for row in np.flatnonzero(mask).tolist()]


def _propose_uncordon(nodes: Sequence[Candidate]) -> Proposal:
    remedy = _build_remedy(RemedyKind.UNCORDON, nodes, "uncordoned")
    return Proposal(remedy, candidates=[_as_uncordoned(node) for node in nodes])


def _propose_repair(nodes: Sequence[Candidate]) -> Proposal:
    """Propose to repair the Nodes. A repair also uncordons."""
    is_any_cordoned = any(facts_of(node).unschedulable for node in nodes)
    verb = "repaired and uncordoned" if is_any_cordoned else "repaired"
    remedy = _build_remedy(RemedyKind.REPAIR, nodes, verb)
    return Proposal(remedy, candidates=[_as_repaired(node) for node in nodes])


def _build_remedy(kind: RemedyKind, nodes: Sequence[Candidate], verb: str) -> Remedy:
    names = [node.name for node in nodes]
    subject = f"Node {names[0]}" if len(names) == 1 else f"{len(names)} Nodes ({join_first_few(names)})"
    return Remedy(kind, f"{subject} {verb}", nodes=names)


def _as_uncordoned(node: Candidate) -> Candidate:
    facts = facts_of(node)
    taints = tuple(taint for taint in facts.taints if taint.role is not TaintRole.CORDON)
    return replace(node, status=replace(facts, taints=taints, unschedulable=False))


def _as_repaired(node: Candidate) -> Candidate:
    facts = facts_of(node)
    taints = tuple(taint for taint in facts.taints if taint.role not in (TaintRole.CORDON, TaintRole.CONDITION))
    return replace(node, status=replace(facts, taints=taints, unschedulable=False, conditions=()))
