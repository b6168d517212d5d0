"""Filters and scores Nodes by a Pod's nodeSelector and node affinity."""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import (
    MAX_NODE_SCORE,
    ArgumentError,
    Codes,
    Configurable,
    LabelFilter,
    PreFilterRejection,
    WordedScore,
)
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.kinds.pod.model.node_selectors import (
    Mask,
    NodeTerm,
    any_term,
    compile_node_selector,
    names_its_nodes,
    preferred_nodes,
    term_rows,
)
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.untyped import REQUIRED_TERMS
from berth_server.kinds.pod.plugins.arguments import parse_argument
from berth_server.kinds.pod.plugins.base import KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by
from berth_server.objects.candidate import HOSTNAME
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_ADDED_AFFINITY = 2
"""The code of the reason AddedNodeAffinity."""


class _AddedAffinity(Frozen):
    """The schema of the argument `addedAffinity`. It only checks the names of the two fields."""

    required_during_scheduling_ignored_during_execution: Any = None
    preferred_during_scheduling_ignored_during_execution: Any = None


class _Prepared(Frozen):
    """The filter code of each row, and each row's sum of the weights of the preferred terms that it matches."""

    codes: Codes
    weights: Int64s


class NodeAffinity(KubeSchedulerMessages, Configurable, LabelFilter, IncrementalScore, WordedScore):
    """Filter: nodeSelector and required node affinity. Score: the sum of the weights of the preferred terms."""

    NAME: ClassVar[str] = "NodeAffinity"
    # Scores are relative to the best Node's.
    SCALED: ClassVar[bool] = True
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("NodeAffinity", "AddedNodeAffinity")
    MESSAGES: ClassVar[tuple[str, ...]] = (
        "node(s) didn't match Pod's node affinity/selector",
        "node(s) didn't match scheduler-enforced node affinity",
    )
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"addedAffinity": (), "onlyNodeNames": ()}

    def __init__(self, addedAffinity: Any = None, *, onlyNodeNames: object = False) -> None:  # noqa: N803 -- profile keys
        """`addedAffinity` is a node affinity that applies to every Pod, on top of its own.

        `onlyNodeNames` serves a profile of kube-scheduler that turns off this plugin's Filter but not its PreFilter.
        Only the Node names in `matchFields` are then checked, which still keeps a DaemonSet's Pod on its own Node.
        """
        self._only_names = parse_argument("onlyNodeNames", onlyNodeNames, bool)
        self.disabled_checks = (self.NAME,) if self._only_names else ()  # the framework lists it as a disabled filter

        parse_argument("addedAffinity", addedAffinity, _AddedAffinity)
        added = addedAffinity or {}
        faults = Faults()
        self._added_required = compile_node_selector(
            added.get(REQUIRED_TERMS), f"addedAffinity.{REQUIRED_TERMS}", faults
        )
        self._added_preferred = preferred_nodes(added, "addedAffinity", faults)
        if fault := faults.first():
            raise ArgumentError(fault.message)

    def rules_out(self, name: str, labels: Mapping[str, str]) -> bool:
        """Whether `addedAffinity` keeps every Pod off this Node."""
        if self._added_required is None or self._only_names:
            return False
        return not any(term.matches(name, labels) for term in self._added_required)

    @override
    def prepare(self, item: Item, view: View) -> _Prepared | None:
        """Evaluate the selector and all terms on every Node. Return None if there are none."""
        needs = needs_of(item)
        preferred = needs.preferred_nodes + self._added_preferred
        # `needs.selector` is the nodeSelector, and `needs.nodes` has the terms of the required node affinity.
        restricts_nodes = needs.selector or needs.nodes is not None or self._added_required is not None
        if not restricts_nodes and not preferred:
            return None

        return _Prepared(self._filter_codes(needs, view), _sum_weights(preferred, view))

    def _filter_codes(self, needs: PodNeeds, view: View) -> Codes:
        if self._only_names:
            return _reject_all_but(_nodes_named_by(view, needs.nodes or ()))

        codes = _reject_all_but(nodes_selected_by(view, needs))
        if self._added_required is not None:
            # kube-scheduler checks the added affinity first, so its code wins.
            codes[~any_term(view, self._added_required)] = _ADDED_AFFINITY
        return codes

    def pre_filter_rejection(self, item: Item, view: View) -> PreFilterRejection | None:
        """Refuse a Pod that is tied by name to Nodes which do not exist. Implements `PreFilterCheck`.

        Any other selector may match a Node of a group that an autoscaler has scaled to zero.
        """
        if self._only_names:
            return None  # the filter ignores labels
        needs = needs_of(item)
        is_tied_by_name = HOSTNAME in dict(needs.selector) or names_its_nodes(needs.nodes, HOSTNAME)
        if not is_tied_by_name or nodes_selected_by(view, needs).any():
            return None
        return PreFilterRejection("NodeAffinity", "no Node has the name and the labels that it selects")

    @override
    def class_key(self, item: Item) -> Hashable:
        needs = needs_of(item)
        return needs.selector, needs.nodes, needs.preferred_nodes

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows].copy()

    @override
    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        return prepared.weights[rows]

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Scale the sums so that the largest is 100, rounding down."""
        return self.scale(raw_scores, 0, int(raw_scores.max()))

    @override
    def scale(self, raw_scores: Int64s, low: int, high: int) -> Int64s:
        return raw_scores * MAX_NODE_SCORE // high if high else raw_scores

    @override
    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        return int(prepared.weights[row])

    @override
    def measured(self, prepared: _Prepared, view: View, row: int) -> str:
        return f"meets preferences of weight {self.raw(prepared, view, row)}"


def _sum_weights(preferred: Sequence[tuple[int, NodeTerm]], view: View) -> Int64s:
    weights = np.zeros(len(view.columns), np.int64)
    for weight, term in preferred:
        weights += weight * term_rows(view, term)
    return weights


def _reject_all_but(is_allowed: Mask) -> Codes:
    """Return the code of the reason NodeAffinity for each row that is not allowed. That code is 1, like True."""
    return (~is_allowed).astype(np.uint8)


def _nodes_named_by(view: View, terms: Sequence[NodeTerm]) -> Mask:
    """Return the Nodes that the terms name with `matchFields`. If some term names no Node, return all Nodes."""
    name_terms = [_only_required_names(term) for term in terms]
    if name_terms and all(term.names for term in name_terms):
        return any_term(view, name_terms)
    return np.ones(len(view.columns), np.bool_)


def _only_required_names(term: NodeTerm) -> NodeTerm:
    """Return the term with only its `matchFields` of the operator In."""
    return NodeTerm(names=tuple((name, must_equal) for name, must_equal in term.names if must_equal))
