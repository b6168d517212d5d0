"""Pods that want to be near to other Pods, or away from them, in domains such as Nodes or zones. It holds both ways.

Rules of kube-scheduler's InterPodAffinity: one Pod must match all required terms at once; the first of a group that
would match itself may go anywhere; anti-affinity of Pods that are there counts as the Pod's own.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from functools import reduce
from operator import and_
from typing import Any, ClassVar

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE, Codes
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import TARGETS
from berth_server.kinds.pod.related import NAMESPACE, namespace_labels
from berth_server.kinds.pod.spec import needs_of
from berth_server.kinds.pod.terms import Affinities, PlacedTerm, Term, TermRole
from berth_server.objects.item import Item
from berth_server.objects.selectors import EVERYTHING
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_AFFINITY, _ANTI_AFFINITY, _EXISTING = 1, 2, 3
_HARD_WEIGHT = 1
"""What required affinity of a Pod that is there adds to a score (hardPodAffinityWeight)."""


@dataclass(frozen=True, slots=True)
class _Judged:
    """`codes` uint8[N]; `sums` int64[N]: the weights of all preferred terms that hold, of either side."""

    codes: Codes
    sums: Int64s


class InterPodAffinity(Flat):
    """Filter: required terms of the Pod, and anti-affinity of others. Score: the weights of preferred terms."""

    NAME: ClassVar[str] = "InterPodAffinity"
    ROW_LOCAL: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("PodAffinity", "PodAntiAffinity", "ExistingPodAntiAffinity")
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) didn't match pod affinity rules",
        "node(s) didn't match pod anti-affinity rules",
        "node(s) didn't satisfy existing pods anti-affinity rules",
    )
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, TARGETS)

    def prepare(self, item: Item, view: View) -> _Judged | None:
        """Find who matches the Pod's terms, and whose terms match the Pod."""
        own = needs_of(item).affinities
        bearing = _bearing(item, view) if view.bears_anywhere else []
        if own == _NONE and not bearing:
            return None
        codes = np.zeros(len(view.columns), np.uint8)
        for bears, counts in bearing:
            if bears.role is TermRole.REPELS:
                codes[_in_domains(bears.term.topology_key, counts, view)] = _EXISTING
        for term in own.repelled:
            codes[_in_domains(term.topology_key, _count((term,), view), view)] = _ANTI_AFFINITY
        if own.required:
            codes[~_near(own.required, item, view)] = _AFFINITY
        return _Judged(codes, _sums(own, bearing, view))

    def class_key(self, item: Item) -> Hashable:
        """The terms, and what the terms of others look at."""
        return needs_of(item).affinities, item.namespace, frozenset(item.labels.items())

    def signature(self, item: Item, view: View) -> Hashable:
        """The same, if the Pod has terms or is selected by somebody's."""
        moot = needs_of(item).affinities == _NONE and not (view.bears_anywhere and _bearing(item, view))
        return None if moot else self.class_key(item)

    def filter(self, prepared: _Judged, view: View, rows: Rows | slice) -> Codes:
        """See Filter."""
        del view
        return prepared.codes[rows]

    def score(self, prepared: _Judged, view: View, rows: Rows | slice) -> Int64s:
        """Return the sum of weights."""
        del view
        return prepared.sums[rows]

    def normalize(self, keys: Int64s) -> Int64s:
        """Return 0 for the least sum, 100 for the largest, the others in between, in float64 and cut."""
        low, high = int(keys.min()), int(keys.max())
        if low == high:
            return np.zeros(len(keys), np.int64)
        return (MAX_NODE_SCORE * ((keys - low) / (high - low))).astype(np.int64)

    def raw(self, prepared: _Judged, view: View, row: int) -> int:
        """Return the sum of weights."""
        del view
        return int(prepared.sums[row])


_NONE = Affinities()


def _bearing(item: Item, view: View) -> list[tuple[PlacedTerm, Int64s]]:
    """Return the terms of Pods that are there which match this Pod, and how often each is on which row."""
    labels, namespace = item.labels, item.namespace
    around = namespace_labels(view, namespace)

    def bears(term: Any) -> bool:
        return isinstance(term, PlacedTerm) and term.term.matches(namespace, around, labels)

    return view.terms(bears, (namespace, frozenset(labels.items()), frozenset(around.items())))


def _sums(own: Affinities, bearing: Iterable[tuple[PlacedTerm, Int64s]], view: View) -> Int64s:
    sums = np.zeros(len(view.columns), np.int64)
    weighted = [(term, weight, _count((term,), view)) for weight, term in own.preferred]
    weighted += [
        (bears.term, _HARD_WEIGHT if bears.role is TermRole.REQUIRES else bears.weight, counts)
        for bears, counts in bearing
        if bears.role is not TermRole.REPELS
    ]
    for term, weight, counts in weighted:
        domains = view.domains(term.topology_key)
        sums += domains.spread(domains.sums(counts)) * weight
    return sums


def _in_domains(key: str, counts: Int64s, view: View) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Return the rows in whose domain anything is counted."""
    domains = view.domains(key)
    return domains.spread(domains.sums(counts)) > 0


def _near(terms: tuple[Term, ...], item: Item, view: View) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Return the rows where every term has a Pod that matches all of them, or where the first of a group may be."""
    counts = _count(terms, view)
    labelled = np.ones(len(view.columns), np.bool_)
    met = np.ones(len(view.columns), np.bool_)
    found = False
    for term in terms:
        domains = view.domains(term.topology_key)
        sums = domains.sums(counts)
        found = found or bool(sums.any())
        labelled &= domains.present
        met &= domains.spread(sums) > 0
    if not found and all(
        _looks_at(term, item.namespace, view) and term.selector.matches(item.labels) for term in terms
    ):
        return labelled
    return labelled & met


def _count(terms: tuple[Term, ...], view: View) -> Int64s:
    """Count by row the Pods that match all of the terms."""
    total = np.zeros(len(view.columns), np.int64)
    selector = reduce(and_, (term.selector for term in terms))
    for namespace in view.namespaces():
        if all(_looks_at(term, namespace, view) for term in terms):
            total += view.counts(selector, namespace)
    return total


def _looks_at(term: Term, namespace: str, view: View) -> bool:
    """Whether a term of the Pod itself looks at a namespace; of one that is not known only by name, or if at all."""
    if term.namespace_selector == EVERYTHING or namespace in term.namespaces:
        return True
    labels: Mapping[str, str] | None = view.related(NAMESPACE, "", namespace)
    return labels is not None and term.namespace_selector.matches(labels)
