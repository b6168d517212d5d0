"""Evaluates node selector terms for all Nodes at once. The result is a mask, with one boolean for each Node.

The rules are those of `NodeTerm.matches`, which evaluates one Node. Here a requirement is decided for each distinct
value of its label, such as three zones, and every Node then looks up the result for its value.
"""

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.state.domains import Domains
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
        mask &= _holding(view.domains(requirement.key), requirement)
    for name, must_equal in term.names:  # matchFields on the Node's name: True for In, False for NotIn
        is_named = np.zeros(size, np.bool_)
        row = view.columns.row_of_name.get(name)
        if row is not None:
            is_named[row] = True
        mask &= is_named if must_equal else ~is_named
    return mask


def _holding(domains: Domains, requirement: NodeRequirement) -> Mask:
    """Return the rows whose label meets a requirement. `domains` has a code for each value of that label."""
    # The extra last entry is for Nodes without the label, whose code is ABSENT (-1).
    holds = np.zeros(len(domains.values) + 1, np.bool_)
    match requirement.operator:
        case NodeOperator.IN | NodeOperator.NOT_IN:
            codes = [domains.values[value] for value in requirement.values if value in domains.values]
            holds[codes] = True
            if requirement.operator is NodeOperator.NOT_IN:
                holds = ~holds
        case NodeOperator.EXISTS:
            holds[:-1] = True
        case NodeOperator.DOES_NOT_EXIST:
            holds[-1] = True
        case _:  # Gt and Lt
            holds[:-1] = [requirement.holds(value) for value in domains.values]
    return holds[domains.codes]
