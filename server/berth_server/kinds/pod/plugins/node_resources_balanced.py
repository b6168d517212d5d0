"""A Node of which cpu and memory are used alike can take more: a Pod that mends the balance is better there."""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.kinds.pod.plugins.shares import Capacities, Float64s, by_use, capacities, used, used_of
from berth_server.kinds.pod.requests import CPU, MEMORY
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

_HALF = MAX_NODE_SCORE // 2


class NodeResourcesBalancedAllocation:
    """Score: 75 if the Pod changes nothing of the balance between cpu and memory, more if it mends it."""

    NAME: ClassVar[str] = "NodeResourcesBalancedAllocation"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    DEFAULT_WEIGHT: ClassVar[int] = 1
    FIXED: ClassVar[bool] = False
    SCALED: ClassVar[bool] = False

    def prepare(self, item: Item, view: View) -> Int64s | None:
        """Return what is asked of cpu and memory; a Pod that asks for neither has no balance."""
        del view
        amounts = dict(item.requests)
        cpu, memory = amounts.get(CPU, 0), amounts.get(MEMORY, 0)
        return np.array([[cpu], [memory]], np.int64) if cpu or memory else None

    def class_key(self, item: Item) -> Hashable:
        """What is asked for."""
        return item.requests

    def score(self, prepared: Int64s, view: View, rows: Rows | slice) -> Int64s:
        """Return the score."""
        have = capacities(view)
        # Where float64 is exact for what a Node has, more than that is a share of 1 however it is rounded.
        now = by_use(view, "used", _used_now, rows) if have.exact else used(view, have.indexes, rows)
        # Half of 50 more than the gain, and 50: as one half of 150 more than it.
        score = _balance(now + prepared.astype(now.dtype), have, rows)
        score += by_use(view, "balance", _owed_now, rows)
        score >>= 1
        return score

    def score_row(self, prepared: Int64s, view: View, row: int) -> int:
        """See RowScore."""
        have = capacities(view)
        cpu, memory = (used_of(view, index, row) for index in have.indexes)
        asked_cpu, asked_memory = prepared[:, 0].tolist()
        after = _balance_of(cpu + asked_cpu, memory + asked_memory, have, row)
        return _HALF + ((_HALF + after - _balance_of(cpu, memory, have, row)) >> 1)

    def normalize(self, keys: Int64s) -> Int64s:
        """Return the keys: they are scores already."""
        return keys

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """See Patched."""
        del low, high
        return keys

    def raw(self, prepared: Int64s, view: View, row: int) -> int:
        """Return the score."""
        return int(self.score(prepared, view, slice(row, row + 1))[0])


def _balance_of(cpu: int, memory: int, have: Capacities, row: int) -> int:
    """Do as `_balance` for one row, in the same steps."""
    has_cpu, has_memory = have.amounts[:, row].tolist()
    if not has_cpu or not has_memory:
        return MAX_NODE_SCORE
    deviation = abs((min(cpu / has_cpu, 1.0) - min(memory / has_memory, 1.0)) / 2)
    return int((1.0 - deviation) * MAX_NODE_SCORE)


def _used_now(view: View, rows: Rows | slice) -> Float64s:
    return used(view, capacities(view).indexes, rows).astype(np.float64)


def _owed_now(view: View, rows: Rows | slice) -> Int64s:
    have = capacities(view)
    return 3 * _HALF - _balance(used(view, have.indexes, rows), have, rows)


def _balance(taken: Int64s | Float64s, have: Capacities, rows: Rows | slice) -> Int64s:
    """Return 100 less the deviation of both shares, in the float64 steps that kube-scheduler takes."""
    amounts = of_rows(have.amounts, rows)
    if have.complete:
        shares: Float64s = taken / amounts
        np.minimum(shares, 1.0, out=shares)
        deviation = shares[0] - shares[1]
        deviation *= 0.5
        np.abs(deviation, out=deviation)
    else:
        shares = np.minimum(np.divide(taken, amounts, out=np.zeros(taken.shape), where=amounts > 0), 1.0)
        deviation = np.where(have.weights[rows] > 1, np.abs((shares[0] - shares[1]) / 2), 0.0)
    np.subtract(1.0, deviation, out=deviation)
    deviation *= MAX_NODE_SCORE
    score: Int64s = deviation.astype(np.int64)
    return score
