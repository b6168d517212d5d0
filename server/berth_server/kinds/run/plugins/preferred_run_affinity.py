"""Preferred affinity and anti-affinity: the weights of the terms that hold on a Pod, as a share of the best sum."""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.run.spec import parsed
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class PreferredRunAffinity:
    """Score: sum of the weights of the terms that hold, normalised by the largest sum among the feasible Pods."""

    NAME: ClassVar[str] = "PreferredRunAffinity"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1

    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Sum up the weights per row of the pool."""
        spec = parsed(item)
        if not spec.preferred_affinity and not spec.preferred_anti:
            return None
        sums = None
        for terms, attracts in ((spec.preferred_affinity, True), (spec.preferred_anti, False)):
            for weight, selector in terms:
                present = np.sign(view.counts(selector, item.namespace))
                points = present if attracts else 1 - present
                points *= weight
                sums = points if sums is None else sums + points
        return sums

    def class_key(self, item: Item) -> Hashable:
        """The preferred terms."""
        spec = parsed(item)
        return spec.preferred_affinity, spec.preferred_anti

    def score(self, prepared: Int64s, view: View, rows: Rows) -> Int64s:
        """See Score."""
        del view
        # Rows stand in order: as many as there are are all of them.
        return prepared if len(rows) == len(prepared) else prepared[rows]

    def normalize(self, keys: Int64s) -> Int64s:
        """Return 100 for the largest sum, the others in proportion, rounded down; all 0 if no term holds anywhere."""
        largest = keys.item(keys.argmax())  # half the cost of max()
        if not largest:
            return keys
        scores = keys * MAX_NODE_SCORE
        scores //= largest
        return scores

    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the sum of weights."""
        del view
        return int(prepared[row])
