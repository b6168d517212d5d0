"""Places a group's members in many topology domains at once, with the same result as trying each domain separately.

A row is one candidate, and a shape is a set of members that the plugins treat alike. A row's key is the value by which
rows are sorted for the next member; the smallest key is best.

No row is in two domains, so one array holds the resource usage of all domains and one plugin call evaluates them all.
The rows are arranged in a grid, with one line per domain and one cell per row. The caller checks minimums and explains
rejections.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

import numpy as np

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.shapes import INFEASIBLE, IncomparableError, Shape
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

NO_ROW: Final = -1
MIN_MERGED: Final = 8
"""Fewer members than this are faster to place one at a time."""
_MAX_MERGED: Final = 16_384
"""The upper limit on members times domains in one batch. Sorting a batch of this size takes a few milliseconds."""


class BatchPlacer:
    """Places members in several domains of one pool, and records their resource usage in the shapes' shared view."""

    def __init__(self, context: PlacementContext, domains: Sequence[Rows]) -> None:
        """`domains` holds the rows of each domain, ascending."""
        self._context = context
        self._width = max(1, *map(len, domains))
        grid = np.full((len(domains), self._width), NO_ROW, np.intp)
        for line, rows in zip(grid, domains, strict=True):
            line[: len(rows)] = rows
        self._rows = grid.ravel()
        self._starts = np.arange(len(domains)) * self._width
        self._changed: list[Rows] = []
        """A log of the cells that received members."""
        self._keys: dict[Shape, tuple[Int64s, int]] = {}
        """For each shape, the keys of all cells and the length of the log when they were last updated."""

    def batches(self, shapes: Sequence[int]) -> Iterator[slice]:
        """Split a list of members, given as shape indexes, into batches for `place`."""
        start = 0
        most = max(_MAX_MERGED // len(self._starts), 1)
        for _, run in groupby(shapes):
            end = start + len(list(run))
            step = most if end - start >= MIN_MERGED else 1
            yield from (slice(at, min(at + step, end)) for at in range(start, end, step))
            start = end

    async def place(self, shape: Shape, count: int) -> Rows:
        """Place `count` members in every domain. Return their rows as [domains, count], with NO_ROW where none fits.

        Raises IncomparableError and PluginError.
        """
        await self._context.pause()
        return self._one(shape) if count == 1 else await self._many(shape, count)

    def _one(self, shape: Shape) -> Rows:
        keys = self._current(shape)
        best = keys[0].reshape(-1, self._width)
        cells = best.argmin(axis=1) + self._starts
        # Each later part of the key breaks the ties that the earlier ones left.
        for part in keys[1:]:
            best = np.where(best == best.take(cells)[:, np.newaxis], part.reshape(best.shape), INFEASIBLE)
            cells = best.argmin(axis=1) + self._starts
        rows = self._rows[cells]
        fits = keys[0].take(cells) != INFEASIBLE
        shape.add(rows[fits])
        self._changed.append(cells[fits])
        return np.where(fits, rows, NO_ROW)[:, np.newaxis]

    async def _many(self, shape: Shape, count: int) -> Rows:
        """Sort each domain's offers (see `_offers`), and assign the best `count` offers to the members in order."""
        cells, keys = await self._offers(shape, count)
        cells = cells[np.lexsort((cells, *keys[::-1], cells // self._width))]
        lines = cells // self._width
        offers = np.bincount(lines, minlength=len(self._starts))
        # The offers are sorted by domain, so an offer's turn is its distance from the first offer of its domain.
        turns = np.arange(len(cells)) - (offers.cumsum() - offers)[lines]
        taken = turns < count
        chosen = np.full((len(self._starts), count), NO_ROW, np.intp)
        chosen[lines[taken], turns[taken]] = self._rows[cells[taken]]
        members = np.bincount(cells[taken])
        changed = np.flatnonzero(members)
        shape.add(self._rows[changed], members[changed])
        self._changed.append(changed)
        return chosen

    async def _offers(self, shape: Shape, count: int) -> tuple[Rows, Int64s]:
        """Return the offers and their sort keys. An offer is a cell's bid for one more member, so cells can repeat.

        If placing a member improves a row's key, the next member takes that row too. An offer is therefore ordered by
        the row's worst key so far. A row makes further offers only while that key is among the best `count` in its
        domain.
        """
        saved = [(array, array.copy()) for array in shape.scratch]
        cells = np.arange(len(self._rows))
        keys = self._current(shape)
        # Each line keeps its `count` best keys so far on the left, and receives the new offers on the right.
        best = np.full((len(self._starts), count + self._width), INFEASIBLE - 1, np.int64)
        all_cells = []
        all_keys = []
        for _ in range(count):
            lines, columns = np.divmod(cells, self._width)
            best[lines, count + columns] = keys[0]
            best.partition(count - 1, axis=1)
            followed = np.flatnonzero(keys[0] <= best[lines, count - 1])
            cells = cells[followed]
            keys = keys.take(followed, axis=1)
            all_cells.append(cells)
            all_keys.append(keys)
            if not len(cells):
                break
            await self._context.pause()
            shape.add(self._rows[cells])
            keys = _worse(keys, shape.keys(self._rows[cells]))
        # Offers are only bids. `_many` adds the usage of those that win.
        for array, before in saved:
            array[:] = before
        cells = np.concatenate(all_cells)
        keys = np.concatenate(all_keys, axis=1)
        left = np.flatnonzero(keys[0] <= best[cells // self._width, count - 1])
        return cells[left], keys.take(left, axis=1)

    def _current(self, shape: Shape) -> Int64s:
        """Return the keys of all cells for the next member. Only the cells that changed are re-evaluated."""
        keys, seen = self._keys.get(shape) or (self._initial(shape), len(self._changed))
        if seen < len(self._changed):
            cells = np.concatenate(self._changed[seen:])
            keys[:, cells] = shape.keys(self._rows[cells])
        self._keys[shape] = keys, len(self._changed)
        return keys

    def _initial(self, shape: Shape) -> Int64s:
        cells = np.flatnonzero(self._rows != NO_ROW)
        order_keys = shape.keys(self._rows[cells])
        feasible = cells[order_keys[0] != INFEASIBLE]
        # A scaled score depends on the other rows, so it can be left out only if it is equal within each domain.
        for raw in shape.scaled(self._rows[feasible]):
            if np.diff(raw)[np.diff(feasible // self._width) == 0].any():
                raise IncomparableError
        keys = np.full((len(order_keys), len(self._rows)), INFEASIBLE, np.int64)
        keys[:, cells] = order_keys
        return keys


def _worse(one: Int64s, other: Int64s) -> Int64s:
    """Compare two arrays of keys column by column, and return the lexicographically larger key of each pair."""
    is_larger = one[-1] > other[-1]
    for left, right in zip(one[-2::-1], other[-2::-1], strict=True):
        is_larger = (left > right) | ((left == right) & is_larger)
    return np.where(is_larger, one, other)
