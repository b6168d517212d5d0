"""Places a group's members in many topology domains at once, with the same result as trying each domain separately.

Trying 1,000 members in each of 50 racks would take 50,000 scheduling cycles. But no candidate is in two racks, so one
array can hold the resource usage of all racks, and one plugin call can evaluate them all. `counting` and
`domain_evaluator` call this module; they check the minimums and explain the rejections.

- A *row* is one candidate, and a *shape* is a set of members that the plugins treat alike.
- A row's *key* says how good the row is for the next member of a shape. The smallest key is best. A key has one or more
  parts, which compare like a tuple, so the keys of many rows are an array [parts, rows].
- The *grid* has one *line* for each domain, and in it one *cell* for each row. Short lines are padded with NO_ROW.
  Cells are numbered through the whole grid, so `cell // width` is a cell's line.

For a single member, each line takes its cell with the smallest key. Many members of one shape are placed by one sort.
Each cell makes an *offer* for its first member, another for its second, and so on, and the best offers of a line win.
If Node a offers the keys 10 and 30, and Node b offers 20 and 40, then three members go to a, b and a.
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
"""In the grid, a cell that is only padding. In a result, a member that fits nowhere in the domain."""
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
        """The row in each cell."""
        self._starts = np.arange(len(domains)) * self._width
        """The first cell of each line."""
        self._changed: list[Rows] = []
        """A log of the cells that received members."""
        self._keys: dict[Shape, tuple[Int64s, int]] = {}
        """For each shape, the keys of all cells and the length of the log when they were last updated."""

    def batches(self, shapes: Sequence[int]) -> Iterator[slice]:
        """Split a list of members, given as shape indexes, into batches of consecutive members of one shape."""
        start = 0
        max_batch = max(_MAX_MERGED // len(self._starts), 1)
        for _, same_shape in groupby(shapes):
            end = start + len(list(same_shape))
            step = max_batch if end - start >= MIN_MERGED else 1
            yield from (slice(first, min(first + step, end)) for first in range(start, end, step))
            start = end

    async def place(self, shape: Shape, count: int) -> Rows:
        """Place `count` members in every domain. Return their rows as [domains, count], with NO_ROW where none fits.

        Raises PluginError, and IncomparableError if the rows have no keys that are independent of each other.
        """
        await self._context.pause()
        return self._place_one(shape) if count == 1 else await self._place_many(shape, count)

    def _place_one(self, shape: Shape) -> Rows:
        """Place one member in each domain, on the cell with the smallest key."""
        keys = self._current_keys(shape)
        best = keys[0].reshape(-1, self._width)  # the first part of each key, as a grid
        cells = best.argmin(axis=1) + self._starts
        # Each later part of the key breaks the ties that the earlier ones left. INFEASIBLE is larger than any key.
        for part in keys[1:]:
            is_tied_for_best = best == best.take(cells)[:, np.newaxis]
            best = np.where(is_tied_for_best, part.reshape(best.shape), INFEASIBLE)
            cells = best.argmin(axis=1) + self._starts
        rows = self._rows[cells]
        fits = keys[0].take(cells) != INFEASIBLE
        shape.add(rows[fits])  # adds one member's usage to each of these rows
        self._changed.append(cells[fits])
        return np.where(fits, rows, NO_ROW)[:, np.newaxis]

    async def _place_many(self, shape: Shape, count: int) -> Rows:
        """Sort each domain's offers, and give the best `count` offers to the members in order."""
        cells, keys = await self._offers(shape, count)
        # Sort by line, then by key, then by cell. lexsort takes the most significant array last.
        cells = cells[np.lexsort((cells, *keys[::-1], cells // self._width))]
        lines = cells // self._width
        offers_per_line = np.bincount(lines, minlength=len(self._starts))
        # The offers are sorted by domain, so an offer's turn is its distance from the first offer of its domain.
        first_offer_of_line = offers_per_line.cumsum() - offers_per_line
        turns = np.arange(len(cells)) - first_offer_of_line[lines]
        taken = turns < count
        chosen = np.full((len(self._starts), count), NO_ROW, np.intp)
        chosen[lines[taken], turns[taken]] = self._rows[cells[taken]]
        members_per_cell = np.bincount(cells[taken])
        changed = np.flatnonzero(members_per_cell)
        shape.add(self._rows[changed], members_per_cell[changed])
        self._changed.append(changed)
        return chosen

    async def _offers(self, shape: Shape, count: int) -> tuple[Rows, Int64s]:
        """Return the cell and the key of each offer that may win. A cell appears once for each member that it bids for.

        Each round collects one offer from every cell that is still in the race, and then adds a member to these cells
        to get their next keys. A cell stays in the race while its key is among the best `count` of its line.

        A member may improve a row's key, as with a score that prefers full Nodes. The next member then takes that row
        too, but not before the first one has. So an offer's key is the row's worst key so far.
        """
        saved = [(array, array.copy()) for array in shape.scratch]  # the arrays that `shape.add` changes
        cells = np.arange(len(self._rows))
        keys = self._current_keys(shape)
        # Each line keeps its `count` best keys so far on the left, and receives the new offers on the right. Only the
        # first part of a key is kept. The initial value lets every feasible offer into the race, and no other.
        best = np.full((len(self._starts), count + self._width), INFEASIBLE - 1, np.int64)
        all_cells = []
        all_keys = []
        for _ in range(count):
            lines, columns = np.divmod(cells, self._width)
            best[lines, count + columns] = keys[0]
            best.partition(count - 1, axis=1)  # column `count - 1` now has the worst key that still wins
            in_race = np.flatnonzero(keys[0] <= best[lines, count - 1])
            cells = cells[in_race]
            keys = keys.take(in_race, axis=1)
            all_cells.append(cells)
            all_keys.append(keys)
            if not len(cells):
                break
            await self._context.pause()
            shape.add(self._rows[cells])
            keys = _worse(keys, shape.keys(self._rows[cells]))
        # Offers are only bids. `_place_many` adds the usage of those that win.
        for array, before in saved:
            array[:] = before
        cells = np.concatenate(all_cells)
        keys = np.concatenate(all_keys, axis=1)
        may_win = np.flatnonzero(keys[0] <= best[cells // self._width, count - 1])
        return cells[may_win], keys.take(may_win, axis=1)

    def _current_keys(self, shape: Shape) -> Int64s:
        """Return the keys of all cells for the next member. Only the cells that changed are re-evaluated."""
        if shape not in self._keys:
            self._keys[shape] = self._initial_keys(shape), len(self._changed)
        keys, seen = self._keys[shape]  # `seen` entries of the log are in the keys already
        if seen < len(self._changed):
            cells = np.concatenate(self._changed[seen:])
            keys[:, cells] = shape.keys(self._rows[cells])
        self._keys[shape] = keys, len(self._changed)
        return keys

    def _initial_keys(self, shape: Shape) -> Int64s:
        """Return the keys of all cells, with INFEASIBLE for the padding. Raises IncomparableError."""
        cells = np.flatnonzero(self._rows != NO_ROW)
        order_keys = shape.keys(self._rows[cells])
        feasible = cells[order_keys[0] != INFEASIBLE]
        # Keys omit the scores that are scaled relative to other rows. That is right only if such a score is equal for
        # all feasible rows of a line, so compare the neighbours within each line.
        for raw in shape.scaled(self._rows[feasible]):
            is_next_in_same_line = np.diff(feasible // self._width) == 0
            if np.diff(raw)[is_next_in_same_line].any():
                raise IncomparableError
        keys = np.full((len(order_keys), len(self._rows)), INFEASIBLE, np.int64)
        keys[:, cells] = order_keys
        return keys


def _worse(keys: Int64s, other_keys: Int64s) -> Int64s:
    """Compare two arrays of keys column by column, and return the lexicographically larger key of each pair."""
    # Go from the last part to the first, so that an earlier part overrides the later ones unless it ties.
    is_larger = keys[-1] > other_keys[-1]
    for left, right in zip(keys[-2::-1], other_keys[-2::-1], strict=True):
        is_larger = (left > right) | ((left == right) & is_larger)
    return np.where(is_larger, keys, other_keys)
