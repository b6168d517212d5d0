"""Evaluates node selector terms for all Nodes at once. The result is a mask, with one boolean for each Node.

The rules are those of `NodeTerm.matches`, which evaluates one Node. Here a requirement is decided for each distinct
value of its label, such as three zones, and every Node then looks up the result for its value.
"""

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.state.domains import ABSENT, Domains
from berth_server.state.view import View

Mask = NDArray[np.bool_]


def any_term(view: View, terms: Iterable[NodeTerm]) -> Mask:
    """Return the rows that any of the terms selects."""
    mask = np.zeros(len(view.columns), np.bool_)
    for term in terms:
        mask |= term_rows(view, term)
    return mask


def term_rows(view: View, term: NodeTerm) -> Mask:
    """Return the rows that one term selects. An empty term selects none."""
    size = len(view.columns)
    if not term.requirements and not term.names:
        return np.zeros(size, np.bool_)

    mask = np.ones(size, np.bool_)
    for requirement in term.requirements:
        mask &= _rows_meeting(requirement, view.domains(requirement.key))
    for node_name, must_equal in term.names:  # matchFields: `must_equal` is True for In, and False for NotIn
        is_named = _row_named(view, node_name)
        mask &= is_named if must_equal else ~is_named
    return mask


def _row_named(view: View, node_name: str) -> Mask:
    """Return a mask of just that Node. It selects nothing if the Node does not exist."""
    mask = np.zeros(len(view.columns), np.bool_)
    row = view.columns.row_of_name.get(node_name)
    if row is not None:
        mask[row] = True
    return mask


def _rows_meeting(requirement: NodeRequirement, domains: Domains) -> Mask:
    """Return the rows whose label meets a requirement. `domains` numbers the values of that label with codes from 0."""
    # A Node without the label has the code ABSENT, which is -1. So an extra last entry has the result for those Nodes.
    value_count = len(domains.values)
    matches_by_code = np.zeros(value_count + 1, np.bool_)
    match requirement.operator:
        case NodeOperator.IN | NodeOperator.NOT_IN:
            listed_codes = [domains.values[value] for value in requirement.values if value in domains.values]
            matches_by_code[listed_codes] = True
            if requirement.operator is NodeOperator.NOT_IN:
                matches_by_code = ~matches_by_code
        case NodeOperator.EXISTS:
            matches_by_code[:value_count] = True
        case NodeOperator.DOES_NOT_EXIST:
            matches_by_code[ABSENT] = True
        case _:  # Gt and Lt
            matches_by_code[:value_count] = [requirement.accepts(value) for value in domains.values]
    return matches_by_code[domains.codes]
