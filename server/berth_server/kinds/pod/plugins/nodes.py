"""Computes masks of the Nodes that a Pod selects and tolerates, from cached indexes of labels and taints.

A mask has one boolean per row, and a row is one Node. Many Nodes share a label value or a list of taints, so each
distinct value or list is evaluated once. `view.facet` caches a result until the labels or status of a Node change.
Tolerations are the only Pod field in a cache key here, and most Pods have the same tolerations.
"""

from collections.abc import Callable, Sequence
from typing import TypeVar

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_masks import any_term
from berth_server.kinds.pod.model.spec import PodNeeds
from berth_server.kinds.pod.model.taints import Taint, Toleration, first_untolerated
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import View

Mask = NDArray[np.bool_]
T = TypeVar("T")


class TaintSets(Frozen):
    """The distinct lists of taints in the pool."""

    codes: NDArray[np.intp]
    """intp[N]: the index in `sets` of each row's taints."""
    sets: tuple[tuple[Taint, ...], ...]


def taint_sets(view: View) -> TaintSets:
    """Return the distinct lists of taints, and which list each row has."""
    return view.facet("taints", _taint_sets)


def unschedulable(view: View) -> Mask:
    """Return which Nodes are cordoned."""
    return view.facet("unschedulable", _unschedulable)


def any_unschedulable(view: View) -> bool:
    """Return whether any Node is cordoned."""
    return view.facet(
        "any unschedulable", lambda candidates: any(facts_of(candidate).unschedulable for candidate in candidates)
    )


def by_taints(view: View, evaluate: Callable[[tuple[Taint, ...]], int]) -> Int64s:
    """Return the result of `evaluate` for the taints of each row."""
    sets = taint_sets(view)
    return np.array([evaluate(taints) for taints in sets.sets], np.int64)[sets.codes]


def tolerated(view: View, tolerations: tuple[Toleration, ...]) -> Mask:
    """Return the rows whose NoSchedule and NoExecute taints are all tolerated."""
    return view.facet(
        ("tolerated", tolerations),
        lambda _: by_taints(view, lambda taints: first_untolerated(taints, tolerations) is None).astype(np.bool_),
    )


def selected(view: View, needs: PodNeeds) -> Mask:
    """Return the rows that the Pod's node selector and required node affinity select."""
    mask = np.ones(len(view.columns), np.bool_)
    for key, value in needs.selector:
        domains = view.domains(key)
        # If no Node has the value, compare with -2, which is no Node's code. A Node without the label has -1.
        mask &= domains.codes == domains.values.get(value, -2)
    if needs.nodes is not None:
        mask &= any_term(view, needs.nodes)
    return mask


def conflicting(view: View, term_type: type[T], conflicts: Callable[[T], bool]) -> Mask:
    """Return the rows on which a placed Pod or the owner of a hold has a term for which `conflicts` is true.

    Only the entries of `Item.terms` of the type `term_type` are checked, such as host ports or inline disks.
    """
    taken = np.zeros(len(view.columns), np.bool_)
    for _, counts in view.terms(term_type, conflicts):
        taken |= counts > 0
    for row, other in view.holds:  # the waiting Pods for which a Node is kept
        taken[row] |= any(isinstance(term, term_type) and conflicts(term) for term in other.terms)
    return taken


def _taint_sets(candidates: Sequence[Candidate]) -> TaintSets:
    index: dict[tuple[Taint, ...], int] = {}
    codes = [index.setdefault(facts_of(candidate).taints, len(index)) for candidate in candidates]
    return TaintSets(np.array(codes, np.intp), tuple(index))


def _unschedulable(candidates: Sequence[Candidate]) -> Mask:
    return np.array([facts_of(candidate).unschedulable for candidate in candidates], np.bool_)
