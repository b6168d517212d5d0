"""Computes, for one item and all candidates at once, the least that the victims on each candidate can cost.

`ItemSearch` reads the candidates in the order of these lower bounds. The three parts of a `Cost` are found in turn:

1. Violations: how many items that a spent budget protects must go, even if all unprotected ones do.
2. Priority: the lowest priority up to which victims must be admitted for that number of violations to be enough.
3. Items: how many of the admitted items must go, if the largest go first.

For example, a Node lacks 4 cpu. It runs two Pods of priority 0 with 1 cpu each, one of priority 10 with 3 cpu, and one
of priority 20 with 4 cpu. Priority 10 is enough, and then two Pods must go, so the bound is `Cost(0, 10, 2)`.

A bound is exact if one resource is short, all items can go singly, and no victims share a budget. Arrays of amounts are
indexed by [position, row], where a row is a candidate and each position stands for one of its items.
"""

from collections.abc import Sequence

import numpy as np

from berth_server.placement.preemption.search.filter_summaries import Mask
from berth_server.placement.preemption.search.item_arrays import Floats, ItemTable
from berth_server.state.pool import Int64s


def least_costs(arrays: ItemTable, deficits: Floats, priorities: Sequence[int]) -> Int64s:
    """Return a lower bound on each row's Cost, indexed by [field of `Cost`, row].

    `deficits` has what each row lacks, with one line for each resource of `arrays.amounts`. `priorities` are those that
    may be evicted, in ascending order, and the highest must free enough on every row.
    """
    ascending = np.array(priorities)
    violations = _least_violations(arrays, deficits, admitted=arrays.priorities <= ascending[-1])
    priority = _lowest_sufficient_priority(arrays, deficits, ascending, violations)
    items = _least_items(arrays, deficits, violations, admitted=arrays.priorities <= priority)
    return np.array([violations, priority, items])


def _least_violations(arrays: ItemTable, deficits: Floats, admitted: Mask) -> Int64s:
    """Count, for each row, the protected items that must go even if all other admitted items do.

    The count exceeds the number of positions if even all admitted items free too little.
    """
    violations = np.zeros(deficits.shape[1], np.int64)
    for amounts, deficit in zip(arrays.amounts, deficits, strict=True):
        unprotected = _zero_unless(admitted & ~arrays.protected, amounts)
        protected = _zero_unless(admitted & arrays.protected, amounts)
        still_lacking = deficit - unprotected.sum(axis=0)
        rows = np.flatnonzero(still_lacking > 0)
        for_resource = _fewest_to_reach(still_lacking[rows], protected[:, rows])
        violations[rows] = np.maximum(violations[rows], for_resource)
    return violations


def _lowest_sufficient_priority(arrays: ItemTable, deficits: Floats, ascending: Int64s, violations: Int64s) -> Int64s:
    """Return, for each row, the lowest of the priorities that needs no more than the row's `violations`."""
    # A higher priority only admits more victims, so this is a bisection, on all rows at once.
    row_count = deficits.shape[1]
    low = np.zeros(row_count, np.intp)
    high = np.full(row_count, len(ascending) - 1)
    while (low < high).any():
        middle = (low + high) // 2
        admitted = arrays.priorities <= ascending[middle]
        is_enough = _least_violations(arrays, deficits, admitted) <= violations
        low = np.where(is_enough, low, middle + 1)
        high = np.where(is_enough, middle, high)
    lowest: Int64s = ascending[high]
    return lowest


def _least_items(arrays: ItemTable, deficits: Floats, violations: Int64s, admitted: Mask) -> Int64s:
    """Count, for each row, the admitted items that must go. The resource that needs the most victims decides."""
    items = violations  # each violation is one evicted item
    for amounts, deficit in zip(arrays.amounts, deficits, strict=True):
        usable = _zero_unless(admitted & ~arrays.protected, amounts)
        if violations.any():
            # Of the protected items, only as many may be used as the row has violations.
            protected = _zero_unless(admitted & arrays.protected, amounts)
            usable = np.vstack([usable, _keep_largest(protected, counts=violations)])
        items = np.maximum(items, _fewest_to_reach(deficit, usable))
    return items


def _keep_largest(amounts: Floats, counts: Int64s) -> Floats:
    """Return as many of each row's largest amounts as `counts` says, with zeros in place of the others."""
    position_numbers = np.arange(len(amounts))[:, None]
    return _zero_unless(position_numbers < counts, _largest_first(amounts))


def _fewest_to_reach(deficit: Floats, amounts: Floats) -> Int64s:
    """Count, for each row, the largest amounts that it takes to reach its deficit.

    The count exceeds the number of positions if all amounts together are too little.
    """
    running_sums = _largest_first(amounts).cumsum(axis=0)
    falling_short = (running_sums < deficit).sum(axis=0)
    # If there is a deficit, one more item is needed to reach it.
    counts: Int64s = np.where(deficit > 0, falling_short + 1, falling_short)
    return counts


def _zero_unless(is_kept: Mask, amounts: Floats) -> Floats:
    return np.where(is_kept, amounts, 0.0)


def _largest_first(amounts: Floats) -> Floats:
    return np.sort(amounts, axis=0)[::-1]
