"""Ranks the rows (candidates) for an item without a group, by the least that their victims can cost.

For example, "two Pods of priority 0" on Node a ranks before "one Pod of priority 100" on Node b. These costs are lower
bounds that come from the index of the pool, so no real victim is read.

Among equal bounds, a row that can lose single items goes before one that must lose a whole group. Then the row that
needs fewer victims goes first, by the estimate before it is rounded up.

`problem.capacity` estimates with the admitted items as possible victims: those up to a priority, which
`switch_admitted_to` sets for all later estimates.
"""

from typing import Final

import numpy as np

from berth_server.placement.preemption.search.capacity import FreeCapacity
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost
from berth_server.placement.preemption.search.filter_summaries import FILTER_PASSED, FilterSummary, Mask
from berth_server.placement.preemption.search.item_arrays import Floats
from berth_server.placement.preemption.search.problem import Problem
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_ROWS_PER_PAUSE: Final = 1024


async def rank_by_least_cost(problem: Problem) -> tuple[Rows, Int64s]:
    """Return the rows that could take the problem's only member, the cheapest first, and lower bounds on their costs.

    The bounds are indexed by [field of `Cost`, position in the rows].
    """
    (member,) = problem.members
    capacity = problem.capacity
    highest_victim_priority = problem.priorities[-1]
    capacity.switch_admitted_to(highest_victim_priority)
    rows, needs = problem.ranking.unrounded_needs(member)
    is_rejected = _rejected_by_any_filter(problem.filter_summaries[member.item.uid], rows)
    requests = capacity.request_array(member.item)

    least_violations, least_priority, least_victims = await _bounds_by_capacity(problem, requests, rows)
    # A row that lacks no capacity needs no victim at all, or at least one if a filter rejects it all the same.
    has_capacity = least_victims == 0
    least_priority[has_capacity & ~is_rejected] = NO_PRIORITY
    least_victims[has_capacity & is_rejected] = 1
    bounds = np.array([least_violations, least_priority, least_victims])

    if capacity.has_whole_groups and len(rows):
        # A single item of a higher priority than a row's bound is no alternative to evicting a group there.
        capacity.switch_admitted_to(_priority_of_every_row(capacity, rows, least_priority))
    unit_levels = capacity.unit_levels_of_rows(requests, rows)

    # `lexsort` sorts by its last key first: by cost, then single items before whole groups, then by need.
    order = np.lexsort((needs, unit_levels, least_victims, least_priority, least_violations))
    return rows[order], bounds[:, order]


def _rejected_by_any_filter(filter_summary: FilterSummary, rows: Rows) -> Mask:
    """Return for each of `rows` whether it rejects the member before any eviction, for capacity or anything else."""
    codes = filter_summary.verdicts[:, rows]  # indexed by [filter, position in the rows]
    is_rejected: Mask = np.logical_or.reduce(codes != FILTER_PASSED)
    return is_rejected


def _priority_of_every_row(capacity: FreeCapacity, rows: Rows, priorities: Int64s) -> Int64s:
    """Spread the `priorities` of `rows` over the whole pool. All other rows get NO_PRIORITY."""
    priority_by_row = np.full(len(capacity.columns), NO_PRIORITY)
    priority_by_row[rows] = priorities
    return priority_by_row


async def _bounds_by_capacity(problem: Problem, requests: Floats, rows: Rows) -> Int64s:
    """Return the least cost of freeing the requests on each row."""
    # `problem.priorities` starts with NO_PRIORITY, which no victim has. But `least_costs` needs at least one priority.
    victim_priorities = problem.priorities[1:] or [NO_PRIORITY]

    bounds = np.zeros((len(Cost._fields), len(rows)), np.int64)
    for start in range(0, len(rows), _ROWS_PER_PAUSE):
        part = slice(start, start + _ROWS_PER_PAUSE)
        bounds[:, part] = problem.capacity.least_costs(requests, rows[part], victim_priorities)
        await problem.scenario.context.pause()
    return bounds
