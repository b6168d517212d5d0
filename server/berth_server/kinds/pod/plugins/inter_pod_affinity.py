"""InterPodAffinity: places a Pod near other Pods, or away from them. A row is one Node.

Matching goes both ways: the new Pod's terms match other Pods, and the terms of other Pods match the new Pod. The other
Pods are either placed on a Node, or still wait and have a kept place on one.

The rules are those of kube-scheduler's InterPodAffinity:

- An existing Pod counts toward the new Pod's required affinity only if it matches all the required terms.
- If no existing Pod matches those terms but the new Pod does, the new Pod may go to any Node with the topology keys.
  Otherwise the first of a set of Pods with affinity to each other could never be placed.
- The required anti-affinity of existing Pods is enforced like the new Pod's own.
- A waiting Pod that has a kept place counts in anti-affinity, but not in affinity. The kept place of one of Berth's
  Pods counts in its whole domain, and that of another scheduler's Pod only on its own Node.

In `Affinities`, `required` is the required affinity, `repelled` is the required anti-affinity, and `preferred` has the
preferred terms of both, with a negative weight for anti-affinity.

A *kept place* is capacity on a Node that is set aside for a waiting Pod, its *recipient*. A *domain* is the Nodes with
one value of a term's topology key. A Pod's `effects` are what it imposes on other Pods, such as its terms.
"""

from collections.abc import Hashable, Mapping, Sequence
from functools import reduce
from operator import and_
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import FEASIBLE, MAX_NODE_SCORE, Codes, ScorePlugin, WordedScore
from berth_server.framework.fast_paths import CountsExclusions, PredictsCopies, SignPlugin
from berth_server.kinds.pod.kept_places import kept_domains
from berth_server.kinds.pod.model.affinity import Affinities, PlacedTerm, Term, TermRole
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.arguments import Percent, parse_argument
from berth_server.kinds.pod.plugins.base import NEIGHBOURS_CHANGED, KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import Mask
from berth_server.kinds.pod.related import NAMESPACE, namespace_labels
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.selectors import EVERYTHING, NOTHING, as_selectors_see
from berth_server.queue.events import QueueingHints
from berth_server.state.kept_places import KeptRow
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

# The filter's codes: the positions in REASONS, counted from 1. A feasible row has the code 0.
_AFFINITY = 1
_ANTI_AFFINITY = 2
_EXISTING_ANTI_AFFINITY = 3

_NO_TERMS = Affinities()

CountedTerms = list[tuple[PlacedTerm, Int64s]]
"""Terms of placed Pods, each with the number of Pods that have the term on each Node."""


class _Prepared(Frozen):
    """The affinity terms, evaluated on every row."""

    codes: Codes
    """uint8[N]: the filter results."""
    weight_sums: Int64s
    """int64[N]: the sum of the weights of the matching terms, both the Pod's own and those of existing Pods."""


class InterPodAffinity(KubeSchedulerMessages, CountsExclusions, PredictsCopies, SignPlugin, ScorePlugin, WordedScore):
    """Filter: the Pod's required terms and existing Pods' anti-affinity. Score: the weights of preferred terms.

    `prepare` does all the work, for all rows, and `filter` and `score` only read its arrays. The methods `class_key`,
    `signature`, `exclusions`, `copy_key` and `repulsion` serve the framework's shortcuts for equal Pods. They say which
    Pods this plugin cannot tell apart, and what placing one of them changes for the next.
    """

    NAME: ClassVar[str] = "InterPodAffinity"
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("PodAffinity", "PodAntiAffinity", "ExistingPodAntiAffinity")
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) didn't match pod affinity rules",
        "node(s) didn't match pod anti-affinity rules",
        "node(s) didn't satisfy existing pods anti-affinity rules",
    )
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("PodAntiAffinity", "ExistingPodAntiAffinity")
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, NEIGHBOURS_CHANGED)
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
        self._hard_weight = parse_argument("hardPodAffinityWeight", hardPodAffinityWeight, Percent)
        self._ignores_existing_terms = parse_argument(
            "ignorePreferredTermsOfExistingPods", ignorePreferredTermsOfExistingPods, bool
        )

    @override
    def prepare(self, item: Item, view: View) -> _Prepared | None:
        """Find the Pods that match this Pod's terms, and the terms of existing Pods that match this Pod."""
        own = needs_of(item).affinities
        existing_terms = _existing_terms(item, view)
        repelling_kept_places = kept_places_repelling(item, view)
        if own == _NO_TERMS and not existing_terms and not repelling_kept_places:
            return None

        codes = _filter_codes(item, own, existing_terms, repelling_kept_places, view)
        return _Prepared(codes, self._sum_weights(own, existing_terms, view))

    def _sum_weights(self, own: Affinities, existing_terms: CountedTerms, view: View) -> Int64s:
        """Return each row's sum of weights, from the Pod's preferred terms and the existing Pods' terms that match it.

        A term adds its weight once for each Pod in the row's domain that it matches, or that has it.
        """
        sums = np.zeros(len(view.columns), np.int64)
        for weight, term in own.preferred:
            sums += _pods_in_domain_of_row(term, count_matching_pods((term,), view), view) * weight

        # Despite its name, kube-scheduler's argument applies only to a Pod without preferred terms of its own.
        if self._ignores_existing_terms and not own.preferred:
            return sums

        for placed, pods_per_node in existing_terms:
            if placed.role is TermRole.REPELS:
                continue  # required anti-affinity only filters
            weight = self._hard_weight if placed.role is TermRole.REQUIRES else placed.weight
            sums += _pods_in_domain_of_row(placed.term, pods_per_node, view) * weight
        return sums

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the Pod's terms, and the namespace and labels that other Pods' terms can select."""
        return needs_of(item).affinities, item.namespace, frozenset(item.labels.items())

    @override
    def signature(self, item: Item, view: View) -> Hashable:
        """Return the class key, or None if the Pod has no terms and no other Pod's term selects it."""
        if needs_of(item).affinities != _NO_TERMS:
            return self.class_key(item)
        if _existing_terms(item, view) or kept_places_repelling(item, view):
            return self.class_key(item)
        return None

    def member_keys(self, members: Sequence[Item], view: View) -> Sequence[Hashable]:
        """Return the terms that select each member: of placed Pods, of kept places and of other members."""
        waiting = (*members, *(recipient for _row, recipient in view.kept_places))
        specs = {id(item.spec): needs_of(item) for item in waiting if item.effects}
        selectors = {placed.selector for needs in specs.values() for placed in needs.affinities.placed_terms}
        by_waiting = as_selectors_see([item.labels for item in members], selectors)
        by_placed = [frozenset(placed for placed, _ in _existing_terms(item, view)) for item in members]
        return list(zip(by_waiting, by_placed, strict=True))

    @override
    def exclusions(self, item: Item, view: View) -> list[tuple[Term, str]]:
        """Return the required anti-affinity terms that match the Pod itself. Two such Pods never share a domain."""
        terms = needs_of(item).affinities.repelled
        return [(term, term.topology_key) for term in terms if term_matches_pod(term, item, view)]

    @override
    def copy_key(self, item: Item, view: View) -> Hashable:
        """Return a key that has, in place of the Pod's labels, the terms that those labels match.

        So the Pods of an indexed Job are copies of each other, although each has a label with its own index.
        """
        own = needs_of(item).affinities
        matches_itself = tuple(term_matches_pod(placed.term, item, view) for placed in own.placed_terms)
        existing_terms = frozenset(placed for placed, _ in _existing_terms(item, view))

        kept_rows: list[tuple[str, int]] = []
        for topology_key, kept_places in kept_places_repelling(item, view).items():
            kept_rows.extend((topology_key, row) for row, _ in kept_places)
        return own, item.namespace, matches_itself, existing_terms, tuple(kept_rows)

    @override
    def repulsion(self, prepared: _Prepared, item: Item, view: View) -> tuple[Codes, Codes] | None:
        """Return the codes, and the code that each row gets once a copy of the Pod is placed on it.

        This works only if a copy affects no other row. So each term that matches the Pod itself must be a required
        anti-affinity whose domains are single Nodes, as with `kubernetes.io/hostname`. Otherwise return None.
        """
        codes_with_copy = np.zeros(len(view.columns), np.uint8)
        for placed in needs_of(item).affinities.placed_terms:
            if not term_matches_pod(placed.term, item, view):
                continue
            domains = view.domains(placed.term.topology_key)
            copies_repel = placed.role is TermRole.REPELS and covers_namespace(placed.term, item.namespace, view)
            if not copies_repel or not domains.are_rows:
                return None
            codes_with_copy[domains.present] = _ANTI_AFFINITY
        return prepared.codes, codes_with_copy

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        return prepared.weight_sums[rows]

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Scale the sums linearly from 0 for the smallest to 100 for the largest, in float64, and truncate."""
        low = raw_scores.item(raw_scores.argmin())
        high = raw_scores.item(raw_scores.argmax())
        if low == high:
            return np.zeros(len(raw_scores), np.int64)
        return (MAX_NODE_SCORE * ((raw_scores - low) / (high - low))).astype(np.int64)

    @override
    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        return int(prepared.weight_sums[row])

    @override
    def measured(self, prepared: _Prepared, view: View, row: int) -> str:
        return f"weight {self.raw(prepared, view, row)} from Pods nearby"


def _existing_terms(item: Item, view: View) -> CountedTerms:
    """Return the terms of existing Pods that match this Pod."""
    if not view.may_be_selected(item):
        return []
    return placed_terms_matching(item, view)


# --- the filter ---------------------------------------------------------------------------------------------------


def _filter_codes(
    item: Item,
    own: Affinities,
    existing_terms: CountedTerms,
    repelling_kept_places: Mapping[str, list[KeptRow]],
    view: View,
) -> Codes:
    """Return the code of each row.

    Each check writes into `codes`, over the code of an earlier one. So they run in the reverse of kube-scheduler's
    order, and a row ends up with the reason that kube-scheduler finds first.
    """
    codes = np.zeros(len(view.columns), np.uint8)
    _reject_for_existing_anti_affinity(codes, existing_terms, repelling_kept_places, view)
    _reject_for_own_anti_affinity(codes, own.repelled, view)
    if own.required:
        _reject_for_own_affinity(codes, own.required, item, view)
    return codes


def _reject_for_existing_anti_affinity(
    codes: Codes, existing_terms: CountedTerms, repelling_kept_places: Mapping[str, list[KeptRow]], view: View
) -> None:
    """Reject the domains that have a Pod whose required anti-affinity matches the new Pod."""
    for topology_key, kept_places in repelling_kept_places.items():
        codes[kept_domains(view, topology_key, kept_places)] = _EXISTING_ANTI_AFFINITY

    for placed, pods_per_node in existing_terms:
        if placed.role is TermRole.REPELS:
            is_occupied = _pods_in_domain_of_row(placed.term, pods_per_node, view) > 0
            codes[is_occupied] = _EXISTING_ANTI_AFFINITY


def _reject_for_own_anti_affinity(codes: Codes, terms: tuple[Term, ...], view: View) -> None:
    """Reject the domains that have a Pod which the new Pod's required anti-affinity matches."""
    for term in terms:
        pods_per_node = count_matching_pods((term,), view)
        is_occupied = _pods_in_domain_of_row(term, pods_per_node, view) > 0
        codes[is_occupied] = _ANTI_AFFINITY

        kept_places = kept_places_matching((term,), view)
        if kept_places:
            codes[kept_domains(view, term.topology_key, kept_places)] = _ANTI_AFFINITY


def _reject_for_own_affinity(codes: Codes, terms: tuple[Term, ...], item: Item, view: View) -> None:
    """Reject the Nodes that do not satisfy the new Pod's required affinity."""
    is_unsatisfied = ~_nodes_satisfying(terms, item, view)
    # A nominated Pod cannot satisfy the terms. But kube-scheduler first filters with that Pod on its Node, so it
    # reports an anti-affinity conflict there, if there is one. Keep that code.
    for row, _ in kept_places_matching(terms, view):
        if codes[row] != FEASIBLE:
            is_unsatisfied[row] = False
    codes[is_unsatisfied] = _AFFINITY


def _nodes_satisfying(terms: tuple[Term, ...], item: Item, view: View) -> Mask:
    """Return the Nodes that satisfy all required affinity terms."""
    pods_per_node = count_matching_pods(terms, view)
    has_all_keys = np.ones(len(view.columns), np.bool_)
    has_matching_neighbours = np.ones(len(view.columns), np.bool_)
    any_pod_matches = False
    for term in terms:
        domains = view.domains(term.topology_key)
        pods_per_domain = domains.sums(pods_per_node)
        any_pod_matches = any_pod_matches or bool(pods_per_domain.any())
        has_all_keys &= domains.present
        has_matching_neighbours &= domains.spread(pods_per_domain) > 0  # `spread` gives each row its domain's value

    is_first_of_its_set = not any_pod_matches and _matches_own_terms(item, terms, view)
    if is_first_of_its_set:
        return has_all_keys
    return has_all_keys & has_matching_neighbours


def _matches_own_terms(item: Item, terms: tuple[Term, ...], view: View) -> bool:
    return all(covers_namespace(term, item.namespace, view) and term.selector.matches(item.labels) for term in terms)


def _pods_in_domain_of_row(term: Term, pods_per_node: Int64s, view: View) -> Int64s:
    """Return for each row the number of Pods in its domain of the term's topology key."""
    return view.domains(term.topology_key).around(pods_per_node)


# --- matching terms with Pods -------------------------------------------------------------------------------------


def term_matches_pod(term: Term, item: Item, view: View) -> bool:
    """Whether the term selects the Pod, by its namespace and its labels."""
    return term.matches(item.namespace, namespace_labels(view, item.namespace), item.labels)


def covers_namespace(term: Term, namespace: str, view: View) -> bool:
    """Whether one of the new Pod's own terms covers a namespace.

    An unknown namespace is covered only if the term lists it by name or selects all namespaces. `term_matches_pod`
    differs in that: it treats an unknown namespace as one without labels, which a selector with NotIn matches too.
    """
    if namespace in term.namespaces or term.namespace_selector == EVERYTHING:
        return True
    labels = view.related(NAMESPACE, "", namespace)
    return labels is not None and term.namespace_selector.matches(labels)


def count_matching_pods(terms: tuple[Term, ...], view: View) -> Int64s:
    """Count the placed Pods on each Node that match all of the terms."""
    selector = reduce(and_, [term.selector for term in terms])

    # Without a namespace selector, the first term's list bounds the namespaces that all terms cover.
    first = terms[0]
    namespaces = first.namespaces if first.namespace_selector == NOTHING else view.namespaces(selector)
    covered = [namespace for namespace in namespaces if _all_cover_namespace(terms, namespace, view)]
    return view.counts(selector, *covered)


def _all_cover_namespace(terms: tuple[Term, ...], namespace: str, view: View) -> bool:
    return all(covers_namespace(term, namespace, view) for term in terms)


def placed_terms_matching(item: Item, view: View) -> CountedTerms:
    """Return the terms of placed Pods that match this Pod."""
    labels = item.labels
    namespace = item.namespace
    labels_of_namespace = namespace_labels(view, namespace)
    return view.terms_selecting(item, lambda placed: placed.term.matches(namespace, labels_of_namespace, labels))


def kept_places_matching(terms: tuple[Term, ...], view: View) -> list[KeptRow]:
    """Return the kept places whose recipient matches all of the terms, on Nodes that have the topology keys."""
    kept_places = []
    for row, recipient in view.kept_places:
        if all(term_matches_pod(term, recipient, view) and _has_topology_key(term, row, view) for term in terms):
            kept_places.append((row, recipient))
    return kept_places


def kept_places_repelling(item: Item, view: View) -> dict[str, list[KeptRow]]:
    """Return the kept places whose recipient's required anti-affinity matches this Pod, by topology key."""
    by_key: dict[str, list[KeptRow]] = {}
    for row, recipient in view.kept_places_with_effects:
        for term in needs_of(recipient).affinities.repelled:
            if term_matches_pod(term, item, view) and _has_topology_key(term, row, view):
                by_key.setdefault(term.topology_key, []).append((row, recipient))
    return by_key


def _has_topology_key(term: Term, row: int, view: View) -> bool:
    return bool(view.domains(term.topology_key).present[row])
