"""Chooses the candidate for an item that a driver has popped. Plan, Filter, Score and Reserve all ask this class.

A row is the index of a candidate in the item's pool.
"""

import numpy as np
from typing_extensions import override

from berth_server.framework.cycle import Cycle
from berth_server.framework.engine import Engine
from berth_server.framework.extension_points import FEASIBLE, NO_ROW
from berth_server.framework.score_overrides import choose_final_row
from berth_server.objects.candidate import POD
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial


class AttemptEvaluation(Evaluation):
    """An evaluation whose choice avoids the targets that a caller holds, because the Run's bind would wait for them."""

    __slots__ = ("_reservations", "_row")

    def __init__(self, reader: Reader, cycle: Cycle, engine: Engine, reservations: Reservations) -> None:
        super().__init__(reader, cycle, engine=engine)
        self._reservations = reservations
        self._row: int | None = None

    @property
    @override
    def row(self) -> int:
        """The best row where a Run needs no held target, or `best_row` if there is none."""
        if self._row is None:
            self._row = self._avoid_held_targets(self.best_row)
        return self._row

    def _avoid_held_targets(self, best_row: int) -> int:
        item = self.item
        cycle = self.cycle
        if best_row == NO_ROW or item.kind == POD or self.kind.eligibility.is_independent(item):
            return best_row
        held = self._reservations.of_callers()
        if all(each.candidate.uid != cycle.view.columns.uids[best_row] for each in held.values()):
            return best_row

        without_held = self.reader.new_cycle(item, cycle.profile.name, Trial(self.reader.state, without=held))
        codes = without_held.filter()
        if codes[best_row] == FEASIBLE:
            return best_row
        best_first = self.ranked.rows[self.ranked.order()]
        rows = best_first[codes[best_first] == FEASIBLE]
        return choose_final_row(cycle, int(rows[0]), np.sort(rows)) if len(rows) else best_row
