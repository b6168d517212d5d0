"""Ranks the rows (candidates) for an item without a group, by the least that their victims can cost.

For example, "two Pods of priority 0" on Node a ranks before "one Pod of priority 100" on Node b. These costs are lower
bounds that come from the index of the pool, so no real victim is read.

Among equal bounds, a row that can lose single items goes before one that must lose a whole group. Then the lower *need*
goes first, which is the estimated number of victims before it is rounded up.
"""

from typing import Final

import numpy as np

from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.shapes import FILTER_PASSED
from berth_server.placement.preemption.search.slots import Floats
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
    verdicts = problem.shapes[member.item.uid].verdicts[:, rows]  # indexed by [filter, position in the rows]
    is_rejected = np.logical_or.reduce(verdicts != FILTER_PASSED)
    requests = capacity.request_array(member.item)

    violations, priorities, items = await _bounds_by_capacity(problem, requests, rows)
    # A row that lacks no capacity needs no victim at all, or at least one if a filter rejects it all the same.
    has_capacity = items == 0
    priorities[has_capacity & ~is_rejected] = NO_PRIORITY
    items[has_capacity & is_rejected] = 1
    bounds = np.array([violations, priorities, items])

    if capacity.has_whole_groups and len(rows):
        # For the order of ties, admit on each row only the priority of its bound. A single item of a higher priority
        # is no alternative to evicting a group there.
        priority_by_row = np.full(len(capacity.columns), NO_PRIORITY)
        priority_by_row[rows] = priorities
        capacity.switch_admitted_to(priority_by_row)
    unit_levels = capacity.unit_levels_of_rows(requests, rows)

    # `lexsort` sorts by its last key first: by cost, then single items before whole groups, then by need.
    order = np.lexsort((needs, unit_levels, items, priorities, violations))
    return rows[order], bounds[:, order]


async def _bounds_by_capacity(problem: Problem, requests: Floats, rows: Rows) -> Int64s:
    """Return the least cost of freeing the requests on each row."""
    victim_priorities = problem.priorities
    if len(victim_priorities) > 1:
        victim_priorities = victim_priorities[1:]  # the first is NO_PRIORITY, which no victim has

    bounds = np.zeros((len(Cost._fields), len(rows)), np.int64)
    for start in range(0, len(rows), _ROWS_PER_PAUSE):
        part = slice(start, start + _ROWS_PER_PAUSE)
        bounds[:, part] = problem.capacity.least_costs(requests, rows[part], victim_priorities)
        await problem.scenario.context.pause()
    return bounds
