"""Estimates what a Pod's constraints cost in a scheduling cycle, in *points*.

A cycle cannot pause, so a Pod with thousands of constraints would block the event loop. Berth refuses a Pod with too
many points. A point is about half a millisecond with 1,000 Nodes and 20,000 Pods. For example, an affinity term with
one entry in matchLabels has TERM + REQUIREMENT = 10 points.
"""

from typing import Any, Final

MAX_STORED_POINTS: Final = 2048
"""The limit for a Pod that is stored in the cluster. A manifest that a caller sends has a lower one.

The API server has no such limit, so one Pod could otherwise block the leader until it loses its Lease.
"""

# What one label, one container, one requirement of a selector, and so on, costs.
LABEL: Final = 1
CONTAINER: Final = 1
REQUIREMENT: Final = 2
PORT_OR_DISK: Final = 2
CLAIM: Final = 4
RESOURCE: Final = 8
TERM: Final = 8
COMPARISON: Final = 32
"""A requirement with the operator Gt or Lt."""
TERM_ACROSS_NAMESPACES: Final = 48
"""A term with a namespaceSelector."""
_MATCH_FIELDS_PER_POINT: Final = 16
"""Entries of `matchFields` are cheap: a list of Nodes needs one for each Node, and each costs only a lookup."""
_FIELDS_WITH_REQUIREMENTS: Final = (
    "nodeSelector",
    "matchLabels",
    "matchExpressions",
    "matchLabelKeys",
    "mismatchLabelKeys",
)


def selector_points(field: str, value: Any) -> int:
    """Return the points of all selectors and terms in the JSON value of a field, whatever its shape.

    The name `field` matters only if the value is itself a set of requirements, as that of `nodeSelector` is. Otherwise
    it may be "".
    """
    points = 0
    match_fields = 0
    to_visit = [(field, value)]  # each JSON value, with the key under which it stands
    while to_visit:
        key, part = to_visit.pop()
        if not isinstance(part, (list, dict)):
            continue

        if key in _FIELDS_WITH_REQUIREMENTS:
            points += REQUIREMENT * len(part)
        if key == "matchFields":
            match_fields += len(part)

        if isinstance(part, dict):
            if "topologyKey" in part:
                points += _points_of_term(part)
            if part.get("operator") in ("Gt", "Lt"):
                points += COMPARISON  # the label of every Node is parsed
            to_visit += part.items()
        elif key != "values":  # that list has only strings
            to_visit += [("", entry) for entry in part]  # the entries of a list have no key
    return points + match_fields // _MATCH_FIELDS_PER_POINT


def _points_of_term(term: dict[str, Any]) -> int:
    """Return the points of an affinity term or a spread constraint, without those of its requirements.

    Each value of the selector is looked up in each namespace that the term covers.
    """
    return _count_selector_values(term) + _points_of_namespaces(term)


def _count_selector_values(term: dict[str, Any]) -> int:
    match term:
        case {"labelSelector": {"matchExpressions": list(expressions)}}:
            return sum(_length(expression.get("values")) for expression in expressions if isinstance(expression, dict))
    return 0


def _points_of_namespaces(term: dict[str, Any]) -> int:
    if term.get("namespaceSelector") is not None:
        return TERM_ACROSS_NAMESPACES
    # Each listed namespace adds a point, up to the cost of a term that covers all namespaces.
    listed_namespaces = _length(term.get("namespaces"))
    return min(TERM + listed_namespaces, TERM_ACROSS_NAMESPACES)


def _length(value: Any) -> int:
    return len(value) if isinstance(value, list | dict) else 0
