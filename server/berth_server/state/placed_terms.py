"""Lists the terms (`Item.terms`) of the placed items row by row, for filters that count them, such as attach limits.

A row is the index of one candidate in a pool. Each claim of a placed Pod is a term, so the terms on a row show which
volumes that Node has attached. `View.terms` builds one array for each distinct term, which is too slow if every item
has terms of its own, as the Pods of a StatefulSet do.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence

import numpy as np

from berth_server.objects.frozen import Frozen
from berth_server.state.occupancy import Occupancy, Place
from berth_server.state.pool import Int64s, Pool
from berth_server.state.row_counts import OfTypes, row_counts
from berth_server.state.targets import Target, Targets


class PlacedTerms(Frozen):
    """The terms on the candidates of one view. It is valid for as long as that view."""

    pool: Pool
    occupancy: Occupancy
    added: Mapping[Place, Targets]
    """The items that a what-if `Trial` has placed, by kind and namespace."""
    removed: Mapping[Place, Targets]
    """The items that the trial has removed, by kind and namespace."""
    own: Sequence[Mapping[str, Target]]
    """The item that is being placed, whose own terms must not count: candidate UID -> its labels and terms there.

    The first mapping has its entries in the state. In a trial, a second mapping has its entry in `added`.
    """

    def in_state(self, row: int) -> Iterator[Hashable]:
        """Yield the terms that the state has on a row, the item's own included. A trial does not change them."""
        uid = self.pool.columns().uids[row]
        occupancy = self.occupancy
        # `where(item)[uid]` is what an item adds to this candidate, and its `target` has the item's labels and terms.
        return (term for item in occupancy.ledger.items_on(uid) for term in occupancy.where(item)[uid].target.terms)

    def added_by_row(self, types: tuple[type, ...]) -> Int64s:
        """Count the terms of these types that a trial adds to each row."""
        return self._by_row(self.added, OfTypes(types), cache_name="added")

    def left_out_by_row(self, types: tuple[type, ...]) -> Int64s:
        """Count the terms of these types that a trial removes from each row, or that are the item's own."""
        query = OfTypes(types)
        row_of = self.pool.columns().row_of_uid
        counts = self._by_row(self.removed, query, cache_name="removed")
        for placed in self.own:
            for uid in placed.keys() & row_of.keys():
                counts[row_of[uid]] += query.weight(placed[uid])  # the number of the item's terms of these types
        return counts

    def on(self, rows: Sequence[int]) -> dict[int, list[Hashable]]:
        """Return the terms of the other items on these rows. A term occurs once for each item that has it."""
        if not rows:
            return {}
        uids = self.pool.columns().uids
        counts = {uids[row]: Counter(self.in_state(row)) for row in rows}
        for uid, term, change in self._changes():
            if uid in counts:
                counts[uid][term] += change
        return {row: list(counts[uids[row]].elements()) for row in rows}

    def _changes(self) -> Iterator[tuple[str, Hashable, int]]:
        """Yield how the view differs from the state, as (candidate UID, term, change of its count)."""
        for sign, layer in ((1, self.added), (-1, self.removed)):
            for targets in layer.values():  # one for each namespace
                for term in targets.terms():
                    yield from ((uid, term, sign * count) for uid, count in targets.having(term).items())
        for placed in self.own:
            yield from ((uid, term, -1) for uid, target in placed.items() for term in target.terms)

    def _by_row(self, layer: Mapping[Place, Targets], query: OfTypes, cache_name: str) -> Int64s:
        """Count the query's matches in `added` or `removed`, for each row. The caller may change the result."""
        sources = [targets for (kind, _), targets in layer.items() if kind == self.pool.key.kind]
        if not sources:
            return np.zeros(len(self.pool.columns()), np.int64)
        return row_counts(self.pool, sources, query, cache_name).copy()
