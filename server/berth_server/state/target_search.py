"""Finds and counts the placed items that a view sees, for affinity, topology spread, host ports and claims.

Every result has the same parts: the targets of the live state, plus those that a trial has placed, minus those that the
trial has removed. The item that is being placed is left out, so that a reserved Pod with anti-affinity to its own
labels does not reject its own Node.

A `Query` says which targets count, such as those that match a selector (`Selected`) or have an effect (`Having`). Its
`weight` is what one target adds to a count.

Plugins reach these queries through the methods of `View`.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen
from berth_server.objects.selectors import Selector
from berth_server.state.occupancy import Occupancy, Scope
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.row_counts import Having, OfTypes, Query, Selected, row_counts
from berth_server.state.targets import NamespacedEffect, Target, Targets
from berth_server.state.view_sources import Overlay, SharedState

# The counts of each source are cached under a name of their own.
_IN_STATE: Final = "in the state"
_ADDED: Final = "added by a trial"
_REMOVED: Final = "removed by a trial"

_EffectChange = tuple[str, Hashable, int]
"""A candidate's UID, an effect, and the amount by which the count of that effect changes there."""


class FoundTargets(Frozen):
    """The result of a search for affinity targets."""

    rows: NDArray[np.intp]
    """The rows of this pool that have a target, in ascending order."""
    anywhere: bool
    """Whether any known candidate has a target, in any pool of this kind and namespace."""


class TargetSearch(Frozen):
    """The targets as one view sees them. "The item" is the one for which the view was made."""

    state: SharedState
    pool: Pool
    columns: Columns
    overlay: Overlay | None
    """The changes of a trial, or None outside a trial."""
    scope: Scope
    """The item's kind and namespace."""
    targets_in_scope: Targets
    """The state's targets of that kind and namespace."""
    own_targets: Mapping[str, Target]
    """The item's own entries in `targets_in_scope`, by candidate UID: where it is assigned, and where it is reserved.

    Where a trial has placed the item is in `overlay.own_targets`.
    """

    # --- finding the candidates that have a target in the item's namespace ----------------------------------------

    def find_by_selector(self, selector: Selector) -> FoundTargets:
        """Find the targets that match `selector`."""
        candidate_uids = self.targets_in_scope.matching(selector, self.own_targets)
        overlay = self.overlay
        if overlay is not None:
            removed = overlay.removed.get(self.scope)
            if removed is not None:
                including_terminating = Selected(selector, leaving=True)
                candidate_uids -= self._candidates_emptied_by(removed, [including_terminating])
            added = overlay.added_in_namespace  # the part of `overlay.added` that is in the item's scope
            if added is not None:
                candidate_uids |= added.matching(selector, overlay.own_targets)
        return self._as_found_targets(candidate_uids)

    def find_by_effect(self, is_relevant: Callable[[Any], bool]) -> FoundTargets:
        """Find the targets that have an effect for which `is_relevant` returns true."""
        candidate_uids = self.targets_in_scope.with_effect(is_relevant, self.own_targets)
        overlay = self.overlay
        if overlay is not None:
            removed = overlay.removed.get(self.scope)
            if removed is not None:
                queries = [Having(effect) for effect in self.targets_in_scope.effects() if is_relevant(effect)]
                candidate_uids -= self._candidates_emptied_by(removed, queries)
            added = overlay.added_in_namespace
            if added is not None:
                candidate_uids |= added.with_effect(is_relevant, overlay.own_targets)
        return self._as_found_targets(candidate_uids)

    def _candidates_emptied_by(self, removed: Targets, queries: Sequence[Query]) -> set[str]:
        """Return the candidates on which the trial has removed the last of the state's matches of `queries`."""
        matches_left: Counter[str] = Counter()
        for query in queries:
            # `by_candidate` gives the matches in several parts, each of which maps candidate UIDs to counts.
            for part_in_state in query.by_candidate(self.targets_in_scope):
                matches_left.update(part_in_state)
            for removed_part in query.by_candidate(removed):
                matches_left.subtract(removed_part)
            for uid, target in self.own_targets.items():
                matches_left[uid] -= query.weight(target)
        return {uid for uid, count in matches_left.items() if count <= 0}

    def _as_found_targets(self, candidate_uids: set[str]) -> FoundTargets:
        # Ignore targets on unknown candidates. The first of a set of items with affinity to each other may go anywhere,
        # but only while no target exists. If such a target counted, the item would have to run next to it, and cannot.
        known_uids = [uid for uid in candidate_uids if self._is_known_in_namespace(uid)]
        row_of_uid = self.columns.row_of_uid
        rows = sorted(row_of_uid[uid] for uid in known_uids if uid in row_of_uid)
        return FoundTargets(np.array(rows, np.intp), anywhere=bool(known_uids))

    def _is_known_in_namespace(self, candidate_uid: str) -> bool:
        """Whether the candidate is known, and its pool has the kind and namespace of the view's pool."""
        candidate = self.state.candidates.get(candidate_uid)
        if candidate is None:
            return False
        return candidate.pool.kind == self.pool.key.kind and candidate.pool.namespace == self.pool.key.namespace

    # --- counting the targets on each row -------------------------------------------------------------------------

    def count(self, query: Query, namespaces: tuple[str, ...]) -> Int64s:
        """Count a query's matches in these namespaces, for each row."""
        counts = np.zeros(len(self.columns), np.int64)
        in_state = self.state.occupancy.targets
        self._apply_matches(counts, np.add, query, namespaces, in_state, _IN_STATE)
        self._subtract_own(counts, query, namespaces, in_state, self.own_targets)

        overlay = self.overlay
        if overlay is not None:
            self._apply_matches(counts, np.add, query, namespaces, overlay.added, _ADDED)
            self._subtract_own(counts, query, namespaces, overlay.added, overlay.own_targets)
            self._apply_matches(counts, np.subtract, query, namespaces, overlay.removed, _REMOVED)
        return counts

    def _apply_matches(
        self,
        counts: Int64s,
        add_or_subtract: np.ufunc,
        query: Query,
        namespaces: tuple[str, ...],
        source: Mapping[Scope, Targets],
        source_name: str,
    ) -> None:
        """Add the matches that one source has in these namespaces to `counts`, or subtract them."""
        kind = self.pool.key.kind
        searched = [source[kind, namespace] for namespace in namespaces if (kind, namespace) in source]
        if searched:
            matches = row_counts(self.pool, searched, query, cache_name=(namespaces, source_name))
            add_or_subtract(counts, matches, out=counts)

    def _subtract_own(
        self,
        counts: Int64s,
        query: Query,
        namespaces: tuple[str, ...],
        source: Mapping[Scope, Targets],
        own_targets: Mapping[str, Target],
    ) -> None:
        """Take the item's own entries out of `counts`, if they were counted with the matches of `source`."""
        if not own_targets:
            return
        own_kind, own_namespace = self.scope
        was_counted = own_kind == self.pool.key.kind and own_namespace in namespaces and self.scope in source
        if not was_counted:
            return
        for candidate_uid, target in own_targets.items():
            row = self.columns.row_of_uid.get(candidate_uid)
            if row is not None:
                counts[row] -= query.weight(target)

    def count_effects(
        self, effects_in_state: Iterable[NamespacedEffect], effect_type: type, is_relevant: Callable[[Any], bool]
    ) -> list[tuple[Any, Int64s]]:
        """Return each relevant effect that occurs in the pool, with its count on each row.

        The effects to consider are `effects_in_state`, and those of type `effect_type` that a trial has placed.
        """
        relevant = [(namespace, effect) for namespace, effect in effects_in_state if is_relevant(effect)]
        if self.overlay is not None:
            relevant += self._effects_added_by(self.overlay, effect_type, is_relevant)
            relevant = list(dict.fromkeys(relevant))  # the state and the trial may have the same effect

        counted = []
        for namespace, effect in relevant:
            counts = self.count(Having(effect), (namespace,))
            if np.count_nonzero(counts):
                counted.append((effect, counts))
        return counted

    def _effects_added_by(
        self, overlay: Overlay, effect_type: type, is_relevant: Callable[[Any], bool]
    ) -> list[NamespacedEffect]:
        added: list[NamespacedEffect] = []
        for (kind, namespace), targets in overlay.added.items():
            if kind == self.pool.key.kind:
                effects_of_type = (effect for effect in targets.effects() if isinstance(effect, effect_type))
                added += [(namespace, effect) for effect in effects_of_type if is_relevant(effect)]
        return added


class PlacedEffects(Frozen):
    """The effects on the candidates of one view. It is valid for as long as that view.

    They are listed row by row, for filters that count them, such as attach limits. Each claim of a placed Pod is an
    effect, so the effects on a row show which volumes that Node has attached. `View.effects` builds one array for each
    distinct effect, which is too slow if every item has effects of its own, as the Pods of a StatefulSet do.
    """

    pool: Pool
    occupancy: Occupancy
    added: Mapping[Scope, Targets]
    """The items that a what-if `Trial` has placed, by kind and namespace."""
    removed: Mapping[Scope, Targets]
    """The items that the trial has removed, by kind and namespace."""
    own: Sequence[Mapping[str, Target]]
    """The item that is being placed, whose own effects must not count: candidate UID -> its labels and effects there.

    The first mapping has its entries in the state. In a trial, a second mapping has its entry in `added`.
    """

    def in_state(self, row: int) -> Iterator[Hashable]:
        """Yield the effects that the state has on a row, the item's own included. A trial does not change them."""
        candidate_uid = self.pool.columns().uids[row]
        for item_uid in self.occupancy.ledger.items_on(candidate_uid):
            presence = self.occupancy.where(item_uid)[candidate_uid]
            yield from presence.target.effects

    def added_by_row(self, types: tuple[type, ...]) -> Int64s:
        """Count the effects of these types that a trial adds to each row."""
        return self._count_by_row(self.added, OfTypes(types), cache_name="added")

    def left_out_by_row(self, types: tuple[type, ...]) -> Int64s:
        """Count the effects of these types that a trial removes from each row, or that are the item's own."""
        query = OfTypes(types)
        row_of_uid = self.pool.columns().row_of_uid
        counts = self._count_by_row(self.removed, query, cache_name="removed")
        for candidate_uid, target in self._own_targets():
            if candidate_uid in row_of_uid:
                counts[row_of_uid[candidate_uid]] += query.weight(target)
        return counts

    def on(self, rows: Sequence[int]) -> dict[int, list[Hashable]]:
        """Return the effects of the other items on these rows. An effect occurs once for each item that has it."""
        if not rows:
            return {}
        uids = self.pool.columns().uids
        effects_by_candidate = {uids[row]: Counter(self.in_state(row)) for row in rows}
        for candidate_uid, effect, change in self._differences_from_state():
            if candidate_uid in effects_by_candidate:
                effects_by_candidate[candidate_uid][effect] += change
        return {row: list(effects_by_candidate[uids[row]].elements()) for row in rows}

    def _differences_from_state(self) -> Iterator[_EffectChange]:
        yield from _effect_changes(self.added, sign=1)
        yield from _effect_changes(self.removed, sign=-1)
        for candidate_uid, target in self._own_targets():
            for effect in target.effects:
                yield candidate_uid, effect, -1

    def _own_targets(self) -> Iterator[tuple[str, Target]]:
        """Yield each candidate UID on which the item itself is counted, with the item's labels and effects there."""
        for by_candidate in self.own:
            yield from by_candidate.items()

    def _count_by_row(self, layer: Mapping[Scope, Targets], query: OfTypes, cache_name: str) -> Int64s:
        """Count the query's matches in `added` or `removed`, for each row. The caller may change the result."""
        sources = [targets for (kind, _), targets in layer.items() if kind == self.pool.key.kind]
        if not sources:
            return np.zeros(len(self.pool.columns()), np.int64)
        return row_counts(self.pool, sources, query, cache_name).copy()


def _effect_changes(layer: Mapping[Scope, Targets], sign: int) -> Iterator[_EffectChange]:
    """Yield the effects of the items that a trial has placed (`sign` 1) or removed (`sign` -1)."""
    for targets in layer.values():
        for effect in targets.effects():
            for candidate_uid, count in targets.having(effect).items():
                yield candidate_uid, effect, sign * count
