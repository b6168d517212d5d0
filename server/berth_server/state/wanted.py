"""Computes the capacity that standing reservations want, and that other items should therefore use last.

For example, a gang waits for four Nodes, and an autoscaler has added the first. A small Pod that also fits elsewhere
should stay off that Node. `framework.steering` ranks the candidates accordingly.

Three sorts of places are wanted:

- the planned ones (`StandingReservation.assignments`), where the members are to run in the end;
- those in `StandingReservation.partial_fit`, where the gang's latest attempt has found capacity for some members;
- those on Nodes that were added while the gang waited, which follow from a `WaitingGang` and the Node alone, and so
  need no attempt.

An item that is in the way of a member has a *cost* on that row. The better the place is for the gang, the higher it is.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Hashable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item, Requests
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.kept_places import (
    KeptRow,
    StandingReservation,
    WaitingGang,
    sum_kept_capacity,
    sum_requests,
    zero_amounts,
)
from berth_server.state.pool import Columns, Int64s, Pool

DELAYS: Final = 1
"""The cost of taking capacity that a recipient waits for, while other items still use a part of it."""
MAY_DISPLACE: Final = 2
"""The cost of taking a place on a new Node that lacks an extended resource. Its GPUs may come soon, or never."""
DISPLACES: Final = 3
"""The cost of taking a place in which a member of a waiting gang would fit right now."""
_BELOW_ALL_PRIORITIES: Final = -(2**32)


class NewRows(Frozen):
    """The new Nodes that suit some equal members of a gang, once those Nodes are complete and if they stay empty."""

    gang: StandingReservation
    example: Item
    count: int
    rows: NDArray[np.intp]


FindNewRows = Callable[[Sequence[WaitingGang], Mapping[str, Item]], Sequence[NewRows]]
"""Takes the gangs, and all items by UID. It runs filters, so `framework` provides it."""


class Limits(NamedTuple):
    """What an item may take on each wanted row."""

    spare: Int64s
    """The largest request that is in nobody's way, as [resources, wanted rows]."""
    costs: Int64s
    """The cost for an item that is in the way."""


class Wanted(Mutable):
    """The capacity that an item should use last, because waiting gangs or standing reservations want it.

    `rows` and `row_set` are the candidates that any member wants. The other arrays cover only those, in the order of
    `rows`. Amounts are int64[resources, len(rows)].
    """

    columns: Columns
    generations: tuple[int, int]
    """Those of the pool's capacities and facets."""
    rows: NDArray[np.intp]
    row_set: AbstractSet[int]
    kept: Int64s
    """The sum of what the recipients plan to use."""
    partial_fit: Int64s
    """The most that one recipient could use right now. Two gangs may count the same free Node, so this is no sum."""
    members_for_new: Mapping[Requests, Int64s]
    """How many members with these requests wait for a new Node like that of each row."""
    priority_for_new: Int64s
    """The highest priority among those members."""
    standings: tuple[StandingReservation, ...]
    """The recipients, with all three sorts of places among their `assignments`."""
    has_effects: bool
    """Whether a member has effects, such as anti-affinity, which can affect an item that has none."""
    _last_limits: tuple[bytes, Limits] | None = None

    def is_valid_for(self, pool: Pool) -> bool:
        """Whether no candidate has been added or changed since."""
        return pool.has_layout(self.columns) and self.generations == _generations_of(pool)

    def limits(self, taken: Int64s) -> Limits:
        """Return the limits while these amounts are taken. They rarely change, because items go to other rows."""
        fingerprint = taken.tobytes()
        if self._last_limits is None or self._last_limits[0] != fingerprint:
            self._last_limits = fingerprint, self._compute_limits(taken)
        return self._last_limits[1]

    def _compute_limits(self, taken: Int64s) -> Limits:
        capacity = self.columns.capacity.take(self.rows, axis=1)
        free = np.maximum(capacity - taken, 0)
        needed = np.maximum(self.kept, self.partial_fit)
        # Once a Pod has taken a member's place, that row only DELAYS. So the next Pod goes there, and avoids the rest.
        members_still_fit = self.partial_fit.any(axis=0) & (free >= self.partial_fit).all(axis=0)
        costs = np.where(members_still_fit, DISPLACES, DELAYS)

        for requests, waiting in self.members_for_new.items():
            amounts = requested_amounts(self.columns, requests)
            is_offered = (amounts > 0) & (capacity > 0)
            is_complete = is_offered.sum(axis=0) == len(requests)
            room = (free // np.maximum(amounts, 1)).min(axis=0, where=is_offered, initial=MAX_UNITS)
            fitting = np.minimum(room, waiting)
            # A complete Node stays wanted for one member while other items are in the way.
            places = np.maximum(fitting, is_complete & (waiting > 0))
            needed = np.maximum(needed, amounts * is_offered * places)
            costs = np.maximum(costs, np.where(is_complete, DISPLACES, MAY_DISPLACE) * (fitting > 0))

        spare = np.where(needed > 0, np.maximum(free - needed, 0), MAX_UNITS)
        return Limits(spare, costs)


def requested_amounts(columns: Columns, requests: Requests) -> Int64s:
    """Return requests as int64[resources, 1]. A resource that the pool does not have is left out."""
    amounts = np.zeros((len(columns.resources), 1), np.int64)
    for resource, amount in requests:
        if resource in columns.resources:
            amounts[columns.resources[resource], 0] = min(amount, MAX_UNITS)
    return amounts


def compute_wanted(
    standings: Sequence[StandingReservation], new_rows: Sequence[NewRows], pool: Pool, items: Mapping[str, Item]
) -> Wanted:
    """Add up what these standing reservations want, and what gangs want on new Nodes."""
    columns = pool.columns()
    with_all_places = (*map(_with_gathered_places, standings), *_with_new_places(new_rows, columns))
    members = planned_members(with_all_places, columns, items)
    row_set = {row for row, _item in members}
    rows = np.array(sorted(row_set), np.intp)

    members_for_new: defaultdict[Requests, Int64s] = defaultdict(lambda: np.zeros(len(rows), np.int64))
    priority_for_new = np.full(len(rows), _BELOW_ALL_PRIORITIES, np.int64)
    for new in new_rows:
        positions = rows.searchsorted(new.rows)
        members_for_new[new.example.requests][positions] += new.count
        priority_for_new[positions] = np.maximum(priority_for_new[positions], new.gang.priority)

    return Wanted(
        columns=columns,
        generations=_generations_of(pool),
        rows=rows,
        row_set=row_set,
        kept=sum_kept_capacity(columns, standings)[:, rows],
        partial_fit=_most_gathered(standings, columns, items)[:, rows],
        members_for_new=members_for_new,
        priority_for_new=priority_for_new,
        standings=with_all_places,
        has_effects=any(item.effects for _row, item in members),
    )


def _generations_of(pool: Pool) -> tuple[int, int]:
    return pool.capacity_generation, pool.facet_generation


def _with_new_places(new_rows: Sequence[NewRows], columns: Columns) -> list[StandingReservation]:
    """Return the gangs with a member assigned to each of their new Nodes. The first of similar gangs stands for all."""
    gangs = []
    assigned_rows: defaultdict[Hashable, set[int]] = defaultdict(set)
    for new in new_rows:
        assigned = assigned_rows[new.example.requests, new.example.effects]
        rows = sorted(set(new.rows.tolist()) - assigned)
        assigned.update(rows)
        if rows:
            gangs.append(replace(new.gang, assignments=tuple((new.example.uid, columns.uids[row]) for row in rows)))
    return gangs


def planned_members(
    standings: Iterable[StandingReservation], columns: Columns, items: Mapping[str, Item], besides: Container[str] = ()
) -> list[KeptRow]:
    """Return the members of these standing reservations with their planned rows, except the UIDs in `besides`."""
    row_of_uid = columns.row_of_uid
    members: list[KeptRow] = []
    for standing in standings:
        for member_uid, candidate_uid in standing.assignments:
            if candidate_uid in row_of_uid and member_uid in items and member_uid not in besides:
                members.append((row_of_uid[candidate_uid], items[member_uid]))
    return members


def _with_gathered_places(standing: StandingReservation) -> StandingReservation:
    """Return a copy whose `assignments` also have those of its `partial_fit`."""
    distinct_places = dict.fromkeys((*standing.assignments, *standing.partial_fit))
    return replace(standing, assignments=tuple(distinct_places))


def _most_gathered(standings: Sequence[StandingReservation], columns: Columns, items: Mapping[str, Item]) -> Int64s:
    """Return, for each resource and row, the most that the `partial_fit` of any one reservation requests."""
    most = zero_amounts(columns)
    for standing in standings:
        only_gathered = replace(standing, assignments=standing.partial_fit)
        members = planned_members([only_gathered], columns, items)
        most = np.maximum(most, sum_requests(columns, members))
    return most
