"""Node selector terms, with which a Pod or a volume says which Nodes it can use.

The rules are those of `nodeaffinity` in k8s.io/component-helpers: terms are ORed, the requirements of a term are ANDed,
and an empty term selects nothing. The plugins decide what a match means for placement.

`compile_node_selector` parses the terms. `NodeTerm.matches` evaluates one Node. `any_term` evaluates all Nodes by the
same rules, and returns a mask with one boolean for each.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.untyped import PREFERRED_TERMS, as_list, as_mapping, parse_weight
from berth_server.objects.faults import INVALID_AFFINITY, Faults
from berth_server.objects.frozen import Frozen
from berth_server.state.domains import ABSENT, Domains
from berth_server.state.view import View


class NodeOperator(StrEnum):
    """The relation between a Node's label and the values of a requirement."""

    IN = "In"
    NOT_IN = "NotIn"
    EXISTS = "Exists"
    DOES_NOT_EXIST = "DoesNotExist"
    GT = "Gt"
    LT = "Lt"


_OPERATORS: Final = {operator.value: operator for operator in NodeOperator}


class NodeRequirement(Frozen):
    """One condition on one label of a Node."""

    key: str
    operator: NodeOperator
    values: tuple[str, ...] = ()

    def accepts(self, value: str | None) -> bool:
        """Whether a label value satisfies the requirement. `value` is None if the Node lacks the label."""
        match self.operator:
            case NodeOperator.IN:
                return value is not None and value in self.values
            case NodeOperator.NOT_IN:
                return value is None or value not in self.values
            case NodeOperator.EXISTS:
                return value is not None
            case NodeOperator.DOES_NOT_EXIST:
                return value is None
            case _:  # Gt and Lt
                number = parse_int64(value)
                bound = parse_int64(self.values[0])
                if number is None or bound is None:
                    return False
                return number > bound if self.operator is NodeOperator.GT else number < bound


class NodeTerm(Frozen):
    """One NodeSelectorTerm. All its requirements must hold."""

    requirements: tuple[NodeRequirement, ...] = ()
    names: tuple[tuple[str, bool], ...] = ()
    """The matchFields on the Node's name, as (name, True for In or False for NotIn)."""

    def matches(self, name: str, labels: Mapping[str, str]) -> bool:
        """Whether the term selects a Node with this name and these labels."""
        if not self.requirements and not self.names:
            return False
        for listed_name, must_equal in self.names:
            is_equal = name == listed_name
            if is_equal != must_equal:
                return False
        return all(requirement.accepts(labels.get(requirement.key)) for requirement in self.requirements)


def names_its_nodes(terms: Sequence[NodeTerm] | None, host_label: str) -> bool:
    """Whether every term selects Nodes by name, with matchFields or with the label `host_label`.

    No Node that an autoscaler adds would then match.
    """
    if terms is None:
        return False
    return all(_selects_by_name(term, host_label) for term in terms)


def _selects_by_name(term: NodeTerm, host_label: str) -> bool:
    for requirement in term.requirements:
        if requirement.key == host_label and requirement.operator is NodeOperator.IN:
            return True
    return any(must_equal for _name, must_equal in term.names)


# --- matching all Nodes at once -----------------------------------------------------------------------------------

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
    """Return the rows whose label meets a requirement. `domains` numbers the values of that label with codes from 0.

    The requirement is decided for each distinct value, such as three zones, and every Node then looks up the result for
    its value.
    """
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


# --- parsing ------------------------------------------------------------------------------------------------------

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,19}")
_NAME_FIELD: Final = "metadata.name"


def compile_node_selector(raw: Any, path: str, faults: Faults) -> tuple[NodeTerm, ...] | None:
    """Compile the terms of a NodeSelector. Return None if it is absent or malformed; errors are added to `faults`."""
    if raw is None:
        return None
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    terms = raw.get("nodeSelectorTerms")
    if not isinstance(terms, list) or not terms:
        faults.invalid(INVALID_AFFINITY, f"{path}.nodeSelectorTerms", "at least one term is required")
        return None
    compiled = [_compile_term(term, f"{path}.nodeSelectorTerms[{index}]", faults) for index, term in enumerate(terms)]
    return tuple(compiled)


def preferred_nodes(affinity: Mapping[str, Any], path: str, faults: Faults) -> tuple[tuple[int, NodeTerm], ...]:
    """Compile the preferred terms of a node affinity, each with its weight."""
    list_path = f"{path}.{PREFERRED_TERMS}"
    weighted_terms = []
    for index, raw_entry in enumerate(as_list(affinity.get(PREFERRED_TERMS), list_path, faults)):
        entry_path = f"{list_path}[{index}]"
        entry = as_mapping(raw_entry, entry_path, faults)
        weight = parse_weight(entry.get("weight"), f"{entry_path}.weight", faults)
        term = _compile_term(entry.get("preference"), f"{entry_path}.preference", faults)
        if weight is not None:
            weighted_terms.append((weight, term))
    return tuple(weighted_terms)


def _compile_term(raw: Any, path: str, faults: Faults) -> NodeTerm:
    """Compile a NodeSelectorTerm. A malformed term is reported, and gives the empty term, which selects nothing."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return NodeTerm()
    expressions = as_list(raw.get("matchExpressions"), f"{path}.matchExpressions", faults)
    fields = as_list(raw.get("matchFields"), f"{path}.matchFields", faults)

    requirements = []
    for index, expression in enumerate(expressions):
        requirement = _compile_match_expression(expression, f"{path}.matchExpressions[{index}]", faults)
        if requirement is not None:
            requirements.append(requirement)

    names = []
    for index, field in enumerate(fields):
        name = _compile_match_field(field, f"{path}.matchFields[{index}]", faults)
        if name is not None:
            names.append(name)

    if len(requirements) < len(expressions) or len(names) < len(fields):
        return NodeTerm()  # an entry is malformed
    return NodeTerm(tuple(requirements), tuple(names))


def _compile_match_expression(raw: Any, path: str, faults: Faults) -> NodeRequirement | None:
    """Compile one entry of matchExpressions, or return None if it is malformed."""
    parts = _split_requirement(raw, path, faults)
    if parts is None:
        return None
    key, raw_operator, values = parts

    operator = _OPERATORS.get(raw_operator) if isinstance(raw_operator, str) else None
    if operator is None:
        faults.unsupported(f"{path}.operator", raw_operator)
        return None

    problem = _problem_with_values(operator, values)
    if problem:
        faults.invalid(INVALID_AFFINITY, f"{path}.values", problem)
        return None
    return NodeRequirement(key, operator, values)


def _problem_with_values(operator: NodeOperator, values: tuple[str, ...]) -> str:
    """Return why the number of values does not suit the operator, or "" if it does."""
    if operator in (NodeOperator.GT, NodeOperator.LT):
        # An API server accepts a value that is not a number. Its term then matches no Node.
        return "" if len(values) == 1 else f"{operator} needs one whole number"
    if operator in (NodeOperator.IN, NodeOperator.NOT_IN):
        return "" if values else f"{operator} needs values"
    return f"{operator} takes no values" if values else ""


def _compile_match_field(raw: Any, path: str, faults: Faults) -> tuple[str, bool] | None:
    """Parse one entry of matchFields to (name of a Node, True for In or False for NotIn). None if it is malformed."""
    parts = _split_requirement(raw, path, faults)
    if parts is None:
        return None
    key, operator, values = parts

    if key != _NAME_FIELD:
        faults.unsupported(f"{path}.key", key)
        return None
    if operator not in (NodeOperator.IN, NodeOperator.NOT_IN):
        faults.unsupported(f"{path}.operator", operator)
        return None
    if len(values) != 1:
        faults.invalid(INVALID_AFFINITY, f"{path}.values", "exactly one name is required")
        return None
    return values[0], operator == NodeOperator.IN


def _split_requirement(raw: Any, path: str, faults: Faults) -> tuple[str, Any, tuple[str, ...]] | None:
    """Return the key, the unchecked operator and the values of a requirement, or None if it is malformed."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    key = raw.get("key")
    values = as_list(raw.get("values"), f"{path}.values", faults)
    if not isinstance(key, str) or not key:
        faults.invalid(INVALID_AFFINITY, f"{path}.key", "a label key is required")
        return None
    for index, value in enumerate(values):
        if not isinstance(value, str):
            faults.unsupported(f"{path}.values[{index}]", value)
            return None
    return key, raw.get("operator"), tuple(values)


def parse_int64(text: str | None) -> int | None:
    """Parse a decimal int64, or return None if the text is not a valid int64."""
    if text is None or not _INTEGER.fullmatch(text):
        return None
    value = int(text)
    return value if -(2**63) <= value < 2**63 else None
