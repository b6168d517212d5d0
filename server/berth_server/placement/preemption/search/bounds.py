"""Computes, for one item and all candidates at once, the least that the victims on each candidate can cost.

`ItemSearch` reads the candidates in the order of these lower bounds. The three parts of a `Cost` are found in turn:

1. Violations: how many items that a spent budget *protects* must go, even if all unprotected ones do.
2. Priority: the lowest priority up to which victims must be *admitted* for that number of violations to be enough.
3. Items: how many of the admitted items must go, if the largest go first.

For example, a Node lacks 4 cpu. It runs two Pods of priority 0 with 1 cpu each, one of priority 10 with 3 cpu, and one
of priority 20 with 4 cpu. Priority 10 is enough, and then two Pods must go, so the bound is `Cost(0, 10, 2)`.

A bound is exact if one resource is short, all items can go singly, and no victims share a budget. Amounts are
float64[S, N], for S slots (items) on each of N rows (candidates).
"""

from collections.abc import Sequence

import numpy as np

from berth_server.placement.preemption.search.index import Floats, SlotTable
from berth_server.placement.preemption.search.steps import Mask
from berth_server.state.pool import Int64s


def least_costs(slots: SlotTable, deficits: Floats, levels: Sequence[int]) -> Int64s:
    """Return a lower bound on each row's Cost, as int64[3, N].

    `deficits` has what each row lacks, with one line for each resource of `slots.amounts`. `levels` are the priorities
    that may be evicted, in ascending order, and the highest must free enough on every row.
    """
    priorities = np.array(levels)
    size = deficits.shape[1]
    violations = _violations(slots, deficits, slots.priorities <= priorities[-1])

    # A higher priority only admits more victims, so bisection finds the lowest that needs no more violations.
    low = np.zeros(size, np.intp)
    high = np.full(size, len(levels) - 1)
    while (low < high).any():
        middle = (low + high) // 2
        is_enough = _violations(slots, deficits, slots.priorities <= priorities[middle]) <= violations
        low = np.where(is_enough, low, middle + 1)
        high = np.where(is_enough, middle, high)

    # Each resource needs some number of victims, and the largest number is the bound. Of the protected items, only as
    # many may be used as the row has violations.
    admitted = slots.priorities <= priorities[high]
    items = violations  # each violation is one evicted item
    for amounts, deficit in zip(slots.amounts, deficits, strict=True):
        usable = _only(amounts, admitted & ~slots.protected)
        if violations.any():
            protected = _descending(_only(amounts, admitted & slots.protected))
            # This is true for the first slots of each row, as many as the row has violations.
            may_violate = np.arange(len(protected))[:, None] < violations
            usable = np.vstack([usable, _only(protected, may_violate)])
        items = np.maximum(items, _fewest(usable, deficit))
    return np.array([violations, priorities[high], items])


def _violations(slots: SlotTable, deficits: Floats, admitted: Mask) -> Int64s:
    """Count, for each row, the protected items that must go even if all other admitted items do.

    The count exceeds S if even all admitted items free too little.
    """
    violations = np.zeros(deficits.shape[1], np.int64)
    for amounts, deficit in zip(slots.amounts, deficits, strict=True):
        rest = deficit - _only(amounts, admitted & ~slots.protected).sum(axis=0)
        rows = np.flatnonzero(rest > 0)
        protected = _only(amounts, admitted & slots.protected)[:, rows]
        violations[rows] = np.maximum(violations[rows], _fewest(protected, rest[rows]))
    return violations


def _fewest(amounts: Floats, deficit: Floats) -> Int64s:
    """Count, for each row, the largest amounts that it takes to reach its deficit.

    It exceeds S if all are too little.
    """
    # Count the running sums that fall short, plus the one item that reaches the deficit, if there is a deficit.
    counts: Int64s = (_descending(amounts).cumsum(axis=0) < deficit).sum(axis=0) + (deficit > 0)
    return counts


def _only(amounts: Floats, kept: Mask) -> Floats:
    return np.where(kept, amounts, 0.0)


def _descending(amounts: Floats) -> Floats:
    return np.sort(amounts, axis=0)[::-1]
