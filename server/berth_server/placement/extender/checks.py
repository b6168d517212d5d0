"""The extender's filter and score, for a Pod that kube-scheduler places.

kube-scheduler has run the built-in plugins itself, and offers the names of the Nodes that are left. Berth rejects a
Node if the Pod would take what Berth keeps there (see `guard`), or if a custom filter plugin rejects it. Only the
custom plugins score.

A row is the index of a candidate in the pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports.extender import MAX_PRIORITY
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, MAX_NODE_SCORE, NO_ROW, CustomPluginError
from berth_server.framework.profile import Profile
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.result_builders import plugin_and_reason
from berth_server.placement.extender.guard import PlaceGuard
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

WORD_IN_EVERY_REASON: Final = "Berth"
"""Every reason contains this word, so a new leader can find the items that its predecessor rejected."""
UNKNOWN: Final = "node(s) were not yet known to Berth"


class Checks(Frozen):
    """Evaluates an item on the candidates that its scheduler offers. `custom` has only the custom plugins."""

    _reader: Reader
    _guard: PlaceGuard
    _custom: Profile

    def rejections(self, item: Item, names: Sequence[str], gone: Collection[str] = ()) -> dict[str, str]:
        """Return the reason for each rejected candidate among `names`, by its name.

        The items with the UIDs `gone`, which are the victims of a preemption, count as deleted. Raises PlacementError
        INTERNAL if a plugin fails.
        """
        state = self._reader.state
        custom = self._custom
        if not (custom.filters or state.reserved or state.kept_places):
            return {}  # nothing could reject a candidate

        view = Trial(state, without=gone).view(item) if gone else state.view(item)
        kept_places = self._guard.kept_places(view)
        if not (custom.filters or kept_places):
            return {}  # the state has only the other scheduler's own binds and nominations

        rows = _rows_of_known(view, names)
        reason_by_name: dict[str, str] = {}
        with _reporting_plugin_failure(item):
            for reason, guarded_rows in self._guard.rejections(item, view, rows, kept_places, gone):
                for row in guarded_rows.tolist():
                    reason_by_name[view.columns.names[row]] = reason
            if custom.filters:
                # A plugin's reason replaces the guard's, because it will outlast the kept place.
                reason_by_name.update(self._custom_rejections(item, view, rows, names))
        return reason_by_name

    def _custom_rejections(self, item: Item, view: View, rows: Rows, names: Sequence[str]) -> dict[str, str]:
        """Return the reason for each of the `names` that the custom filters reject. `rows` has the known names."""
        cycle = Cycle(self._custom, item, view)
        codes = Evaluation(self._reader, cycle).codes_of(rows)
        is_rejected = codes != FEASIBLE
        rejected_rows = rows[is_rejected].tolist()
        rejected_codes = codes[is_rejected].tolist()

        text_by_code = {code: _rejection_text(cycle, code) for code in set(rejected_codes)}
        name_of_row = view.columns.names
        reason_by_name = {}
        for row, code in zip(rejected_rows, rejected_codes, strict=True):
            reason_by_name[name_of_row[row]] = text_by_code[code]

        # The custom plugins cannot approve a Node that Berth's view does not have yet.
        if len(rows) < len(names):
            for name in names:
                if name not in view.columns.row_of_name:
                    reason_by_name[name] = UNKNOWN
        return reason_by_name

    def scores(self, item: Item, names: Sequence[str]) -> list[int]:
        """Return the weighted mean of the plugins' scores for each candidate, scaled to 0..MAX_PRIORITY."""
        highest_total = MAX_NODE_SCORE * sum(weight for _plugin, weight in self._custom.scores)
        if not highest_total:
            return [0] * len(names)

        view = self._reader.state.view(item)
        rows = _rows_of_known(view, names)
        with _reporting_plugin_failure(item):
            totals = Cycle(self._custom, item, view).score(rows).total

        # NO_ROW is -1, so an unknown name reads the extra entry at the end, which stays 0.
        score_by_row = np.zeros(len(view.columns) + 1, np.int64)
        score_by_row[rows] = (totals * MAX_PRIORITY + highest_total // 2) // highest_total  # rounds to the nearest
        scores: list[int] = score_by_row[_row_of_each(view, names)].tolist()
        return scores


def _rejection_text(cycle: Cycle, code: int) -> str:
    plugin, reason = plugin_and_reason(cycle, code)
    return f"node(s) were rejected by Berth's plugin {plugin} ({reason})"


def _row_of_each(view: View, names: Sequence[str]) -> list[int]:
    """Return the row of each name, or NO_ROW for a name that the view does not have."""
    get_row = view.columns.row_of_name.get
    return [get_row(name, NO_ROW) for name in names]


def _rows_of_known(view: View, names: Sequence[str]) -> Rows:
    """Return the rows of the known names, ascending and without duplicates, as plugins expect them."""
    row_count = len(view.columns)
    # NO_ROW is -1, so an unknown name sets the extra entry at the end, which is then cut off.
    is_offered = np.zeros(row_count + 1, np.bool_)
    is_offered[_row_of_each(view, names)] = True
    return np.flatnonzero(is_offered[:row_count])


@contextmanager
def _reporting_plugin_failure(item: Item) -> Iterator[None]:
    """Turn the failure of a custom plugin into PlacementError INTERNAL."""
    try:
        yield
    except CustomPluginError as error:
        raise PlacementError(Reason.INTERNAL, f"{item.title} cannot be evaluated: {error}") from error
