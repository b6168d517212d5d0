"""Spreads matching Pods across topology domains such as zones, as kube-scheduler's PodTopologySpread does.

A hard constraint (DoNotSchedule) rejects Nodes, which `spread_filter` computes. A soft constraint (ScheduleAnyway) only
ranks Nodes, which `spread_score` computes. This file decides which constraints apply: a Pod without any of its own gets
the profile's defaults, with the selector that `default_spread` finds.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import ClassVar

from typing_extensions import override

from berth_server.framework.contracts import ArgumentError, Codes, Configurable, PreferenceScore, Score
from berth_server.framework.fast_paths import Skippable
from berth_server.kinds.pod.model.affinity import DeclaringPod
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.spread import Spread, parse_spreads
from berth_server.kinds.pod.plugins.default_spread import SYSTEM_DEFAULTS, default_selector, with_required_defaults
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import NEIGHBOURS_CHANGED, SELECTORS_CHANGED
from berth_server.kinds.pod.plugins.spread_counts import matching_pods_per_node
from berth_server.kinds.pod.plugins.spread_filter import REASONS, spread_filter_codes
from berth_server.kinds.pod.plugins.spread_score import SoftSpreads, scores_from_penalties
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_MESSAGE = "node(s) didn't match pod topology spread constraints"


class _Spreading(Frozen):
    """The Pod's spread constraints, evaluated on every row."""

    needs: PodNeeds
    """The Pod's needs. `needs.spreads` has the hard constraints: the Pod's own, or the defaults."""
    codes: Codes
    """The filter results of the hard constraints."""
    soft: SoftSpreads


class PodTopologySpread(Flat, Configurable, Skippable, Score, PreferenceScore):
    """Filter: rejects Nodes that would violate a constraint. Score: domains with fewer matching Pods are better."""

    NAME: ClassVar[str] = "PodTopologySpread"
    ROW_LOCAL: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 2
    REASONS: ClassVar[tuple[str, ...]] = REASONS
    MESSAGES: ClassVar[tuple[str, ...]] = (f"{_MESSAGE} (missing required label)", _MESSAGE)
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("TopologySpread",)
    HINTS: ClassVar[QueueingHints] = {"MissingTopologyLabel": SELECTORS_CHANGED, "TopologySpread": NEIGHBOURS_CHANGED}

    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {"defaultConstraints": ()}

    def __init__(self, defaultConstraints: object = None) -> None:  # noqa: N803 -- the name in kube-scheduler's profiles
        """`defaultConstraints` replaces the built-in constraints for the Pods that have none of their own."""
        self._hard_defaults, self._soft_defaults = _parse_default_constraints(defaultConstraints)
        # With hard defaults, a later Pod can invalidate the place of a Pod that has no constraints of its own.
        self.couples_items = bool(self._hard_defaults)

    @override
    def with_defaults(self, item: Item, view: View) -> Item:
        if not self._hard_defaults:
            return item
        return with_required_defaults(item, view, self._hard_defaults)

    @override
    def prepare(self, item: Item, view: View) -> _Spreading | None:
        """Count the matching Pods of every constraint. Return None if no constraint applies."""
        needs = needs_of(item)
        if needs.spreads or needs.preferred_spreads:
            return _prepare_own_constraints(needs, item, view)
        if self._hard_defaults or self._soft_defaults:
            return self._prepare_defaults(item, view)
        return None

    def _prepare_defaults(self, item: Item, view: View) -> _Spreading | None:
        """Evaluate the default constraints. They apply only if a Service or a controller gives them a selector."""
        selector = default_selector(item, view)
        if selector is None:
            return None

        needs = needs_of(item)
        if self._hard_defaults:
            hard = tuple(replace(spread, selector=selector) for spread in self._hard_defaults)
            needs = replace(needs, spreads=hard)

        pods_per_node: tuple[Int64s, ...] = ()
        if self._soft_defaults:
            # All default constraints have the same selector, and so the same counts.
            pods_per_node = (matching_pods_per_node(selector, item, view),) * len(self._soft_defaults)
        are_built_in = self._soft_defaults is SYSTEM_DEFAULTS
        soft = SoftSpreads(self._soft_defaults, pods_per_node, ignores_nodes_without_key=not are_built_in)
        return _Spreading(needs, spread_filter_codes(needs, item, view), soft)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the constraints and the Pod fields that affect their counts, or None if it has no constraints.

        Soft defaults do not count: they reject no Node, and this plugin's scores are never cached.
        """
        needs = needs_of(item)
        if not needs.spreads and not needs.preferred_spreads and not self._hard_defaults:
            return None

        constraints = (needs.spreads, needs.preferred_spreads, item.namespace, frozenset(item.labels.items()))
        # The controller matters only as the source of the default constraints' selector.
        controller = needs.controller if self._hard_defaults else None
        return constraints, needs.selector, needs.nodes, needs.tolerations, controller

    @override
    def can_reject(self, prepared: _Spreading) -> bool:
        return bool(prepared.needs.spreads)

    @override
    def filter(self, prepared: _Spreading, view: View, rows: Rows | slice) -> Codes:
        return prepared.codes[rows]

    @override
    def score(self, prepared: _Spreading, view: View, rows: Rows) -> Int64s:
        """Return each Node's penalty. Lower is better."""
        return prepared.soft.penalties(prepared.needs, view, rows)

    @override
    def has_preference(self, item: Item) -> bool:
        """Whether the Pod has soft constraints of its own."""
        return bool(needs_of(item).preferred_spreads)

    @override
    def preference(self, prepared: _Spreading, item: Item, view: View, rows: Rows) -> Int64s:
        """Return the scores. No default applies to such a Pod."""
        return self.normalize(self.score(prepared, view, rows))

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        return scores_from_penalties(raw_scores)

    @override
    def raw(self, prepared: _Spreading, view: View, row: int) -> int:
        return prepared.soft.matching_pods_around(view, row)


def _prepare_own_constraints(needs: PodNeeds, item: Item, view: View) -> _Spreading:
    pods_per_node = tuple(matching_pods_per_node(spread.selector, item, view) for spread in needs.preferred_spreads)
    soft = SoftSpreads(needs.preferred_spreads, pods_per_node, ignores_nodes_without_key=True)
    return _Spreading(needs, spread_filter_codes(needs, item, view), soft)


def _parse_default_constraints(raw: object) -> tuple[tuple[Spread, ...], tuple[Spread, ...]]:
    """Parse the argument `defaultConstraints` into its hard and its soft constraints. Raises ArgumentError."""
    if raw is None:
        return (), SYSTEM_DEFAULTS

    faults = Faults()
    # Default constraints belong to no Pod, so their owner has neither a namespace nor labels.
    hard, soft = parse_spreads(raw, DeclaringPod("", {}), faults, "defaultConstraints")
    if fault := faults.first():
        raise ArgumentError(f"{fault.path}: not a valid topology spread constraint ({fault.message})")
    if any(spread.selector.requirements is not None for spread in (*hard, *soft)):
        raise ArgumentError("defaultConstraints: remove labelSelector; each Pod's Services and controller provide it")
    return hard, soft
