"""Finds what exactly keeps a Pod from one Node: the label, the taint, the amount or the claim.

A filter's reason, such as `UntoleratedTaint`, does not say which taint is meant. `describe_fault` does, and its text
fills the `{what}` of the templates in `wording`. The Node is given as its `row`.
"""

import numpy as np

from berth.amounts import needed
from berth_server.framework.contracts import NO_ROW, Nearest
from berth_server.kinds.pod.advice import volumes
from berth_server.kinds.pod.advice.rejections import TAINT, VOLUME_REACH, NodeRejections
from berth_server.kinds.pod.advice.wording import INSUFFICIENT, TOO_SMALL, UNHEALTHY, RuledOut
from berth_server.kinds.pod.messages import PHRASES
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.kinds.pod.plugins.culprits import describe_culprit, join_first_few
from berth_server.kinds.pod.volumes.facts import claim_of
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.state.view import Rows


def describe_fault(rejections: NodeRejections, ruled: RuledOut, row: int) -> str:
    """Name the label, taint, amount or claim for which a Node is ruled out."""
    needs = rejections.needs
    view = rejections.view
    reason = ruled.reason
    if reason == TOO_SMALL:
        requests = dict(needs.requests)
        return _format_request(ruled.resource, requests[ruled.resource])
    if reason == INSUFFICIENT:
        return " and ".join(_format_request(lack.resource, lack.needs) for lack in rejections.lacks(row))
    if reason == TAINT:
        return join_first_few(str(taint) for taint in rejections.taints(row) if taint.role is TaintRole.DEDICATED)
    if reason == UNHEALTHY:
        return join_first_few(taint.condition for taint in rejections.taints(row) if taint.role is TaintRole.CONDITION)
    if reason == "ClaimNotFound":
        return join_first_few(use.name for use in existing_claims(rejections.item) if claim_of(view, use) is None)
    if reason in VOLUME_REACH:
        return join_first_few(volumes.describe_volume_locations(rejections.item, view), "; ")
    if reason == "MissingTopologyLabel":
        topology_keys = [spread.topology_key for spread in needs.spreads]
        return join_first_few(key for key in topology_keys if not view.domains(key).present[row])
    if reason == "MissingFeature":
        node = view.pool.candidates()[row]
        return join_first_few(sorted(needs.features - facts_of(node).features))
    return _note_of_filter(rejections, row, reason)


def _format_request(resource: str, units: int) -> str:
    return f"{needed(POD, resource, units)} {resource}"


def _note_of_filter(rejections: NodeRejections, row: int, reason: str) -> str:
    """Return the filter's own note on why it rejects the Node, or else kube-scheduler's phrase for the reason."""
    miss = miss_of_node(rejections, row, reason)
    # The message is about all Nodes, so it cannot use a note on the labels that only this Node lacks. The module
    # `example_facts` quotes such a note instead. A miss has the row NO_ROW if its note is about no particular Node.
    applies_to_all_nodes = miss is not None and miss.row == NO_ROW
    if reason == "NodeAffinity" and not applies_to_all_nodes:
        return "no Node meets all conditions of the node selector and affinity"
    if miss is not None and miss.note:
        return miss.note
    return PHRASES.get(reason, reason)


def miss_of_node(rejections: NodeRejections, row: int, reason: str) -> Nearest | None:
    """Return what one Node misses for this reason, or None if no filter rejects it so or gives details."""
    for code in rejections.codes_at(row):
        if rejections.reason(code) == reason:
            return find_nearest_miss(rejections, np.array([row]), code)
    return None


def find_nearest_miss(rejections: NodeRejections, rows: Rows, code: int) -> Nearest | None:
    """Return the nearest miss among `rows`, which are rejected with this code. None if the filter reports none."""
    # `describe_culprit` names the Pod's constraint that is at fault. If it has nothing to say, the filter is asked.
    miss_of_constraint = describe_culprit(rejections.needs, rejections.view, rows, rejections.reason(code))
    return miss_of_constraint or rejections.cycle.nearest(rows, code)
