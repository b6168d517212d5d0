"""Lists the `Item.effects` of the placed items row by row, for filters that count them, such as attach limits.

A row is the index of one candidate in a pool. Each claim of a placed Pod is an effect, so the effects on a row show
which volumes that Node has attached. `View.effects` builds one array for each distinct effect, which is too slow if
every item has effects of its own, as the Pods of a StatefulSet do.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence

import numpy as np

from berth_server.objects.frozen import Frozen
from berth_server.state.occupancy import Occupancy, Scope
from berth_server.state.pool import Int64s, Pool
from berth_server.state.row_counts import OfTypes, row_counts
from berth_server.state.targets import Target, Targets

_EffectChange = tuple[str, Hashable, int]
"""A candidate's UID, an effect, and the amount by which the count of that effect changes there."""


class PlacedEffects(Frozen):
    """The effects on the candidates of one view. It is valid for as long as that view."""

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
