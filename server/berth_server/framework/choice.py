"""The rules that override the scores, when the candidate for an item is chosen.

Among the feasible candidates (the rows of the pool), the order is:

1. The candidate that the item is nominated to, for example because it has evicted others there.
2. The other candidates, by score. Those that a waiting gang wants come late; see `framework.steering`.
3. The candidates that have refused this item or a similar one, even if nominated; see `state.refusals`.
"""

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.steering import ranking, steering_of
from berth_server.objects.item import Item
from berth_server.state.refusals import Refusals
from berth_server.state.view import Rows


def avoided(item: Item, refusals: Refusals) -> list[str]:
    """Return the UIDs of the candidates that have refused this item or a similar one. The latest refusal is last."""
    if not refusals:
        return []
    latest_first = [place.candidate for place in reversed(refusals.of(item, item.claim_names))]
    each_once = list(dict.fromkeys(latest_first))  # keeps the latest refusal of each candidate
    return each_once[::-1]


def chosen(cycle: Cycle, best: int, feasible: Rows | None = None) -> int:
    """Return the row that the item goes to, given the top-scoring row `best`. Both are -1 if no row is feasible.

    Pass the `feasible` rows if only a part of the pool is allowed.
    """
    columns = cycle.view.columns
    # `steers` says that a gang may be waiting for some rows, and `is_steered` that `best` already allows for that.
    if cycle.view.steers and not cycle.is_steered:
        best = _steered(cycle, best, feasible)
    nominated_name = cycle.item.nominated
    refused_uids = avoided(cycle.item, cycle.view.index(Refusals))
    if best < 0:
        return best
    if not nominated_name and not refused_uids:
        return best  # the usual case: nothing overrides the scores
    refused = [columns.row_of_uid[uid] for uid in refused_uids if uid in columns.row_of_uid]
    nominated = columns.row_of_name.get(nominated_name)
    if nominated is not None and nominated not in refused:
        fits = cycle.filter_one(nominated) == 0 if feasible is None else nominated in feasible
        if fits:
            return nominated
    if best not in refused:
        return best
    rows = np.flatnonzero(cycle.filter() == 0) if feasible is None else feasible
    others = np.setdiff1d(rows, refused)
    # If all feasible candidates have refused, the oldest refusal goes first. So they take turns, as any of them may
    # have recovered.
    return ranking(cycle, others).best() if len(others) else next(row for row in refused if row in rows)


def _steered(cycle: Cycle, best: int, feasible: Rows | None) -> int:
    """Return the row `best`, unless a waiting gang wants it and steering prefers another feasible row."""
    steering = steering_of(cycle)
    if steering is None or not steering.concerns(best):
        return best  # no waiting gang wants this row
    if steering.costs()[best] == 0:
        return best  # a gang wants the row, but the item would not be in its way
    return ranking(cycle, np.flatnonzero(cycle.filter() == 0) if feasible is None else feasible).best()
