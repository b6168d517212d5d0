"""Lists the terms (`Item.terms`) of the placed items row by row, for filters that count them, such as attach limits.

`View.terms` builds one array for each distinct term, which is too slow if every item has terms of its own.
"""

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from berth_server.state.occupancy import Occupancy, Place
from berth_server.state.pool import Int64s, Pool
from berth_server.state.row_counts import OfTypes, row_counts
from berth_server.state.targets import Target, Targets


@dataclass(frozen=True, slots=True)
class PlacedTerms:
    """The terms on the candidates of one view. It is valid for as long as that view."""

    pool: Pool
    occupancy: Occupancy
    added: Mapping[Place, Targets]
    """The placements of a trial."""
    removed: Mapping[Place, Targets]
    """The removals of a trial."""
    own: Sequence[Mapping[str, Target]]
    """The entries of the item that is being placed, by candidate UID."""

    def at_most(self, types: tuple[type, ...]) -> Int64s:
        """Return for each row an upper bound on the number of terms that have one of these types."""
        kind = self.pool.key.kind
        counts = np.zeros(len(self.pool.columns()), np.int64)
        for namespace, targets in self.occupancy.bearing.get(kind, {}).items():
            counts += row_counts(self.pool, targets, OfTypes(types), (namespace, 0))
        for (of, namespace), targets in self.added.items():
            if of == kind:
                counts += row_counts(self.pool, targets, OfTypes(types), (namespace, 1))
        return counts

    def on(self, row: int) -> list[Hashable]:
        """Return the terms of the other items on a row. A term occurs once for each item that has it."""
        uid, occupancy = self.pool.columns().uids[row], self.occupancy
        counts = Counter(
            term for item in occupancy.ledger.items_on(uid) for term in occupancy.where(item)[uid].target.terms
        )
        for sign, layer in ((1, self.added), (-1, self.removed)):
            for targets in layer.values():
                for term in targets.terms():
                    if count := targets.having(term).get(uid):
                        counts[term] += sign * count
        counts.subtract(term for placed in self.own if uid in placed for term in placed[uid].terms)
        return list(counts.elements())
