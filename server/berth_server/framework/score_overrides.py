"""The rules that override the scores, when the candidate for an item is chosen.

Among the feasible candidates (the rows of the pool), the order is:

1. The candidate that the item is nominated to, for example because it has evicted others there.
2. The other candidates, by score. Those that a waiting gang wants come late; see `framework.steering`. So do those that
   have a drawback, such as a cordoned Node; see `framework.last_resorts`.
3. The candidates that have refused this item or a similar one, even if nominated; see `state.refusals`.
"""

from operator import attrgetter

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, NO_ROW
from berth_server.framework.last_resorts import Avoided, Drawback, ranks_of
from berth_server.framework.steering import ranking, steering_of
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.refusals import Refusals
from berth_server.state.view import Rows


def choose_final_row(cycle: Cycle, top_scoring_row: int, feasible: Rows | None = None) -> int:
    """Return the row that the item goes to. Both it and `top_scoring_row` are NO_ROW if no row is feasible.

    Pass the `feasible` rows if only a part of the pool is allowed.
    """
    best_row = top_scoring_row
    # `steers` says that a gang may be waiting for some rows, and `is_steered` that the scores already allow for that.
    if cycle.view.steers and not cycle.is_steered:
        best_row = _apply_steering(cycle, top_scoring_row, feasible)

    refused_uids = candidates_that_refused(cycle.item, cycle.view.index(Refusals))
    if best_row == NO_ROW:
        return NO_ROW
    if cycle.profile.last_resort_filters:
        best_row = _row_of_lowest_rank(cycle, best_row, feasible)
    if not cycle.item.nominated and not refused_uids:
        return best_row  # the usual case: nothing overrides the scores

    columns = cycle.view.columns
    refused_rows = [columns.row_of_uid[uid] for uid in refused_uids if uid in columns.row_of_uid]
    nominated_row = columns.row_of_name.get(cycle.item.nominated)
    if nominated_row is not None and nominated_row not in refused_rows and _is_feasible(cycle, nominated_row, feasible):
        return nominated_row
    if best_row not in refused_rows:
        return best_row
    return _best_row_avoiding(cycle, refused_rows, feasible)


def why_overridden(cycle: Cycle, top_row: int, final_row: int) -> str:
    """Return which rule has made `choose_final_row` prefer `final_row` to `top_row`, or "" if they are the same."""
    if final_row == top_row:
        return ""
    columns = cycle.view.columns
    top_name = columns.names[top_row]
    final_name = columns.names[final_row]
    refused_uids = candidates_that_refused(cycle.item, cycle.view.index(Refusals))
    if final_name == cycle.item.nominated and columns.uids[final_row] not in refused_uids:
        return f"the {cycle.item.kind} is nominated to {final_name}"
    if columns.uids[top_row] in refused_uids:
        return f"{top_name} has recently refused this {cycle.item.kind} or a similar one"
    for avoided in sorted(last_resorts(cycle), key=attrgetter("weight"), reverse=True):
        if avoided.counts[top_row] > avoided.counts[final_row]:
            return f"{top_name} {avoided.describe(top_row)}"
    # Scores are relative, so two rows can change places when a rule sets a third one aside.
    return f"{final_name} scores best once the avoided candidates are left out"


def candidates_that_refused(item: Item, refusals: Refusals) -> list[str]:
    """Return the UIDs of the candidates that have refused this item or a similar one. The latest refusal is last."""
    if not refusals:
        return []
    latest_first = [place.candidate for place in reversed(refusals.of(item, item.claim_names))]
    each_once = list(dict.fromkeys(latest_first))  # keeps the latest refusal of each candidate
    return each_once[::-1]


def _apply_steering(cycle: Cycle, best_row: int, feasible: Rows | None) -> int:
    """Return `best_row`, unless a waiting gang wants it and steering prefers another feasible row."""
    steering = steering_of(cycle)
    if steering is None or not steering.concerns(best_row):
        return best_row  # no waiting gang wants this row
    if steering.costs()[best_row] == 0:
        return best_row  # a gang wants the row, but the item would not be in its way
    return ranking(cycle, _feasible_rows(cycle, feasible)).best()


def _row_of_lowest_rank(cycle: Cycle, best_row: int, feasible: Rows | None) -> int:
    ranks = total_last_resort_ranks(cycle)
    if ranks is None or not ranks[best_row]:
        return best_row
    rows = _feasible_rows(cycle, feasible)
    lowest = rows[ranks[rows] == ranks[rows].min()]
    return ranking(cycle, lowest).best() if cycle.view.steers else cycle.best_of(lowest)


def total_last_resort_ranks(cycle: Cycle) -> Int64s | None:
    """Return the sum of each row's ranks by all `LastResortFilter`s, or None if they avoid no row."""
    found = last_resorts(cycle)
    return ranks_of(found) if found else None


def last_resorts(cycle: Cycle) -> list[Avoided]:
    """Return the drawbacks that some rows have for the item."""
    found: list[Avoided] = []
    for plugin in cycle.profile.last_resort_filters:
        found += plugin.last_resorts(cycle.item, cycle.view)
    if cycle.profile.has_custom_score:  # nothing is wrong with a spare Pod, and it may be the one that the user prefers
        return [avoided for avoided in found if avoided.drawback is not Drawback.SPARE]
    return found


def _best_row_avoiding(cycle: Cycle, refused_rows: list[int], feasible: Rows | None) -> int:
    """Return the best feasible row that has not refused the item. `refused_rows` has the oldest refusal first."""
    feasible_rows = _feasible_rows(cycle, feasible)
    other_rows = np.setdiff1d(feasible_rows, refused_rows)
    if len(other_rows):
        return ranking(cycle, other_rows).best()
    # All feasible candidates have refused. Any of them may have recovered, so they alternate.
    return next(row for row in refused_rows if row in feasible_rows)


def _is_feasible(cycle: Cycle, row: int, known_feasible: Rows | None) -> bool:
    if known_feasible is not None:
        return row in known_feasible
    return cycle.filter_one(row) == FEASIBLE


def _feasible_rows(cycle: Cycle, known_feasible: Rows | None) -> Rows:
    if known_feasible is not None:
        return known_feasible
    return np.flatnonzero(cycle.filter() == FEASIBLE)
