"""The score of PodTopologySpread, which follows the constraints with `whenUnsatisfiable: ScheduleAnyway`.

For each constraint, a Node gets a penalty: the number of matching Pods in its domain times log(number of domains + 2),
plus `maxSkew` - 1. The Node with the lowest sum of penalties scores best. The formulas are kube-scheduler's. Only the
domains of the Nodes that are being scored count for that number. There are three special cases:

- With the hostname as the key, each Node is a domain of its own, so its Pods need no summing.
- Under the Pod's own constraints or a profile's defaults, a Node that lacks any of the topology keys is ignored: it
  scores 0, and its Pods count for no domain.
- Under the built-in defaults, such a Node is scored. It only gets no penalty for the key that it lacks.
"""

import math
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.spec import PodNeeds
from berth_server.kinds.pod.model.spread import Spread
from berth_server.kinds.pod.plugins.nodes import Mask
from berth_server.kinds.pod.plugins.spread_counts import nodes_included_by_policies, nodes_with_all_keys
from berth_server.objects.frozen import Frozen
from berth_server.state.domains import ABSENT
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_Floats = NDArray[np.floating[Any]]

_IGNORED: Final = -1
"""In place of a penalty: the Node lacks a topology key, or the Pod has no ScheduleAnyway constraint. It scores 0."""


class SoftSpreads(Frozen):
    """The ScheduleAnyway constraints of one Pod, with their matching Pods."""

    spreads: tuple[Spread, ...]
    """The Pod's own constraints, or the defaults. The selectors of the defaults are placeholders."""
    pods_per_node: tuple[Int64s, ...]
    """For each constraint, the number of matching Pods on each row."""
    ignores_nodes_without_key: bool
    """Whether a Node that lacks a topology key is ignored. The built-in defaults skip only the missing key."""

    def penalties(self, needs: PodNeeds, view: View, rows: Rows) -> Int64s:
        """Return the sum of penalties of each row, or _IGNORED."""
        if not self.spreads:
            return np.full(len(rows), _IGNORED, np.int64)

        keys = tuple(spread.topology_key for spread in self.spreads)
        has_all_keys = view.facet(("labelled", keys), lambda _: nodes_with_all_keys(self.spreads, view))
        if not self.ignores_nodes_without_key or has_all_keys.all():
            return self._sum_penalties(needs, view, rows, counted_nodes=None)

        is_scored = has_all_keys[rows]
        penalties = np.full(len(rows), _IGNORED, np.int64)
        penalties[is_scored] = self._sum_penalties(needs, view, rows[is_scored], counted_nodes=has_all_keys)
        return penalties

    def _sum_penalties(self, needs: PodNeeds, view: View, rows: Rows, counted_nodes: Mask | None) -> Int64s:
        """Add up the penalties of all constraints. Only Pods on `counted_nodes` count; None means all."""
        sums = np.zeros(len(rows), np.float64)
        for spread, pods_per_node in zip(self.spreads, self.pods_per_node, strict=True):
            domains = _scored_domains(view, spread.topology_key)
            if spread.topology_key == HOSTNAME:
                penalties = _penalties_by_node(spread, pods_per_node, rows)
            else:
                is_counted = nodes_included_by_policies(spread, needs, view)
                if counted_nodes is not None:
                    is_counted = is_counted & counted_nodes
                penalties = _penalties_by_domain(spread, domains, pods_per_node, is_counted, rows)

            if domains.has_label is not None:
                # With the built-in defaults, a Node that lacks this key gets no penalty for it.
                penalties *= domains.has_label[rows]
            sums += penalties

        sums += 0.5  # the conversion to integers then rounds to the nearest
        return sums.astype(np.int64)

    def matching_pods_around(self, view: View, row: int) -> int:
        """Return the number of matching Pods in the Node's domains, summed over the constraints."""
        total = 0
        for spread, pods_per_node in zip(self.spreads, self.pods_per_node, strict=True):
            domains = view.domains(spread.topology_key)
            domain = int(domains.codes[row])
            if domain != ABSENT:
                total += int(domains.sums(pods_per_node)[domain])
        return total


def scores_from_penalties(penalties: Int64s) -> Int64s:
    """Scale the penalties so that the lowest scores 100, and the highest 100 * lowest / highest."""
    lowest = penalties.item(penalties.argmin())
    highest = penalties.item(penalties.argmax())
    if lowest == _IGNORED:
        # The ignored Nodes score 0, and the others are scaled among themselves.
        scores = np.zeros(len(penalties), np.int64)
        if highest != _IGNORED:
            is_scored = penalties != _IGNORED
            scores[is_scored] = scores_from_penalties(penalties[is_scored])
        return scores

    if lowest == highest:
        return np.full(len(penalties), MAX_NODE_SCORE, np.int64)
    return (highest + lowest - penalties) * MAX_NODE_SCORE // highest


class _ScoredDomains(Frozen):
    """The domains of a topology key. As in kube-scheduler's score, a missing label counts as the empty value."""

    code_of_row: Rows
    """The number of each row's domain."""
    code_limit: int
    """Every code is below this number."""
    has_label: Mask | None
    """The Nodes that have the label, or None if all have it."""
    domain_count: int
    """The number of domains that have a Node."""
    nodes_in_smallest_domain: int

    def count_distinct(self, codes: Rows) -> int:
        """Return the number of different domains in `codes`, which has one entry for each Node of a subset."""
        nodes_left_out = len(self.code_of_row) - len(codes)
        if nodes_left_out < self.nodes_in_smallest_domain:
            return self.domain_count  # no domain can have been left out entirely
        occurs = np.zeros(self.code_limit, np.bool_)
        occurs[codes] = True
        return int(np.count_nonzero(occurs))


def _penalties_by_node(spread: Spread, pods_per_node: Int64s, rows: Rows) -> _Floats:
    """Return the penalty of each of `rows`, for a constraint under which each Node is a domain of its own."""
    penalties: _Floats = pods_per_node.take(rows) * math.log(len(rows) + 2)
    penalties += spread.max_skew - 1
    return penalties


def _penalties_by_domain(
    spread: Spread, domains: _ScoredDomains, pods_per_node: Int64s, is_counted: Mask, rows: Rows
) -> _Floats:
    """Return the penalty of each of `rows`, from the matching Pods on the counted Nodes of its domain."""
    has_counted_pods = (pods_per_node != 0) & is_counted
    (occupied_rows,) = has_counted_pods.nonzero()
    pods_per_domain = np.bincount(
        domains.code_of_row[occupied_rows], weights=pods_per_node[occupied_rows], minlength=domains.code_limit
    )

    domain_of_row = domains.code_of_row.take(rows)
    penalty_per_pod = math.log(domains.count_distinct(domain_of_row) + 2)
    penalty_of_domain = pods_per_domain * penalty_per_pod + (spread.max_skew - 1)
    return penalty_of_domain.take(domain_of_row)


def _scored_domains(view: View, key: str) -> _ScoredDomains:
    return view.facet(("scored domains", key), lambda _: _compute_scored_domains(view, key))


def _compute_scored_domains(view: View, key: str) -> _ScoredDomains:
    domains = view.domains(key)
    # A Node without the label joins the domain of the empty value. If there is none, such Nodes get a new code.
    new_code = len(domains.values)
    code_without_label = domains.values.get("", new_code)
    code_of_row = np.where(domains.present, domains.codes, code_without_label).astype(np.intp)

    _, nodes_per_domain = np.unique(code_of_row, return_counts=True)
    return _ScoredDomains(
        code_of_row,
        code_limit=new_code + 1,
        has_label=None if domains.present.all() else domains.present,
        domain_count=len(nodes_per_domain),
        nodes_in_smallest_domain=min(nodes_per_domain.tolist(), default=0),
    )
