"""Computes the capacity that standing reservations want, and that other items should therefore use last.

For example, a gang waits for four Nodes, and an autoscaler has added the first. A small Pod that also fits elsewhere
should stay off that Node. `framework.steering` ranks the candidates accordingly.

A standing reservation wants two sorts of places: the *planned* ones (`Standing.assignments`), where its members are to
run in the end, and the *gathered* ones (`Standing.gathered`), where some members would fit right now.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.held_amounts import sum_kept_capacity, sum_requests, zero_amounts
from berth_server.state.holds import HeldRow, Standing
from berth_server.state.pool import Columns, Int64s


class Wanted(Frozen):
    """The capacity that an item should use last, because standing reservations want it.

    `rows` and `row_set` are the candidates that any member wants. `kept` and `gathered` cover only those:
    they are int64[resources, len(rows)], in the order of `rows`.
    """

    columns: Columns
    rows: NDArray[np.intp]
    row_set: AbstractSet[int]
    kept: Int64s
    """The sum of what the owners plan to use."""
    gathered: Int64s
    """The most that one owner could use right now. Two gangs may count the same free Node, so this is no sum."""
    standings: tuple[Standing, ...]
    """The reservations, each with its gathered members among its `assignments`."""
    has_terms: bool
    """Whether a member has terms, such as anti-affinity, which can affect an item that has none."""


def compute_wanted(standings: Sequence[Standing], columns: Columns, items: Mapping[str, Item]) -> Wanted:
    """Add up what these standing reservations want, on the rows where any member is planned or gathered."""
    with_all_places = tuple(_with_gathered_places(standing) for standing in standings)
    members = planned_members(with_all_places, columns, items)
    row_set = {row for row, _item in members}
    rows = np.array(sorted(row_set), np.intp)

    kept = sum_kept_capacity(columns, standings)
    gathered = _most_gathered(standings, columns, items)
    return Wanted(
        columns=columns,
        rows=rows,
        row_set=row_set,
        kept=kept[:, rows],
        gathered=gathered[:, rows],
        standings=with_all_places,
        has_terms=any(item.terms for _row, item in members),
    )


def planned_members(
    standings: Iterable[Standing], columns: Columns, items: Mapping[str, Item], besides: Container[str] = ()
) -> list[HeldRow]:
    """Return the members of these standing reservations with their planned rows, except the UIDs in `besides`."""
    row_of_uid = columns.row_of_uid
    members: list[HeldRow] = []
    for standing in standings:
        for member_uid, candidate_uid in standing.assignments:
            if candidate_uid in row_of_uid and member_uid in items and member_uid not in besides:
                members.append((row_of_uid[candidate_uid], items[member_uid]))
    return members


def _with_gathered_places(standing: Standing) -> Standing:
    """Return a copy whose `assignments` also have the gathered places."""
    distinct_places = dict.fromkeys((*standing.assignments, *standing.gathered))
    return replace(standing, assignments=tuple(distinct_places))


def _most_gathered(standings: Sequence[Standing], columns: Columns, items: Mapping[str, Item]) -> Int64s:
    """Return, for each resource and row, the most that the gathered members of any one reservation request."""
    most = zero_amounts(columns)
    for standing in standings:
        only_gathered = replace(standing, assignments=standing.gathered)
        members = planned_members([only_gathered], columns, items)
        most = np.maximum(most, sum_requests(columns, members))
    return most
