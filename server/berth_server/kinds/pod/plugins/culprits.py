"""Names the label, port or term for which Nodes reject a Pod. kube-scheduler's messages name only the filter.

For example, "didn't match Pod's node affinity/selector" gets the note `no Node has disk=sdd (Nodes have hdd, ssd)`. A
row is the index of a Node in the view.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.extension_points import NO_ROW, NearestRejectedRow
from berth_server.kinds.pod.model.affinity import Term
from berth_server.kinds.pod.model.node_selectors import Mask, NodeOperator, NodeRequirement, NodeTerm, term_rows
from berth_server.kinds.pod.model.spec import HostPort, PodNeeds
from berth_server.objects.candidate import HOSTNAME
from berth_server.state.view import Rows, View

_MAX_LISTED: Final = 4
"""The most entries of a list in a message."""
_MAX_NOTE_LENGTH: Final = 400
_SIGNS: Final = {NodeOperator.IN: "=", NodeOperator.NOT_IN: "!=", NodeOperator.GT: ">", NodeOperator.LT: "<"}


def describe_culprit(needs: PodNeeds, view: View, rows: Rows, reason: str) -> NearestRejectedRow | None:
    """Name the Pod's constraint for which `rows` are rejected, or return None to leave that to the filter."""
    if reason == "NodeAffinity":
        row, note = _missing_labels(needs, view, rows)
    else:
        row = int(rows[0])
        note = _describe_constraint(needs, view, row, reason)

    if not note:
        return None
    if len(note) > _MAX_NOTE_LENGTH:
        return NearestRejectedRow(row, f"{note[:_MAX_NOTE_LENGTH]}...")
    return NearestRejectedRow(row, note)


def _describe_constraint(needs: PodNeeds, view: View, row: int, reason: str) -> str:
    """Describe the ports, spread constraints or inter-pod terms behind a reason. Return "" if there is no note."""
    match reason:
        case "PortsTaken":
            ports = join_first_few(_ports_in_use(needs.host_ports, view, row))
            return f"host port {ports} is in use" if ports else ""
        case "MissingTopologyLabel" if needs.spreads:  # otherwise a default constraint of the profile rejects it
            keys = [spread.topology_key for spread in needs.spreads]
            missing_keys = [key for key in keys if not view.domains(key).present[row]]
            return f"lacks the topology label {join_first_few(missing_keys)}"
        case "TopologySpread" if needs.spreads:
            limits = [f"maxSkew {spread.max_skew} over {spread.topology_key}" for spread in needs.spreads]
            return f"would exceed {join_first_few(limits, ' or ')}"
        case "PodAffinity":
            return f"needs {_describe_pod_terms(needs.affinities.required)}"
        case "PodAntiAffinity":
            return f"must avoid {_describe_pod_terms(needs.affinities.repelled)}"
    return ""


def _ports_in_use(wanted: Sequence[HostPort], view: View, row: int) -> Iterator[str]:
    """Yield the host ports on the Node that conflict with a wanted one: `8080/TCP`."""
    conflicting_ports = view.effects(HostPort, lambda port: any(map(port.conflicts, wanted)))
    for port, pods_per_node in conflicting_ports:
        if pods_per_node[row]:
            yield f"{port.port}/{port.protocol}"


def _describe_pod_terms(terms: Iterable[Term]) -> str:
    """Describe the Pods that inter-pod terms select: `a Pod with app=db on the same Node`."""
    texts = []
    for term in terms:
        where = "on the same Node" if term.topology_key == HOSTNAME else f"in the same {term.topology_key}"
        texts.append(f"a Pod with {term.selector} {where}")
    return join_first_few(texts, " and ")


# --- node selectors and node affinity. A *condition* is a NodeTerm with a single requirement or name. ----------------


class _UnmetCondition(NamedTuple):
    """A condition that the closest Node does not meet."""

    condition: NodeTerm
    nodes_meeting_it: Mask


class _ClosestNode(NamedTuple):
    """The Node that meets the most of some conditions."""

    row: int
    unmet: list[_UnmetCondition]


def _missing_labels(needs: PodNeeds, view: View, rows: Rows) -> tuple[int, str]:
    """Return the row that comes closest to the Pod's node selector and affinity, and a note on what it lacks."""
    closest_per_alternative = [_find_closest_node(conditions, view, rows) for conditions in _alternatives(needs)]
    closest = min(closest_per_alternative, key=lambda node: len(node.unmet), default=None)
    if closest is None or not closest.unmet:
        return NO_ROW, ""

    met_nowhere = [unmet.condition for unmet in closest.unmet if not unmet.nodes_meeting_it.any()]
    if met_nowhere:
        return NO_ROW, _describe_met_nowhere(met_nowhere, view)
    texts = [_describe_condition(unmet.condition) for unmet in closest.unmet]
    return closest.row, f"lacks {join_first_few(texts)}"


def _alternatives(needs: PodNeeds) -> Iterator[list[NodeTerm]]:
    """Yield each list of conditions that would admit a Node: the node selector plus one term of the affinity."""
    selector = [NodeTerm((NodeRequirement(key, NodeOperator.IN, (value,)),)) for key, value in needs.selector]
    if needs.nodes is None:
        yield selector
        return
    for term in needs.nodes:
        conditions = _split_into_conditions(term)
        if conditions:  # an empty term matches no Node
            yield [*selector, *conditions]


def _find_closest_node(conditions: list[NodeTerm], view: View, rows: Rows) -> _ClosestNode:
    """Return the first of `rows` that meets the most conditions."""
    masks = [term_rows(view, condition) for condition in conditions]
    conditions_met = np.zeros(len(rows), np.int64)
    for mask in masks:
        conditions_met += mask[rows]

    row = int(rows[np.argmax(conditions_met)])
    unmet = []
    for condition, mask in zip(conditions, masks, strict=True):
        if not mask[row]:
            unmet.append(_UnmetCondition(condition, mask))
    return _ClosestNode(row, unmet)


def _describe_met_nowhere(conditions: list[NodeTerm], view: View) -> str:
    """Say that no Node meets the conditions. For a single label, list its real values, which shows a typing error."""
    note = f"no Node has {join_first_few(map(_describe_condition, conditions), ' or ')}"
    if len(conditions) > 1 or not conditions[0].requirements:
        return note
    key = conditions[0].requirements[0].key
    values = sorted(view.domains(key).values)
    return f"{note} (Nodes have {join_first_few(values)})" if values else note


def term_text(term: NodeTerm) -> str:
    """Describe the Nodes that a term selects: `zone=a and disk=ssd`."""
    return join_first_few(map(_describe_condition, _split_into_conditions(term)), " and ")


def _split_into_conditions(term: NodeTerm) -> list[NodeTerm]:
    on_labels = [NodeTerm((requirement,)) for requirement in term.requirements]
    on_names = [NodeTerm(names=(name,)) for name in term.names]
    return on_labels + on_names


def _describe_condition(condition: NodeTerm) -> str:
    """Describe a condition: `zone=a`."""
    if condition.names:
        name, must_equal = condition.names[0]
        return f"the name {name}" if must_equal else f"a name other than {name}"

    rule = condition.requirements[0]
    if rule.operator is NodeOperator.EXISTS:
        return f"the label {rule.key}"
    if rule.operator not in _SIGNS:  # DoesNotExist
        return f"!{rule.key}"
    if len(rule.values) == 1:
        return f"{rule.key}{_SIGNS[rule.operator]}{rule.values[0]}"
    return f"{rule.key} {rule.operator.lower()} ({join_first_few(rule.values)})"


def join_first_few(texts: Iterable[str], separator: str = ", ", most: int = _MAX_LISTED) -> str:
    """Join the first `most` distinct texts, followed by "..." if there are more."""
    distinct = list(dict.fromkeys(texts))
    if len(distinct) > most:
        return separator.join([*distinct[:most], "..."])
    return separator.join(distinct)
