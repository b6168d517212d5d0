"""Spreads matching Pods across topology domains such as zones, as kube-scheduler's PodTopologySpread does.

A *hard* constraint (DoNotSchedule) filters. With the Pod added, the Node's domain may have at most `maxSkew` more
matching Pods than the emptiest domain. With 2, 2 and 1 Pods in three zones and `maxSkew: 1`, only the third zone is
feasible. If there are fewer domains than `minDomains`, the emptiest counts as 0.

A *soft* constraint (ScheduleAnyway) scores. A Node's penalty is the number of matching Pods in its domain times
log(number of domains + 2), plus `maxSkew` - 1.

The constraint's `nodeAffinityPolicy` and `nodeTaintsPolicy` decide which Nodes are *included* in the counts. A Pod
without constraints gets the defaults of `default_spread`. A row is one Node.
"""

import math
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import MAX_NODE_SCORE, ArgumentError, Codes, Configurable, Score
from berth_server.framework.fast_paths import Skippable
from berth_server.kinds.pod.model.affinity import HOSTNAME, Spread, TermOwner, parse_spreads
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.taints import IGNORES_PREEMPTING
from berth_server.kinds.pod.plugins.default_spread import SYSTEM_DEFAULTS, default_selector, with_required_defaults
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import SELECTORS, TARGETS
from berth_server.kinds.pod.plugins.nodes import Mask, selected, tolerated
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.selectors import Selector
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

# The filter's codes: the positions in REASONS, counted from 1. A feasible row has the code 0.
_MISSING_LABEL = 1
_SKEWED = 2
_IGNORED = -1
"""In place of a penalty: the Node lacks a topology key, or the Pod has no soft constraint. It scores 0."""
_WORDS = "node(s) didn't match pod topology spread constraints"


class _Spreading(Frozen):
    """The Pod's spread constraints, evaluated on every row."""

    codes: Codes
    """The filter results of the DoNotSchedule constraints."""
    needs: PodNeeds
    """The Pod's needs, with the profile's default DoNotSchedule constraints if those apply."""
    soft: tuple[Spread, ...]
    """The ScheduleAnyway constraints: the Pod's own, or the defaults, whose selectors are placeholders."""
    needs_every_key: bool
    """Whether a Node that lacks a topology key scores 0. The built-in defaults skip only the missing key."""
    counts: tuple[Int64s, ...]
    """For each ScheduleAnyway constraint, the number of matching Pods on each row."""


class _Scope(Frozen):
    """The Nodes that a DoNotSchedule constraint counts. They depend only on labels and taints."""

    included: Mask
    domains: Rows
    """The codes of the domains that have an included Node."""
    unlabelled: Rows
    """The Nodes that lack the topology key."""


class _ScoredDomains(Frozen):
    """The domains of a topology key, for scoring. As in kube-scheduler, a missing label counts as the empty value."""

    codes: Rows
    """The number of each row's domain."""
    size: int
    """An upper bound: every code is below it."""
    present: Mask | None
    """The Nodes that have the label, or None if all have it."""
    count: int
    """The number of domains that have a Node."""
    smallest: int
    """The number of Nodes in the smallest of those domains."""

    def count_among(self, codes: Rows) -> int:
        """Return the number of different domains in `codes`, which has one entry for each Node of a subset."""
        if len(self.codes) - len(codes) < self.smallest:
            return self.count  # too few Nodes are left out to empty a domain
        occurs = np.zeros(self.size, np.bool_)
        occurs[codes] = True
        return int(np.count_nonzero(occurs))


class PodTopologySpread(Flat, Configurable, Skippable, Score):
    """Filter: rejects Nodes that would violate a constraint. Score: domains with fewer matching Pods are better."""

    NAME: ClassVar[str] = "PodTopologySpread"
    ROW_LOCAL: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = ("MissingTopologyLabel", "TopologySpread")
    MESSAGES: ClassVar[tuple[str, ...]] = (f"{_WORDS} (missing required label)", _WORDS)
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("TopologySpread",)
    HINTS: ClassVar[QueueingHints] = {"MissingTopologyLabel": SELECTORS, "TopologySpread": TARGETS}

    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"defaultConstraints": ()}

    def __init__(self, defaultConstraints: object = None) -> None:  # noqa: N803 -- the name in kube-scheduler's profiles
        """`defaultConstraints` replaces the built-in constraints for the Pods that have none of their own."""
        self._hard, self._soft = (
            ((), SYSTEM_DEFAULTS) if defaultConstraints is None else _configured(defaultConstraints)
        )
        # With hard defaults, a later Pod can invalidate the place of a Pod that has no constraints of its own.
        self.couples_items = bool(self._hard)

    @override
    def with_defaults(self, item: Item, view: View) -> Item:
        return with_required_defaults(item, view, self._hard) if self._hard else item

    @override
    def prepare(self, item: Item, view: View) -> _Spreading | None:
        """Count the matching Pods of every constraint."""
        needs = needs_of(item)
        if needs.spreads or needs.preferred_spreads:
            counts = tuple(_count(spread.selector, item, view) for spread in needs.preferred_spreads)
            codes = _filter_codes(needs, item, view)
            return _Spreading(codes, needs, soft=needs.preferred_spreads, needs_every_key=True, counts=counts)
        # The Pod has no constraints of its own. The defaults apply if a Service or a controller gives them a selector.
        selector = default_selector(item, view) if self._hard or self._soft else None
        if selector is None:
            return None
        if self._hard:
            needs = replace(needs, spreads=tuple(replace(spread, selector=selector) for spread in self._hard))
        soft = self._soft
        # All default constraints have the same selector, and so the same counts.
        counts = (_count(selector, item, view),) * len(soft) if soft else ()
        needs_every_key = soft is not SYSTEM_DEFAULTS
        return _Spreading(_filter_codes(needs, item, view), needs, soft, needs_every_key, counts)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the constraints and the Pod fields that affect their counts, or None if it has no constraints.

        Default ScheduleAnyway constraints do not count: they reject no Node, and this plugin's scores are never cached.
        """
        needs = needs_of(item)
        if not needs.spreads and not needs.preferred_spreads and not self._hard:
            return None
        own = (needs.spreads, needs.preferred_spreads, item.namespace, frozenset(item.labels.items()))
        # The controller matters only as the source of the default constraints' selector.
        return own, needs.selector, needs.nodes, needs.tolerations, needs.controller if self._hard else None

    @override
    def can_reject(self, prepared: _Spreading) -> bool:
        return bool(prepared.needs.spreads)

    @override
    def filter(self, prepared: _Spreading, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def score(self, prepared: _Spreading, view: View, rows: Rows) -> Int64s:
        """Return each Node's penalty, summed over the ScheduleAnyway constraints. Lower is better.

        A Node that lacks one of the topology keys gets -1.
        """
        spreads = prepared.soft
        if not spreads:
            return np.full(len(rows), _IGNORED, np.int64)
        keys = tuple(spread.topology_key for spread in spreads)
        labelled = view.facet(("labelled", keys), lambda _: _labelled(spreads, view))
        ignores_some = prepared.needs_every_key and not labelled.all()
        scored_rows = rows[labelled[rows]] if ignores_some else rows
        sums = np.zeros(len(scored_rows), np.float64)
        for spread, counts in zip(spreads, prepared.counts, strict=True):
            domains = _scored_domains(view, spread.topology_key)
            if spread.topology_key == HOSTNAME:
                # Each Node is its own domain, so the counts need not be added up.
                penalties = counts.take(scored_rows) * math.log(len(scored_rows) + 2)
                penalties += spread.max_skew - 1
            else:
                counted = _included(spread, prepared.needs, view)
                if ignores_some:
                    counted = counted & labelled
                penalties = _by_domain(spread, domains, counts, counted, scored_rows)
            if domains.present is not None:
                # With the built-in defaults, a Node that lacks this key gets no penalty for it.
                penalties *= domains.present[scored_rows]
            sums += penalties
        sums += 0.5  # the conversion to integers then rounds to the nearest
        if not ignores_some:
            return sums.astype(np.int64)
        scores = np.full(len(rows), _IGNORED, np.int64)
        scores[labelled[rows]] = sums
        return scores

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Scale the sums so that the smallest scores 100. A Node that lacks a topology key scores 0."""
        low = keys.item(keys.argmin())
        high = keys.item(keys.argmax())
        if low == _IGNORED:
            known = keys != _IGNORED
            scores = np.zeros(len(keys), np.int64)
            if high != _IGNORED:
                scores[known] = self.normalize(keys[known])
            return scores
        if low == high:
            return np.full(len(keys), MAX_NODE_SCORE, np.int64)
        # kube-scheduler's formula: the smallest penalty scores 100, and the largest 100 * low / high.
        return (high + low - keys) * MAX_NODE_SCORE // high

    @override
    def raw(self, prepared: _Spreading, view: View, row: int) -> int:
        """Return the matching Pods in the Node's domains, summed over the preferred constraints."""
        return sum(
            int(view.domains(spread.topology_key).sums(counts)[code])
            for spread, counts in zip(prepared.soft, prepared.counts, strict=True)
            if (code := int(view.domains(spread.topology_key).codes[row])) >= 0  # the Node has the label
        )


def domain_counts(spread: Spread, item: Item, view: View) -> dict[str, int]:
    """Return the number of matching Pods in each domain that a DoNotSchedule constraint counts."""
    domains = view.domains(spread.topology_key)
    scope = _scope(spread, needs_of(item), view)
    sums = domains.sums(_count(spread.selector, item, view), scope.included).tolist()
    counted = set(scope.domains.tolist())
    return {value: int(sums[code]) for value, code in domains.values.items() if code in counted}


def _filter_codes(needs: PodNeeds, item: Item, view: View) -> Codes:
    """Return each row's code under the DoNotSchedule constraints."""
    codes = np.zeros(len(view.columns), np.uint8)
    # Iterate in reverse, so that the Pod's first failing constraint sets the reason.
    for spread in reversed(needs.spreads):
        domains = view.domains(spread.topology_key)
        scope = _scope(spread, needs, view)
        sums = domains.sums(_count(spread.selector, item, view), scope.included)
        has_min_domains = len(scope.domains) >= spread.min_domains
        least = _least(sums, scope) if has_min_domains else 0
        # Give each row the count of its domain.
        counts = domains.spread(sums)
        for row, count in _held(spread, item, view).items():
            if scope.included[row]:
                # As with nominated Pods in kube-scheduler, the owners of holds count only when their own Node is
                # evaluated. They can also raise the minimum, which is subtracted from this row's count.
                raised = sums.copy()
                raised[domains.codes[row]] += count
                rise_of_least = _least(raised, scope) - least if has_min_domains else 0
                counts[row] += count - rise_of_least
        # The Pod itself adds 1 to its domain if it matches the selector.
        own_count = 1 if spread.selector.matches(item.labels) else 0
        np.putmask(codes, counts > spread.max_skew + least - own_count, _SKEWED)
        codes[scope.unlabelled] = _MISSING_LABEL
    return codes


def _scope(spread: Spread, needs: PodNeeds, view: View) -> _Scope:
    """Return the Nodes that a DoNotSchedule constraint counts. They must have the keys of all such constraints."""

    def compute(_candidates: object) -> _Scope:
        domains = view.domains(spread.topology_key)
        included = _labelled(needs.spreads, view) & _included(spread, needs, view)
        return _Scope(included, np.unique(domains.codes[included]).astype(np.intp), np.flatnonzero(~domains.present))

    keys = tuple(spread.topology_key for spread in needs.spreads)
    # The cache key has a field of the Pod only if the constraint's policy reads that field.
    policies = spread.honors_affinity and (needs.selector, needs.nodes), spread.honors_taints and needs.tolerations
    return view.facet(("spread scope", spread.topology_key, keys, policies), compute)


def _least(sums: Int64s, scope: _Scope) -> int:
    """Return the number of matching Pods in the emptiest counted domain. `sums` has that number for each domain."""
    counted = sums.take(scope.domains)
    return counted.item(counted.argmin())


def _held(spread: Spread, item: Item, view: View) -> Mapping[int, int]:
    """Count, by row, the waiting Pods that have a hold there and match the constraint's selector."""
    rows = [
        row for row, other in view.holds if other.namespace == item.namespace and spread.selector.matches(other.labels)
    ]
    return Counter(rows) if rows else {}


def _count(selector: Selector, item: Item, view: View) -> Int64s:
    """Count the matching Pods of the Pod's namespace on each row. Terminating Pods do not count."""
    return view.counts(selector, item.namespace, leaving=False)


def _labelled(spreads: Sequence[Spread], view: View) -> Mask:
    """Return the Nodes that have every topology key."""
    mask = np.ones(len(view.columns), np.bool_)
    for spread in spreads:
        mask &= view.domains(spread.topology_key).present
    return mask


def _included(spread: Spread, needs: PodNeeds, view: View) -> Mask:
    """Return the Nodes whose Pods are counted under the constraint's node inclusion policies."""
    mask = selected(view, needs) if spread.honors_affinity else np.ones(len(view.columns), np.bool_)
    if spread.honors_taints:
        # The taint with which Berth guards a Node during a preemption does not remove the Node from the counts.
        mask &= tolerated(view, (*needs.tolerations, IGNORES_PREEMPTING))
    return mask


def _scored_domains(view: View, key: str) -> _ScoredDomains:
    def compute(_candidates: object) -> _ScoredDomains:
        domains = view.domains(key)
        present = domains.present
        size = len(domains.values)
        # A Node without the label joins the domain of the empty value. If there is none, such Nodes get a new code.
        codes = np.where(present, domains.codes, domains.values.get("", size)).astype(np.intp)
        _, nodes_per_domain = np.unique(codes, return_counts=True)
        return _ScoredDomains(
            codes,
            size=size + 1,
            present=None if present.all() else present,
            count=len(nodes_per_domain),
            smallest=min(nodes_per_domain.tolist(), default=0),
        )

    return view.facet(("scored domains", key), compute)


def _by_domain(
    spread: Spread, domains: _ScoredDomains, counts: Int64s, counted: Mask, rows: Rows
) -> NDArray[np.floating[Any]]:
    """Return the penalty of each of `rows`, from the matching Pods on the `counted` Nodes of its domain."""
    occupied = ((counts != 0) & counted).nonzero()[0]
    sums = np.bincount(domains.codes[occupied], weights=counts[occupied], minlength=domains.size)
    row_domains = domains.codes.take(rows)
    weight = math.log(domains.count_among(row_domains) + 2)
    return (sums * weight + (spread.max_skew - 1)).take(row_domains)


def _configured(raw: object) -> tuple[tuple[Spread, ...], tuple[Spread, ...]]:
    """Parse the argument `defaultConstraints` into its hard and its soft constraints. Raises ArgumentError."""
    faults = Faults()
    # Default constraints belong to no Pod, so their owner has neither a namespace nor labels.
    hard, soft = parse_spreads(raw, TermOwner("", {}), faults, "defaultConstraints")
    if fault := faults.first():
        raise ArgumentError(f"{fault.path}: not a valid topology spread constraint ({fault.message})")
    if any(spread.selector.requirements is not None for spread in (*hard, *soft)):
        raise ArgumentError("defaultConstraints: remove labelSelector; each Pod's Services and controller provide it")
    return hard, soft
