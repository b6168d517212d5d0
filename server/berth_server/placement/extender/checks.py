"""The extender's filter and score, for a Pod that kube-scheduler places.

kube-scheduler has run the built-in plugins itself, and offers the names of the Nodes that are left. Berth rejects a
Node if the Pod would take what Berth holds there (see `guard`), or if a custom filter plugin rejects it. Only the
custom plugins score.

A row is the index of a candidate in the pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports.extender import MAX_PRIORITY
from berth_server.framework.contracts import MAX_NODE_SCORE, CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.profile import Profile
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.extender.guard import HoldGuard
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

SIGNATURE: Final = "Berth"
"""Every reason contains this word, so a new leader can find the items that its predecessor rejected."""
UNKNOWN: Final = "node(s) were not yet known to Berth"


class Checks(Frozen):
    """Evaluates an item on the candidates that its scheduler offers. `custom` has only the custom plugins."""

    _reader: Reader
    _guard: HoldGuard
    _custom: Profile

    def rejections(self, item: Item, names: Sequence[str], gone: Collection[str] = ()) -> dict[str, str]:
        """Return the reason for each rejected candidate among `names`, by its name.

        The items with the UIDs `gone`, which are the victims of a preemption, count as deleted. Raises PlacementError
        INTERNAL if a plugin fails.
        """
        state = self._reader.state
        custom = self._custom
        if not (custom.filters or state.reserved or state.holds):
            return {}  # nothing could reject a candidate
        view = Trial(state, without=gone).view(item) if gone else state.view(item)
        holds = self._guard.holds(view)
        if not (custom.filters or holds):
            return {}  # the state has only the other scheduler's own binds and nominations
        rows = _rows(view, names)
        name_of_row = view.columns.names
        rejected: dict[str, str] = {}
        with _naming_plugin(item):
            for reason, guarded in self._guard.rejections(item, view, rows, holds, gone):
                rejected.update((name_of_row[row], reason) for row in guarded.tolist())
            if custom.filters:
                # A plugin's reason replaces the guard's, because it will outlast the hold.
                codes = Evaluation(self._reader, Cycle(custom, item, view)).codes_of(rows)
                if len(failed := np.flatnonzero(codes)):
                    # The text for each code. Code 0 has none.
                    reasons = ["", *(_rejected_by(plugin, reason) for plugin, reason in custom.reasons)]
                    pairs = zip(rows[failed].tolist(), codes[failed].tolist(), strict=True)
                    rejected.update((name_of_row[row], reasons[code]) for row, code in pairs)
                # The custom plugins cannot approve a Node that Berth's view does not have yet.
                if len(rows) < len(names):
                    rejected.update((name, UNKNOWN) for name in names if name not in view.columns.row_of_name)
        return rejected

    def scores(self, item: Item, names: Sequence[str]) -> list[int]:
        """Return the weighted mean of the plugins' scores for each candidate, scaled to 0..MAX_PRIORITY."""
        highest = MAX_NODE_SCORE * sum(weight for _, weight in self._custom.scores)
        if not highest:
            return [0] * len(names)
        view = self._reader.state.view(item)
        rows = _rows(view, names)
        scores = np.zeros(len(view.columns) + 1, np.int64)  # the last entry is for unknown candidates
        with _naming_plugin(item):
            totals = Cycle(self._custom, item, view).score(rows).total
            scores[rows] = (totals * MAX_PRIORITY + highest // 2) // highest  # rounds to the nearest integer
        row_of = view.columns.row_of_name.get
        offered: list[int] = scores[[row_of(name, -1) for name in names]].tolist()
        return offered


def _rejected_by(plugin: str, reason: str) -> str:
    return f"node(s) were rejected by Berth's plugin {plugin} ({reason})"


def _rows(view: View, names: Sequence[str]) -> Rows:
    """Return the rows of the known names, ascending and without duplicates, as plugins expect them."""
    row_of = view.columns.row_of_name.get
    offered = np.zeros(len(view.columns) + 1, np.bool_)  # the last entry is for unknown names
    offered[[row_of(name, -1) for name in names]] = True
    return np.flatnonzero(offered[:-1])


@contextmanager
def _naming_plugin(item: Item) -> Iterator[None]:
    """Turn the failure of a custom plugin into PlacementError INTERNAL."""
    try:
        yield
    except CustomPluginError as error:
        raise PlacementError(Reason.INTERNAL, f"{item.title} cannot be evaluated: {error}") from error
