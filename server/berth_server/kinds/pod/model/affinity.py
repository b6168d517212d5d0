"""Parses inter-pod affinity and anti-affinity terms.

A parsed term is self-contained: it includes the namespace of the Pod that declares it, and that Pod's values for
matchLabelKeys. Terms with the same meaning therefore compare equal, even if they come from different Pods. Counting the
matching Pods is left to the plugins.

A term works in two directions. While its Pod waits, it says where that Pod may go: `Affinities` has the terms in that
form. Once its Pod is placed, it attracts or repels later Pods: that form is a `PlacedTerm`.

The input is unvalidated JSON. Each parser gets the `path` of its field, and reports errors with it to `faults`.
"""

from collections.abc import Mapping
from enum import Enum
from functools import cached_property
from typing import Any, NamedTuple

from typing_extensions import override

from berth_server.kinds.pod.model.untyped import (
    PREFERRED_TERMS,
    REQUIRED_TERMS,
    as_mapping,
    as_strings,
    parse_weight,
    terms_with_paths,
)
from berth_server.objects.faults import INVALID_AFFINITY, Faults
from berth_server.objects.frozen import Frozen, read_only
from berth_server.objects.selectors import NOTHING, Operator, Requirement, SelectingTerm, Selector, compile_selector


class Term(Frozen):
    """One PodAffinityTerm. It covers the listed `namespaces` and those that `namespace_selector` matches."""

    selector: Selector
    topology_key: str
    namespaces: frozenset[str]
    namespace_selector: Selector = NOTHING

    def matches(self, namespace: str, namespace_labels: Mapping[str, str] | None, labels: Mapping[str, str]) -> bool:
        """Whether the term selects a Pod with this namespace and these labels.

        `namespace_labels` is None if the namespace is unknown. It then counts as one without labels.
        """
        covers_namespace = namespace in self.namespaces or self.namespace_selector.matches(namespace_labels or {})
        return covers_namespace and self.selector.matches(labels)


class TermRole(Enum):
    """How a term affects other Pods."""

    REPELS = "required anti-affinity"
    REQUIRES = "required affinity"
    PREFERS = "preferred affinity, or with a negative weight anti-affinity"


@read_only
class PlacedTerm(SelectingTerm):
    """A term of an already placed Pod, which affects Pods that are scheduled later. Stored in `Item.effects`."""

    role: TermRole
    term: Term
    weight: int = 0

    @property
    @override
    def selector(self) -> Selector:
        return self.term.selector

    @property
    @override
    def only_namespace(self) -> str | None:
        if len(self.term.namespaces) != 1 or self.term.namespace_selector != NOTHING:
            return None
        (namespace,) = self.term.namespaces
        return namespace


class Affinities(Frozen, dict=True):
    """The inter-pod affinity and anti-affinity terms of one Pod."""

    required: tuple[Term, ...] = ()
    """The required affinity terms."""
    repelled: tuple[Term, ...] = ()
    """The required anti-affinity terms."""
    preferred: tuple[tuple[int, Term], ...] = ()
    """The preferred terms with their weights, which are negative for anti-affinity."""

    @cached_property
    def placed_terms(self) -> tuple[PlacedTerm, ...]:
        """All terms as `PlacedTerm`s: the form in which they affect other Pods once this Pod is placed."""
        if not (self.repelled or self.required or self.preferred):
            return ()
        return (
            *(PlacedTerm(TermRole.REPELS, term) for term in self.repelled),
            *(PlacedTerm(TermRole.REQUIRES, term) for term in self.required),
            *(PlacedTerm(TermRole.PREFERS, term, weight) for weight, term in self.preferred),
        )


class DeclaringPod(Frozen):
    """The namespace and labels of the Pod whose terms are being parsed."""

    namespace: str
    labels: Mapping[str, str]


class _SectionTerms(NamedTuple):
    """The terms of `podAffinity`, or those of `podAntiAffinity`."""

    required: tuple[Term, ...]
    preferred: list[tuple[int, Term]]
    """Each term with its weight."""


def parse_affinities(affinity: Mapping[str, Any], pod: DeclaringPod, faults: Faults) -> Affinities:
    """Read podAffinity and podAntiAffinity of `spec.affinity`."""
    attracting = _parse_section(affinity.get("podAffinity"), "spec.affinity.podAffinity", pod, faults)
    repelling = _parse_section(affinity.get("podAntiAffinity"), "spec.affinity.podAntiAffinity", pod, faults)
    negated = [(-weight, term) for weight, term in repelling.preferred]
    return Affinities(
        required=attracting.required, repelled=repelling.required, preferred=(*attracting.preferred, *negated)
    )


def _parse_section(raw: Any, path: str, pod: DeclaringPod, faults: Faults) -> _SectionTerms:
    """Parse `podAffinity` or `podAntiAffinity`. Malformed terms are left out."""
    section = as_mapping(raw, path, faults)
    raw_required = terms_with_paths(section.get(REQUIRED_TERMS), f"{path}.{REQUIRED_TERMS}", faults)
    raw_preferred = terms_with_paths(section.get(PREFERRED_TERMS), f"{path}.{PREFERRED_TERMS}", faults)

    required = []
    for raw_term, term_path in raw_required:
        term = _parse_term(raw_term, term_path, pod, faults)
        if term is not None:
            required.append(term)

    preferred = []
    for raw_entry, entry_path in raw_preferred:
        entry = as_mapping(raw_entry, entry_path, faults)
        weight = parse_weight(entry.get("weight"), f"{entry_path}.weight", faults)
        term = _parse_term(entry.get("podAffinityTerm"), f"{entry_path}.podAffinityTerm", pod, faults)
        if weight is not None and term is not None:
            preferred.append((weight, term))
    return _SectionTerms(tuple(required), preferred)


def _parse_term(raw: Any, path: str, pod: DeclaringPod, faults: Faults) -> Term | None:
    """Parse one PodAffinityTerm, or return None if it is malformed."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    topology_key = raw.get("topologyKey")
    if not isinstance(topology_key, str) or not topology_key:
        faults.invalid(INVALID_AFFINITY, f"{path}.topologyKey", "a topology key is required")
        return None

    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    namespace_selector = compile_selector(raw.get("namespaceSelector"), f"{path}.namespaceSelector", faults)
    namespaces = as_strings(raw.get("namespaces"), f"{path}.namespaces", faults)
    match_keys = as_strings(raw.get("matchLabelKeys"), f"{path}.matchLabelKeys", faults)
    mismatch_keys = as_strings(raw.get("mismatchLabelKeys"), f"{path}.mismatchLabelKeys", faults)
    if selector is None or namespace_selector is None:
        return None

    if not namespaces and raw.get("namespaceSelector") is None:
        namespaces = (pod.namespace,)
    full_selector = _merge_label_keys(selector, match_keys, mismatch_keys, pod)
    return Term(full_selector, topology_key, frozenset(namespaces), namespace_selector)


def _merge_label_keys(
    selector: Selector, match_keys: tuple[str, ...], mismatch_keys: tuple[str, ...], pod: DeclaringPod
) -> Selector:
    """Merge matchLabelKeys and mismatchLabelKeys into the selector, except for the keys that it has already.

    The API server merges them when it creates the Pod. Merging them again would be wrong once the labels have changed.
    """
    already_merged = {(requirement.key, requirement.operator) for requirement in selector.requirements or ()}
    new_match_keys = tuple(key for key in match_keys if (key, Operator.IN) not in already_merged)
    new_mismatch_keys = tuple(key for key in mismatch_keys if (key, Operator.NOT_IN) not in already_merged)
    with_matches = with_pod_labels(selector, new_match_keys, Operator.IN, pod)
    return with_pod_labels(with_matches, new_mismatch_keys, Operator.NOT_IN, pod)


def with_pod_labels(selector: Selector, keys: tuple[str, ...], operator: Operator, pod: DeclaringPod) -> Selector:
    """Add a requirement on the Pod's value of each label in `keys`. Labels that the Pod lacks are skipped."""
    added = tuple(Requirement(key, operator, frozenset([pod.labels[key]])) for key in keys if key in pod.labels)
    return selector & Selector(added) if added else selector
