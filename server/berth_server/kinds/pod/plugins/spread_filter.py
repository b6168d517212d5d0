"""The filter of PodTopologySpread, which enforces the constraints with `whenUnsatisfiable: DoNotSchedule`.

With the Pod added, the Node's domain may have at most `maxSkew` more matching Pods than the emptiest domain. With 2, 2
and 1 Pods in three zones and `maxSkew: 1`, only the third zone is feasible. Kubernetes calls the number of Pods in the
emptiest domain the global minimum. It counts as 0 if there are fewer domains than `minDomains`.

Not every Node counts for its domain: see `_Scope`. A Node that lacks the topology key is rejected for that reason.

A waiting Pod that has a kept place on a Node counts only while that Node is evaluated, as a nominated Pod does in
kube-scheduler. With a kept place in the third zone above, its Node sees 2, 2 and 2 Pods. All other Nodes see 2, 2 and
1.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

import numpy as np

from berth_server.framework.contracts import Codes
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.spread import Spread
from berth_server.kinds.pod.plugins.nodes import Mask
from berth_server.kinds.pod.plugins.spread_counts import (
    matching_pods_per_node,
    nodes_included_by_policies,
    nodes_with_all_keys,
)
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

REASONS: Final = ("MissingTopologyLabel", "TopologySpread")
# A rejection code is a position in REASONS, counted from 1.
_MISSING_LABEL: Final = 1
_SKEWED: Final = 2


class _Scope(Frozen):
    """The Nodes and domains that a constraint counts. They depend only on labels and taints."""

    is_counted: Mask
    """The Nodes that the constraint's policies include, and that have the keys of all DoNotSchedule constraints."""
    counted_domains: Rows
    """The codes of the domains that have a counted Node."""
    unlabelled_rows: Rows
    """The Nodes that lack the constraint's topology key."""


def spread_filter_codes(needs: PodNeeds, item: Item, view: View) -> Codes:
    """Return the code of each row under the constraints `needs.spreads`."""
    codes = np.zeros(len(view.columns), np.uint8)
    # Each constraint overwrites the codes so far. The Pod's first failing one must set the reason, so it comes last.
    for spread in reversed(needs.spreads):
        scope = _scope_of(spread, needs, view)
        np.putmask(codes, _nodes_above_max_skew(spread, scope, item, view), _SKEWED)
        codes[scope.unlabelled_rows] = _MISSING_LABEL
    return codes


def domain_counts(spread: Spread, item: Item, view: View) -> dict[str, int]:
    """Return the number of matching Pods in each domain that a constraint counts, by the label's value."""
    domains = view.domains(spread.topology_key)
    scope = _scope_of(spread, needs_of(item), view)
    pods_per_domain = _pods_per_domain(spread, scope, item, view).tolist()
    counted_domains = set(scope.counted_domains.tolist())
    return {value: int(pods_per_domain[code]) for value, code in domains.values.items() if code in counted_domains}


def _nodes_above_max_skew(spread: Spread, scope: _Scope, item: Item, view: View) -> Mask:
    """Return the Nodes on which the Pod would exceed `maxSkew`."""
    domains = view.domains(spread.topology_key)
    pods_per_domain = _pods_per_domain(spread, scope, item, view)
    minimum = _global_minimum(spread, scope, pods_per_domain)
    pods_in_domain_of_row = domains.spread(pods_per_domain)  # copies each domain's count to its rows

    # Add the waiting Pods that have a kept place, each to its own row only.
    for row, recipients in _recipients_by_row(spread, item, view).items():
        if not scope.is_counted[row]:
            continue
        with_recipients = pods_per_domain.copy()
        with_recipients[domains.codes[row]] += recipients
        # They can also raise the minimum for this row. All rows are compared with one minimum below, so the rise is
        # subtracted from the row's count instead.
        rise_of_minimum = _global_minimum(spread, scope, with_recipients) - minimum
        pods_in_domain_of_row[row] += recipients - rise_of_minimum

    most_allowed = minimum + spread.max_skew
    if spread.selector.matches(item.labels):
        most_allowed -= 1  # the Pod itself will count in its domain
    return pods_in_domain_of_row > most_allowed


def _pods_per_domain(spread: Spread, scope: _Scope, item: Item, view: View) -> Int64s:
    """Return the number of matching Pods on the counted Nodes of each domain, indexed by the domain's code."""
    pods_per_node = matching_pods_per_node(spread.selector, item, view)
    return view.domains(spread.topology_key).sums(pods_per_node, scope.is_counted)


def _global_minimum(spread: Spread, scope: _Scope, pods_per_domain: Int64s) -> int:
    if len(scope.counted_domains) < spread.min_domains:
        return 0
    counts = pods_per_domain.take(scope.counted_domains)
    return counts.item(counts.argmin())


def _recipients_by_row(spread: Spread, item: Item, view: View) -> Mapping[int, int]:
    """Count, by row, the waiting Pods that have a kept place there and match the constraint's selector."""
    rows = []
    for row, recipient in view.kept_places:
        if recipient.namespace == item.namespace and spread.selector.matches(recipient.labels):
            rows.append(row)
    return Counter(rows) if rows else {}


def _scope_of(spread: Spread, needs: PodNeeds, view: View) -> _Scope:
    """Return the scope of a constraint, from a cache."""
    all_keys = tuple(constraint.topology_key for constraint in needs.spreads)
    # So that more Pods share an entry, the cache key has a field of the Pod only if a policy reads that field.
    affinity = (needs.selector, needs.nodes) if spread.honors_affinity else None
    tolerations = needs.tolerations if spread.honors_taints else None
    cache_key = ("spread scope", spread.topology_key, all_keys, affinity, tolerations)
    return view.facet(cache_key, lambda _: _compute_scope(spread, needs, view))


def _compute_scope(spread: Spread, needs: PodNeeds, view: View) -> _Scope:
    domains = view.domains(spread.topology_key)
    is_counted = nodes_with_all_keys(needs.spreads, view) & nodes_included_by_policies(spread, needs, view)
    has_label = domains.present
    return _Scope(
        is_counted,
        counted_domains=np.unique(domains.codes[is_counted]).astype(np.intp),
        unlabelled_rows=np.flatnonzero(~has_label),
    )
