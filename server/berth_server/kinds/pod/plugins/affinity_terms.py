"""Finds the Pods that inter-pod affinity terms match, for the plugin InterPodAffinity.

Matching goes both ways: the new Pod's terms match other Pods, and the terms of other Pods match the new Pod. The other
Pods are either placed on a Node, or still wait and have a kept place on one.
"""

from functools import reduce
from operator import and_

from berth_server.kinds.pod.model.affinity import PlacedTerm, Term
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.related import NAMESPACE, namespace_labels
from berth_server.objects.item import Item
from berth_server.objects.selectors import EVERYTHING, NOTHING
from berth_server.state.kept_places import KeptRow
from berth_server.state.pool import Int64s
from berth_server.state.view import View

CountedTerms = list[tuple[PlacedTerm, Int64s]]
"""Terms of placed Pods, each with the number of Pods that have the term on each Node."""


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
    for row, recipient in view.kept_places:
        if not recipient.effects:
            continue
        for term in needs_of(recipient).affinities.repelled:
            if term_matches_pod(term, item, view) and _has_topology_key(term, row, view):
                by_key.setdefault(term.topology_key, []).append((row, recipient))
    return by_key


def _has_topology_key(term: Term, row: int, view: View) -> bool:
    return bool(view.domains(term.topology_key).present[row])
