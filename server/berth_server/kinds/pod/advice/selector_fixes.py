"""Proposes corrections for a label that a Pod selects and no Node has, such as `disk=ssd` for `disk=sdd`.

The corrections are the most similar labels of the Nodes that would otherwise take the Pod. `inspection.remedies`
simulates each proposal before a user sees it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import SequenceMatcher
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.advice import Ladder, Proposal
from berth_server.kinds.pod.advice.rejections import ARCHITECTURE, OS, NodeRejections
from berth_server.kinds.pod.advice.wording import SPREAD
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.advice import Remedy, RemedyKind, SelectorFix
from berth_server.objects.item import Item
from berth_server.state.view import Rows, View

_MAX_CHECKED_LABELS: Final = 4
"""The most labels of a Pod that are checked for a mistake."""
_MAX_CORRECTIONS: Final = 4
"""The most corrections that are proposed for one label."""
_MAX_COMPARED: Final = 200
"""The most labels whose spelling is compared. A key such as the host name has thousands of values."""
_MIN_KEY_SIMILARITY: Final = 0.6
"""The similarity, from 0 to 1, at which one label key may be a misspelling of another."""
_PLATFORMS: Final = {
    OS: ("linux", "windows"),
    ARCHITECTURE: ("amd64", "arm64", "arm", "ppc64le", "s390x", "riscv64"),
}
"""Values that are never taken for typing errors.

With `amd64` in place of `arm64` the Pod would be bound, but its images might not run.
"""


class _NodeLabel(NamedTuple):
    key: str
    value: str


def propose_selector_fixes(rejections: NodeRejections) -> Iterator[Ladder]:
    """Yield one proposal for each likely correction of the Pod's node selector or required node affinity."""
    view = rejections.view
    is_unselected = rejections.rejected_for(["NodeAffinity"])
    has_other_obstacle = rejections.rejected_for_other_than(["NodeAffinity", SPREAD])
    usable_rows = np.flatnonzero(is_unselected & ~has_other_obstacle)
    if not len(usable_rows):
        return

    for key, accepted_values in _required_labels(rejections.item)[:_MAX_CHECKED_LABELS]:
        existing_values = view.domains(key).values
        if any(value in existing_values for value in accepted_values):
            continue
        suspect = _NodeLabel(key, accepted_values[0])  # of several values, only the first is corrected
        if suspect.value in _PLATFORMS.get(key, ()):
            continue
        for label in _similar_labels(view, usable_rows, suspect)[:_MAX_CORRECTIONS]:
            fix = SelectorFix(suspect.key, suspect.value, label.key, label.value)
            yield Ladder([fix], _build_proposal)


def _required_labels(pod: Item) -> list[tuple[str, tuple[str, ...]]]:
    """Return each label key that the Pod selects, with the values that it accepts."""
    needs = needs_of(pod)
    required: list[tuple[str, tuple[str, ...]]] = [(key, (value,)) for key, value in needs.selector]
    for term in needs.nodes or ():  # the terms of the required node affinity
        required += [(rule.key, rule.values) for rule in term.requirements if rule.operator is NodeOperator.IN]
    return required


def _similar_labels(view: View, rows: Rows, suspect: _NodeLabel) -> list[_NodeLabel]:
    """Return the labels of the Nodes in `rows` that `suspect` may mean, the most similar first.

    If some Node has the key, the value is taken to be wrong. Otherwise the key is.
    """
    if view.domains(suspect.key).values:
        labels = _labels_with_same_key(view, rows, suspect.key)
    else:
        labels = _labels_with_similar_key(view, rows, suspect)

    def most_similar_first(label: _NodeLabel) -> tuple[float, _NodeLabel]:
        similarity = _similarity(f"{suspect.key}={suspect.value}", f"{label.key}={label.value}")
        return -similarity, label

    return sorted(labels[:_MAX_COMPARED], key=most_similar_first)


def _labels_with_same_key(view: View, rows: Rows, key: str) -> list[_NodeLabel]:
    domains = view.domains(key)  # gives each value of the label a code
    codes_in_rows = set(np.unique(domains.codes[rows]).tolist())
    return [_NodeLabel(key, value) for value, code in domains.values.items() if code in codes_in_rows]


def _labels_with_similar_key(view: View, rows: Rows, suspect: _NodeLabel) -> list[_NodeLabel]:
    """Return the labels that have the suspect's value under a similar key."""
    nodes = view.pool.candidates()
    keys_with_value: list[str] = []
    for row in rows[:_MAX_COMPARED].tolist():
        labels = nodes[row].labels or {}
        keys_with_value += [key for key, value in labels.items() if value == suspect.value]

    distinct_keys = list(dict.fromkeys(keys_with_value))
    similar_keys = [key for key in distinct_keys[:_MAX_COMPARED] if _is_similar_key(suspect.key, key)]
    return [_NodeLabel(key, suspect.value) for key in similar_keys]


def _is_similar_key(key: str, other_key: str) -> bool:
    """Compare two label keys without their prefixes.

    A forgotten prefix is as common as a typing error: `zone` for `topology.kubernetes.io/zone`.
    """
    _, _, name = key.rpartition("/")
    _, _, other_name = other_key.rpartition("/")
    return _similarity(name, other_name) >= _MIN_KEY_SIMILARITY


def _similarity(text: str, other: str) -> float:
    return SequenceMatcher(None, text.lower(), other.lower()).ratio()


def _build_proposal(fixes: Sequence[SelectorFix]) -> Proposal:
    (fix,) = fixes
    message = f"{fix.new_key}={fix.new_value} in place of {fix.key}={fix.value}"
    return Proposal(Remedy(RemedyKind.SELECTOR, message, selector=fix), edit=partial(_correct_pod, fix))


def _correct_pod(fix: SelectorFix, pod: Item) -> Item:
    """Correct one label, in the Pod's node selector and in its required node affinity."""
    needs = needs_of(pod)
    wrong_label = fix.key, fix.value
    new_label = fix.new_key, fix.new_value
    selector = [new_label if label == wrong_label else label for label in needs.selector]

    terms = needs.nodes
    if terms:
        terms = tuple(_correct_term(fix, term) for term in terms)
    return replace(pod, spec=replace(needs, selector=tuple(sorted(selector)), nodes=terms))


def _correct_term(fix: SelectorFix, term: NodeTerm) -> NodeTerm:
    requirements = tuple(_correct_requirement(fix, requirement) for requirement in term.requirements)
    return NodeTerm(requirements, term.names)


def _correct_requirement(fix: SelectorFix, requirement: NodeRequirement) -> NodeRequirement:
    selects_key = requirement.key == fix.key and requirement.operator is NodeOperator.IN
    if not selects_key or fix.value not in requirement.values:
        return requirement
    values = tuple(fix.new_value if value == fix.value else value for value in requirement.values)
    return NodeRequirement(fix.new_key, NodeOperator.IN, values)
