"""Names the label, port or term for which Nodes reject a Pod. kube-scheduler's messages name only the filter.

For example, "didn't match Pod's node affinity/selector" gets the note `no Node has disk=sdd (Nodes have hdd, ssd)`. A
row is the index of a Node in the view.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

import numpy as np

from berth_server.framework.contracts import Nearest
from berth_server.kinds.pod.model.affinity import HOSTNAME, Term
from berth_server.kinds.pod.model.node_masks import Mask, term_rows
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.model.spec import HostPort, PodNeeds
from berth_server.state.view import Rows, View

_MOST: Final = 4
"""The most entries of a list in a message."""
_LONGEST: Final = 400
"""The most characters of a note."""
_SIGNS: Final = {NodeOperator.IN: "=", NodeOperator.NOT_IN: "!=", NodeOperator.GT: ">", NodeOperator.LT: "<"}


def culprit(needs: PodNeeds, view: View, rows: Rows, reason: str) -> Nearest | None:
    """Name the Pod's constraint for which `rows` are rejected, or return None to leave that to the filter."""
    row = int(rows[0])
    text = ""
    match reason:
        case "NodeAffinity":
            row, text = _missing_labels(needs, view, rows)
        case "PortsTaken":
            if ports := listed(_ports_in_use(needs.host_ports, view, row)):
                text = f"host port {ports} is in use"
        case "MissingTopologyLabel" if needs.spreads:  # otherwise a default constraint of the profile rejects it
            keys = (
                spread.topology_key for spread in needs.spreads if not view.domains(spread.topology_key).present[row]
            )
            text = f"lacks the topology label {listed(keys)}"
        case "TopologySpread" if needs.spreads:
            limits = (f"maxSkew {spread.max_skew} over {spread.topology_key}" for spread in needs.spreads)
            text = f"would exceed {listed(limits, ' or ')}"
        case "PodAffinity":
            text = f"needs {listed(map(_neighbour, needs.affinities.required), ' and ')}"
        case "PodAntiAffinity":  # `repelled` has the required anti-affinity terms
            text = f"must avoid {listed(map(_neighbour, needs.affinities.repelled), ' and ')}"
    if len(text) > _LONGEST:
        text = f"{text[:_LONGEST]}..."
    return Nearest(row, text) if text else None


def _missing_labels(needs: PodNeeds, view: View, rows: Rows) -> tuple[int, str]:
    """Return the row that comes closest to the Pod's node selector and affinity, and a text that says what it lacks.

    The affinity's terms are alternatives, so the term with the fewest unmet conditions counts. If no Node at all meets
    one of those conditions, the row is -1 and the text says so.
    """
    selector = [NodeTerm((NodeRequirement(key, NodeOperator.IN, (value,)),)) for key, value in needs.selector]
    best_row = int(rows[0])
    # The conditions that `best_row` does not meet, each with the mask of the Nodes that do meet it.
    fewest_unmet: list[tuple[NodeTerm, Mask]] | None = None
    # Each term of the required node affinity, as a list of conditions. An empty term matches no Node and is skipped.
    # Without an affinity there is one alternative, which adds no condition to the selector.
    alternatives: Iterable[list[NodeTerm]] = (
        [[]] if needs.nodes is None else filter(None, map(_conditions, needs.nodes))
    )
    for alternative in alternatives:
        masks = [(requirement, term_rows(view, requirement)) for requirement in (*selector, *alternative)]
        conditions_met = sum(mask[rows].astype(np.int64) for _, mask in masks)
        row = int(rows[np.argmax(conditions_met)])
        unmet = [(requirement, mask) for requirement, mask in masks if not mask[row]]
        if fewest_unmet is None or len(unmet) < len(fewest_unmet):
            best_row = row
            fewest_unmet = unmet
    if not fewest_unmet:
        return int(rows[0]), ""
    if met_nowhere := [requirement for requirement, mask in fewest_unmet if not mask.any()]:
        others = _other_values(met_nowhere[0], view) if len(met_nowhere) == 1 else ""
        return -1, f"no Node has {listed(map(_text, met_nowhere), ' or ')}{others}"
    return best_row, f"lacks {listed(_text(requirement) for requirement, _ in fewest_unmet)}"


def term_text(term: NodeTerm) -> str:
    """Describe the Nodes that a term selects: `zone=a and disk=ssd`."""
    return listed(map(_text, _conditions(term)), " and ")


def _conditions(term: NodeTerm) -> list[NodeTerm]:
    """Split a term into terms with one condition each."""
    return [
        *(NodeTerm((requirement,)) for requirement in term.requirements),
        *(NodeTerm(names=(name,)) for name in term.names),
    ]


def _text(condition: NodeTerm) -> str:
    """Describe a term that has one condition: `zone=a`."""
    if condition.names:
        name, equal = condition.names[0]
        return f"the name {name}" if equal else f"a name other than {name}"
    rule = condition.requirements[0]
    if rule.operator not in _SIGNS:  # Exists or DoesNotExist
        return f"the label {rule.key}" if rule.operator is NodeOperator.EXISTS else f"!{rule.key}"
    if len(rule.values) == 1:
        return f"{rule.key}{_SIGNS[rule.operator]}{rule.values[0]}"
    return f"{rule.key} {rule.operator.lower()} ({listed(rule.values)})"


def _other_values(condition: NodeTerm, view: View) -> str:
    """List the values that Nodes do have, which shows a typing error at a glance."""
    values = sorted(view.domains(condition.requirements[0].key).values) if condition.requirements else []
    return f" (Nodes have {listed(values)})" if values else ""


def _ports_in_use(wanted: Sequence[HostPort], view: View, row: int) -> Iterator[str]:
    # Each conflicting port of a placed Pod, with the number of Pods that have the port on each row.
    used = view.terms(HostPort, lambda port: any(map(port.conflicts, wanted)))
    return (f"{port.port}/{port.protocol}" for port, counts in used if counts[row])


def _neighbour(term: Term) -> str:
    """Describe the Pods that an inter-pod term selects: `a Pod with app=db on the same Node`."""
    where = "on the same Node" if term.topology_key == HOSTNAME else f"in the same {term.topology_key}"
    return f"a Pod with {term.selector} {where}"


def listed(texts: Iterable[str], separator: str = ", ", most: int = _MOST) -> str:
    """Join the first `most` distinct texts, followed by "..." if there are more."""
    shown = list(islice(dict.fromkeys(texts), most + 1))
    return separator.join([*shown[:most], "..."] if len(shown) > most else shown)
