"""Checks the syntax of the label keys and values in a Pod's selectors, as the API server's validation does."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import objects_in_list
from berth_server.objects.faults import shown
from berth_server.objects.selectors import LABEL_KEY, LABEL_VALUE
from berth_server.objects.template import at

_MAX_DEPTH: Final = 10
"""How deep the search for selectors goes."""


class _NamedLabel(NamedTuple):
    """A label key that a selector names, with its list of values. Both come from JSON, and may have any type."""

    key: Any
    values: Any


def label_violations(spec: JSON) -> Iterator[str]:
    """Yield a message for each malformed key or value in the Pod's selectors, except in preferred terms."""
    for field in ("affinity", "topologySpreadConstraints", "nodeSelector"):
        for label in _find_labels({field: spec.get(field)}, _MAX_DEPTH):
            for problem in _syntax_problems(label):
                yield f"spec.{field}: {problem}"


def _find_labels(part: Any, depth_left: int) -> Iterator[_NamedLabel]:
    """Yield the labels of all selectors in a part of the spec, which is an object or a list of objects."""
    if depth_left == 0:
        return
    objects = objects_in_list(part if isinstance(part, list) else [part])
    for mapping in objects:
        for field, value in mapping.items():
            yield from _find_labels_in_field(field, value, depth_left)


def _find_labels_in_field(field: str, value: Any, depth_left: int) -> Iterator[_NamedLabel]:
    if field in ("nodeSelector", "matchLabels"):
        for key, label_value in at(value).items():
            yield _NamedLabel(key, [label_value])
    elif field == "matchExpressions":
        for expression in objects_in_list(value):
            # The bounds of Gt and Lt are numbers, which may have a sign.
            if expression.get("operator") not in ("Gt", "Lt"):
                yield _NamedLabel(expression.get("key"), expression.get("values"))
    elif not field.startswith("preferred"):
        yield from _find_labels(value, depth_left - 1)


def _syntax_problems(label: _NamedLabel) -> Iterator[str]:
    if label.key and isinstance(label.key, str) and not LABEL_KEY.fullmatch(label.key):
        yield f"{shown(label.key)} is not the key of a label, such as example.com/zone"
    if not isinstance(label.values, list):
        return
    for value in label.values:
        if isinstance(value, str) and not LABEL_VALUE.fullmatch(value):
            yield f"{shown(value)} is not the value of a label, which has up to 63 letters, digits, dots and hyphens"
