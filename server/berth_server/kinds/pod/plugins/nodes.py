"""Computes masks of the Nodes that a Pod selects and tolerates, from cached indexes of labels and taints.

A mask has one boolean per row, and a row is one Node. Many Nodes share a label value or a list of taints, so each
distinct value or list is evaluated once. `view.facet` caches a result until the labels or status of a Node change.
Tolerations are the only Pod field in a cache key here, and most Pods have the same tolerations.
"""

from collections.abc import Callable, Sequence
from typing import Final, TypeVar

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_selectors import any_term
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.taints import NO_SCHEDULE, Taint, Toleration, first_untolerated
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import View

Mask = NDArray[np.bool_]
T = TypeVar("T")

_UNUSED_CODE: Final = -2
"""The code for a label value that no Node has. It is not -1, which a Node without the label has."""


class TaintSets(Frozen):
    """The distinct lists of taints in the pool."""

    codes: NDArray[np.intp]
    """intp[N]: the index in `sets` of each row's taints."""
    sets: tuple[tuple[Taint, ...], ...]


def taint_sets(view: View) -> TaintSets:
    """Return the distinct lists of taints, and which list each row has."""
    return view.facet("taints", _group_by_taints)


def unschedulable(view: View) -> Mask:
    """Return which Nodes are cordoned."""
    return view.facet("unschedulable", _cordoned_nodes)


def any_unschedulable(view: View) -> bool:
    """Return whether any Node is cordoned."""
    return view.facet("any unschedulable", _has_cordoned_node)


def evaluate_taints(view: View, evaluate: Callable[[tuple[Taint, ...]], int]) -> Int64s:
    """Return the result of `evaluate` for the taints of each row."""
    distinct = taint_sets(view)
    result_per_set = np.array([evaluate(taints) for taints in distinct.sets], np.int64)
    return result_per_set[distinct.codes]


def tolerated(view: View, tolerations: tuple[Toleration, ...]) -> Mask:
    """Return the rows whose NoSchedule and NoExecute taints are all tolerated."""
    return view.facet(("tolerated", tolerations), lambda _: _compute_tolerated(view, tolerations))


def _compute_tolerated(view: View, tolerations: tuple[Toleration, ...]) -> Mask:
    def are_all_tolerated(taints: tuple[Taint, ...]) -> bool:
        return first_untolerated(taints, tolerations) is None

    return evaluate_taints(view, are_all_tolerated).astype(np.bool_)


def nodes_selected_by(view: View, needs: PodNeeds) -> Mask:
    """Return the rows that the Pod's node selector and required node affinity select."""
    mask = np.ones(len(view.columns), np.bool_)
    for key, value in needs.selector:
        domains = view.domains(key)
        wanted_code = domains.values.get(value, _UNUSED_CODE)
        mask &= domains.codes == wanted_code
    affinity_effects = needs.nodes
    if affinity_effects is not None:
        mask &= any_term(view, affinity_effects)
    return mask


def daemon_candidates(item: Item, view: View, *, is_running: bool = False) -> list[int]:
    """Return the rows of the candidates on which a DaemonSet would create the item, or keep one that `is_running`.

    The DaemonSet controller considers only the node selector, node affinity and taints, and not whether the Pod fits.
    """
    if item.kind != POD:
        return list(range(len(view.columns)))  # only Pods have such rules
    needs = needs_of(item)
    tolerations = needs.tolerations
    if is_running:
        # A NoSchedule taint prevents a new Pod, but removes none that runs.
        tolerations = (Toleration(key="", operator="Exists", value="", effect=NO_SCHEDULE), *tolerations)
    is_eligible = nodes_selected_by(view, needs) & tolerated(view, tolerations)
    rows: list[int] = np.flatnonzero(is_eligible).tolist()
    return rows


def nodes_with_conflict(view: View, effect_type: type[T], conflicts: Callable[[T], bool]) -> Mask:
    """Return the rows on which a placed Pod, or one with a kept place, has an effect that `conflicts`.

    Only the entries of `Item.effects` of the type `effect_type` are checked, such as host ports or inline disks.
    """
    taken = np.zeros(len(view.columns), np.bool_)
    for _, counts in view.effects(effect_type, conflicts):
        taken |= counts > 0
    for row, other in view.kept_places:  # the waiting Pods for which a Node is kept
        taken[row] |= any(isinstance(effect, effect_type) and conflicts(effect) for effect in other.effects)
    return taken


def _group_by_taints(nodes: Sequence[Candidate]) -> TaintSets:
    # A list of taints that has not been seen yet gets the next free code.
    code_of_taints: dict[tuple[Taint, ...], int] = {}
    codes = [code_of_taints.setdefault(facts_of(node).taints, len(code_of_taints)) for node in nodes]
    return TaintSets(np.array(codes, np.intp), tuple(code_of_taints))


def _cordoned_nodes(nodes: Sequence[Candidate]) -> Mask:
    return np.array([facts_of(node).unschedulable for node in nodes], np.bool_)


def _has_cordoned_node(nodes: Sequence[Candidate]) -> bool:
    return any(facts_of(node).unschedulable for node in nodes)
