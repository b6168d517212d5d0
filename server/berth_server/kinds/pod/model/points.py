"""Estimates what a Pod's constraints cost in a scheduling cycle, in *points*.

A cycle cannot pause, so a Pod with thousands of constraints would block the event loop. Berth refuses a Pod with too
many points. A point is about half a millisecond with 1,000 Nodes and 20,000 Pods. For example, an affinity term with
one entry in matchLabels has TERM + REQUIREMENT = 10 points.
"""

from typing import Any, Final

MAX_STORED_POINTS: Final = 2048
"""The limit for a Pod of the cluster. The API server has none, so one Pod could otherwise cost the leader its Lease."""
# The points for one of each.
LABEL: Final = 1
CONTAINER: Final = 1
REQUIREMENT: Final = 2
PORT_OR_DISK: Final = 2
CLAIM: Final = 4
RESOURCE: Final = 8
TERM: Final = 8
COMPARISON: Final = 32
TERM_ACROSS_NAMESPACES: Final = 48
_NAMES_A_POINT: Final = 16
"""This many entries of `matchFields` make one point.

A list of Nodes needs one such entry for each Node, and each costs only a lookup.
"""
_REQUIREMENTS: Final = (
    "nodeSelector",
    "matchLabels",
    "matchExpressions",
    "matchLabelKeys",
    "mismatchLabelKeys",
)


def selector_points(field: str, value: Any) -> int:
    """Return the points of all selectors and terms in the JSON value of a field, whatever its shape."""
    points = 0
    names = 0
    to_visit = [(field, value)]  # (key, JSON value). An entry of a list has the key "".
    while to_visit:
        name, part = to_visit.pop()
        if not isinstance(part, (list, dict)):
            continue
        if name in _REQUIREMENTS:
            points += REQUIREMENT * _length(part)
        if name == "matchFields":
            names += _length(part)
        if isinstance(part, list) and name != "values":  # `values` has only strings
            to_visit += [("", entry) for entry in part]
        elif isinstance(part, dict):
            if "topologyKey" in part:
                points += _of_term(part)
            if part.get("operator") in ("Gt", "Lt"):
                points += COMPARISON  # the label of every Node is parsed
            to_visit += part.items()
    return points + names // _NAMES_A_POINT


def _of_term(term: dict[str, Any]) -> int:
    """Return the points of an affinity term or a spread constraint, without those of its requirements.

    Each value of the selector is looked up in each namespace that the term covers.
    """
    values = 0
    match term:
        case {"labelSelector": {"matchExpressions": list(requirements)}}:
            values = sum(_length(rule.get("values")) for rule in requirements if isinstance(rule, dict))
    if term.get("namespaceSelector") is not None:
        return values + TERM_ACROSS_NAMESPACES
    # Each listed namespace adds a point, up to the cost of a term that covers all namespaces.
    return values + min(TERM + _length(term.get("namespaces")), TERM_ACROSS_NAMESPACES)


def _length(value: Any) -> int:
    return len(value) if isinstance(value, list | dict) else 0
