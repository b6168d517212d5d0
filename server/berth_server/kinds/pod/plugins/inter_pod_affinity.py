"""Filters and scores Nodes (rows) by the inter-pod affinity and anti-affinity of the new Pod and of existing Pods.

The rules are those of kube-scheduler's InterPodAffinity:

- An existing Pod counts toward the new Pod's required affinity only if it matches all the required terms.
- If no existing Pod matches those terms but the new Pod does, the new Pod may go to any Node with the topology keys.
  Otherwise the first of a set of Pods with affinity to each other could never be placed.
- The required anti-affinity of existing Pods is enforced like the new Pod's own.
- A waiting Pod that has a hold counts in anti-affinity, but not in affinity. `held_domains` says on which Nodes.

In `Affinities`, `required` is the required affinity, `repelled` is the required anti-affinity, and `preferred` has the
preferred terms of both, with a negative weight for anti-affinity.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from functools import reduce
from operator import and_
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE, Codes, Score
from berth_server.framework.fast_paths import Alike, Excluding, Repeatable
from berth_server.kinds.pod.holds import held_domains
from berth_server.kinds.pod.model.affinity import Affinities, PlacedTerm, Term, TermRole
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.arguments import Percent, argument
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import TARGETS
from berth_server.kinds.pod.related import NAMESPACE, namespace_labels
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.selectors import EVERYTHING, NOTHING
from berth_server.queue.events import QueueingHints
from berth_server.state.holds import HeldRow
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

# The filter's codes: the positions in REASONS, counted from 1. A feasible row has the code 0.
_AFFINITY = 1
_ANTI_AFFINITY = 2
_EXISTING_ANTI_AFFINITY = 3


class _Prepared(Frozen):
    """The affinity terms, evaluated on every row."""

    codes: Codes
    """uint8[N]: the filter results."""
    sums: Int64s
    """int64[N]: the sum of the weights of the matching terms, both the Pod's own and those of existing Pods."""


class InterPodAffinity(Flat, Excluding, Repeatable, Alike, Score):
    """Filter: the Pod's required terms and existing Pods' anti-affinity. Score: the weights of preferred terms."""

    NAME: ClassVar[str] = "InterPodAffinity"
    ROW_LOCAL: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("PodAffinity", "PodAntiAffinity", "ExistingPodAntiAffinity")
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) didn't match pod affinity rules",
        "node(s) didn't match pod anti-affinity rules",
        "node(s) didn't satisfy existing pods anti-affinity rules",
    )
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("PodAntiAffinity", "ExistingPodAntiAffinity")
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, TARGETS)
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {
        "hardPodAffinityWeight": (),
        "ignorePreferredTermsOfExistingPods": (),
    }

    def __init__(
        self,
        *,
        hardPodAffinityWeight: object = 1,  # noqa: N803 -- the names in kube-scheduler's profiles
        ignorePreferredTermsOfExistingPods: object = False,  # noqa: N803
    ) -> None:
        """`hardPodAffinityWeight` is the score weight of an existing Pod's required affinity term."""
        self._hard_weight = argument("hardPodAffinityWeight", hardPodAffinityWeight, Percent)
        self._ignores_existing = argument(
            "ignorePreferredTermsOfExistingPods", ignorePreferredTermsOfExistingPods, bool
        )

    @override
    def prepare(self, item: Item, view: View) -> _Prepared | None:
        """Find the Pods that match this Pod's terms, and the terms of existing Pods that match this Pod."""
        own = needs_of(item).affinities
        # `bears_anywhere` is False if no placed Pod has any term, which saves the search.
        existing_terms = _terms_matching(item, view) if view.bears_anywhere else []
        repelling = _repelling_holds(item, view)
        if own == _NO_TERMS and not existing_terms and not repelling:
            return None
        # A later check overwrites the code of an earlier one, so they run in the reverse of kube-scheduler's order.
        codes = np.zeros(len(view.columns), np.uint8)
        for key, holds in repelling.items():
            codes[held_domains(view, key, holds)] = _EXISTING_ANTI_AFFINITY
        for placed, counts in existing_terms:
            if placed.role is TermRole.REPELS:  # required anti-affinity
                codes[_in_domains(placed.term.topology_key, counts, view)] = _EXISTING_ANTI_AFFINITY
        for term in own.repelled:
            codes[_in_domains(term.topology_key, _count((term,), view), view)] = _ANTI_AFFINITY
            if holds := _matching_holds((term,), view):
                codes[held_domains(view, term.topology_key, holds)] = _ANTI_AFFINITY
        if own.required:
            unsatisfied = ~_satisfying(own.required, item, view)
            # A nominated Pod cannot satisfy the terms. But kube-scheduler first filters with that Pod on its Node, so
            # it reports an anti-affinity conflict there, if there is one. Keep that code.
            unsatisfied[[row for row, _ in _matching_holds(own.required, view) if codes[row]]] = False
            codes[unsatisfied] = _AFFINITY
        # Despite its name, kube-scheduler's argument applies only to a Pod without preferred terms of its own.
        scoring = [] if self._ignores_existing and not own.preferred else existing_terms
        return _Prepared(codes, _sums(own, scoring, self._hard_weight, view))

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the Pod's terms, and the namespace and labels that other Pods' terms can select."""
        return needs_of(item).affinities, item.namespace, frozenset(item.labels.items())

    @override
    def signature(self, item: Item, view: View) -> Hashable:
        """Return the class key, or None if the Pod has no terms and no other Pod's term selects it."""
        if needs_of(item).affinities != _NO_TERMS:
            return self.class_key(item)
        is_selected_by_placed = view.bears_anywhere and _terms_matching(item, view)
        if is_selected_by_placed or _repelling_holds(item, view):
            return self.class_key(item)
        return None

    @override
    def exclusions(self, item: Item, view: View) -> list[tuple[Term, str]]:
        """Return the required anti-affinity terms that match the Pod itself. Two such Pods never share a domain."""
        return [(term, term.topology_key) for term in needs_of(item).affinities.repelled if _selects(term, item, view)]

    @override
    def copy_key(self, item: Item, view: View) -> Hashable:
        """Return a key that has, in place of the Pod's labels, the terms that those labels match.

        So the Pods of an indexed Job are copies of each other, although each has a label with its own index.
        """
        own = needs_of(item).affinities
        # `bearings` has all the Pod's terms, in the form in which they affect other Pods once this Pod is placed.
        matches_itself = tuple(_selects(placed.term, item, view) for placed in own.bearings)
        existing_terms = frozenset(placed for placed, _ in _terms_matching(item, view))
        held = tuple((key, row) for key, holds in _repelling_holds(item, view).items() for row, _ in holds)
        return own, item.namespace, matches_itself, existing_terms, held

    @override
    def repulsion(self, prepared: _Prepared, item: Item, view: View) -> tuple[Codes, Codes] | None:
        """Return the codes, and the code that each row gets once a copy of the Pod is placed on it.

        This works only if a copy affects no other row. So each term that matches the Pod itself must be a required
        anti-affinity whose domains are single Nodes, as with `kubernetes.io/hostname`. Otherwise return None.
        """
        with_copy = np.zeros(len(view.columns), np.uint8)
        for placed in needs_of(item).affinities.bearings:
            if _selects(placed.term, item, view):
                domains = view.domains(placed.term.topology_key)
                is_mutual = placed.role is TermRole.REPELS and _covers_namespace(placed.term, item.namespace, view)
                if not (is_mutual and domains.are_rows):  # `are_rows`: each domain is a single Node
                    return None
                with_copy[domains.present] = _ANTI_AFFINITY
        return prepared.codes, with_copy

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        """Return the sum of weights."""
        return prepared.sums[rows]

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Scale the sums linearly from 0 for the smallest to 100 for the largest, in float64, and truncate."""
        low = keys.item(keys.argmin())
        high = keys.item(keys.argmax())
        if low == high:
            return np.zeros(len(keys), np.int64)
        return (MAX_NODE_SCORE * ((keys - low) / (high - low))).astype(np.int64)

    @override
    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        """Return the sum of weights."""
        return int(prepared.sums[row])


_NO_TERMS = Affinities()


def _terms_matching(item: Item, view: View) -> list[tuple[PlacedTerm, Int64s]]:
    """Return the terms of existing Pods that match this Pod, each with the number of Pods that have it on each Node."""
    labels = item.labels
    namespace = item.namespace
    of_namespace = namespace_labels(view, namespace)
    return view.terms_selecting(item, lambda placed: placed.term.matches(namespace, of_namespace, labels))


def _repelling_holds(item: Item, view: View) -> dict[str, list[HeldRow]]:
    """Return the holds whose owner's required anti-affinity matches this Pod, by topology key."""
    by_key: dict[str, list[HeldRow]] = {}
    for row, owner in view.holds:
        if not owner.terms:
            continue
        for term in needs_of(owner).affinities.repelled:
            if _selects(term, item, view) and view.domains(term.topology_key).present[row]:
                by_key.setdefault(term.topology_key, []).append((row, owner))
    return by_key


def _matching_holds(terms: tuple[Term, ...], view: View) -> list[HeldRow]:
    """Return the holds whose owner matches all of the terms, on rows that have the topology keys."""
    return [
        (row, other)
        for row, other in view.holds
        if all(_selects(term, other, view) and view.domains(term.topology_key).present[row] for term in terms)
    ]


def _selects(term: Term, item: Item, view: View) -> bool:
    return term.matches(item.namespace, namespace_labels(view, item.namespace), item.labels)


def _sums(own: Affinities, existing_terms: Iterable[tuple[PlacedTerm, Int64s]], hard_weight: int, view: View) -> Int64s:
    """Return each row's sum of weights, from the Pod's preferred terms and from the existing Pods' terms that match it.

    A term adds its weight once for each Pod in the row's domain that it matches, or that has it.
    """
    sums = np.zeros(len(view.columns), np.int64)
    weighted = [(term, weight, _count((term,), view)) for weight, term in own.preferred]
    weighted += [
        (placed.term, hard_weight if placed.role is TermRole.REQUIRES else placed.weight, counts)
        for placed, counts in existing_terms
        if placed.role is not TermRole.REPELS
    ]
    for term, weight, counts in weighted:
        # `around` gives each row the total of its domain.
        sums += view.domains(term.topology_key).around(counts) * weight
    return sums


def _in_domains(key: str, counts: Int64s, view: View) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Return the rows whose topology domain has a nonzero count."""
    return view.domains(key).around(counts) > 0


def _satisfying(terms: tuple[Term, ...], item: Item, view: View) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Return a mask of the Nodes that satisfy the required affinity terms.

    If no existing Pod matches the terms but this Pod does, every Node that has the topology keys satisfies them.
    """
    counts = _count(terms, view)
    labelled = np.ones(len(view.columns), np.bool_)
    met = np.ones(len(view.columns), np.bool_)
    has_match = False
    for term in terms:
        domains = view.domains(term.topology_key)
        sums = domains.sums(counts)  # the matching Pods in each domain
        has_match = has_match or bool(sums.any())
        labelled &= domains.present
        met &= domains.spread(sums) > 0  # `spread` gives each row the sum of its domain
    if not has_match and all(
        _covers_namespace(term, item.namespace, view) and term.selector.matches(item.labels) for term in terms
    ):
        return labelled
    return labelled & met


def _count(terms: tuple[Term, ...], view: View) -> Int64s:
    """Count the Pods on each Node that match all of the terms."""
    selector = reduce(and_, [term.selector for term in terms])
    first = terms[0]
    # Without a namespace selector, the first term's list bounds the namespaces that all terms cover.
    names = first.namespaces if first.namespace_selector == NOTHING else view.namespaces(selector)
    covered = [name for name in names if all(_covers_namespace(term, name, view) for term in terms)]
    return view.counts(selector, *covered)


def _covers_namespace(term: Term, namespace: str, view: View) -> bool:
    """Whether one of the Pod's own terms covers a namespace.

    An unknown namespace is covered only if the term lists it by name or selects all namespaces.
    """
    if namespace in term.namespaces or term.namespace_selector == EVERYTHING:
        return True
    labels: Mapping[str, str] | None = view.related(NAMESPACE, "", namespace)
    return labels is not None and term.namespace_selector.matches(labels)
