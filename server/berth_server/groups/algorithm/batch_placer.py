"""Places a group's members in many topology domains at once, with the same result as trying each domain separately.

Trying 1,000 members in each of 50 racks would take 50,000 scheduling cycles. But no candidate is in two racks, so one
array can hold the resource usage of all racks, and one plugin call can evaluate them all. The `evaluators`
call this module; they check the minimums and explain the rejections.

- A row's sort key says how good the row is for the next member of a class. The smallest key is best. A key has one or
  more parts, which compare like a tuple, so the keys of many rows are an array [parts, rows].
- The *grid* is an array [domains, width], with one *cell* for each row of a domain. Small domains are padded with
  NO_ROW. Cells are numbered through the whole grid, so `cell // width` is a cell's domain.

For a single member, each domain takes its cell with the smallest key. Many members of one class are placed by one sort.
Each cell makes a bid for its first member, another for its second, and so on, and the best bids of a domain win.
If Node a bids the keys 10 and 30, and Node b bids 20 and 40, then three members go to a, b and a.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.extension_points import NO_ROW
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.member_classes import MemberClass
from berth_server.groups.algorithm.sort_keys import INFEASIBLE, IncomparableError
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

MIN_MERGED: Final = 8
"""The fewest members that are merged into a batch, and placed by one sort. Fewer are faster to place one at a time."""
_MAX_MERGED: Final = 16_384
"""The upper limit on members times domains in one batch. Sorting a batch of this size takes a few milliseconds."""


class _Bids(NamedTuple):
    """Some bids. A cell appears once for each member that it bids for."""

    cells: Rows
    sort_keys: Int64s
    """Indexed by [part of the key, bid]."""

    def where(self, is_selected: NDArray[np.bool_]) -> "_Bids":
        """Return the selected bids."""
        positions = np.flatnonzero(is_selected)
        return _Bids(self.cells[positions], self.sort_keys.take(positions, axis=1))


class _Race:
    """The best `winner_count` keys that each domain has received so far, to drop hopeless bids early.

    Only the first part of a key is kept. Bids that tie in it all stay in the race, and the final sort decides.
    """

    def __init__(self, domain_count: int, width: int, winner_count: int) -> None:
        self._width = width
        self._winner_count = winner_count
        # Each domain has its best keys on the left, and receives new bids on the right. The initial value lets every
        # feasible bid into the race, and no other.
        self._sort_keys = np.full((domain_count, winner_count + width), INFEASIBLE - 1, np.int64)

    def enter(self, bids: _Bids) -> None:
        """Add at most one bid for each cell."""
        domains, columns = np.divmod(bids.cells, self._width)
        self._sort_keys[domains, self._winner_count + columns] = bids.sort_keys[0]
        self._sort_keys.partition(self._winner_count - 1, axis=1)  # moves the best keys of each domain to the left

    def contenders(self, bids: _Bids) -> _Bids:
        """Return the bids that are at least as good as the worst key that still wins in their domain."""
        domains = bids.cells // self._width
        worst_winning_keys = self._sort_keys[domains, self._winner_count - 1]
        return bids.where(bids.sort_keys[0] <= worst_winning_keys)


class BatchPlacer:
    """Places members in several domains of one pool, and records their resource usage in the classes' shared view."""

    def __init__(self, context: PlacementContext, domains: Sequence[Rows], most_per_row: int = _MAX_MERGED) -> None:
        """`domains` holds the rows of each domain, ascending. Pass `most_per_row` if no row fits more members."""
        self._context = context
        self._most_per_row = most_per_row
        self._domain_count = len(domains)
        self._width = max(1, *map(len, domains))
        grid = np.full((self._domain_count, self._width), NO_ROW, np.intp)
        for cells, rows in zip(grid, domains, strict=True):
            cells[: len(rows)] = rows
        self._row_of_cell = grid.ravel()
        self._first_cell_of_domain = np.arange(self._domain_count) * self._width

        self._change_log: list[Rows] = []
        """For each placement so far, the cells that received members."""
        self._cached_keys: dict[MemberClass, tuple[Int64s, int]] = {}
        """For each class, the keys of all cells, and how many entries of the log those keys reflect."""

    def batches(self, classes: Sequence[int]) -> Iterator[slice]:
        """Split a list of members, given as class indexes, into batches of consecutive members of one class."""
        largest_batch = max(_MAX_MERGED // self._domain_count, 1)
        start = 0
        for _, members_of_class in groupby(classes):
            member_count = len(list(members_of_class))
            end = start + member_count
            # A batch computes keys once for each member of the fullest row, and sorting costs about as much again.
            is_worth_a_batch = member_count >= min(MIN_MERGED, self._most_per_row + 2)
            batch_size = largest_batch if is_worth_a_batch else 1
            for first in range(start, end, batch_size):
                yield slice(first, min(first + batch_size, end))
            start = end

    async def place(self, member_class: MemberClass, count: int) -> Rows:
        """Place `count` members in every domain. Return their rows as [domains, count], with NO_ROW where none fits.

        Raises PluginError, and IncomparableError if the rows have no keys that are independent of each other.
        """
        await self._context.pause()
        if count == 1:
            return self._place_one(member_class)
        return await self._place_many(member_class, count)

    # --- one member -------------------------------------------------------------------------------------------------

    def _place_one(self, member_class: MemberClass) -> Rows:
        """Place one member in each domain, on the cell with the smallest key."""
        sort_keys = self._current_keys(member_class)
        best_cells = self._best_cell_of_each_domain(sort_keys)
        best_rows = self._row_of_cell[best_cells]
        fits = sort_keys[0].take(best_cells) != INFEASIBLE

        member_class.put_members(best_rows[fits])
        self._change_log.append(best_cells[fits])

        row_of_domain = np.where(fits, best_rows, NO_ROW)
        return row_of_domain[:, np.newaxis]

    def _best_cell_of_each_domain(self, sort_keys: Int64s) -> Rows:
        grid = sort_keys[0].reshape(-1, self._width)
        best_cells: Rows = grid.argmin(axis=1) + self._first_cell_of_domain
        # Each later part of the key breaks the ties that the earlier ones left. INFEASIBLE is larger than any key.
        for part in sort_keys[1:]:
            best_of_domain = grid.take(best_cells)[:, np.newaxis]
            is_tied_for_best = grid == best_of_domain
            grid = np.where(is_tied_for_best, part.reshape(grid.shape), INFEASIBLE)
            best_cells = grid.argmin(axis=1) + self._first_cell_of_domain
        return best_cells

    # --- many members -----------------------------------------------------------------------------------------------

    async def _place_many(self, member_class: MemberClass, count: int) -> Rows:
        """Sort each domain's bids, and give the best `count` bids to the members in order."""
        bids = await self._collect_bids(member_class, count)
        cells = self._cells_by_domain_and_key(bids)
        domains = cells // self._width
        ranks = self._ranks_within_domains(domains)

        # The bid with the rank 0 gets the first member of its domain, and so on.
        wins = ranks < count
        winning_cells = cells[wins]
        chosen_rows = np.full((self._domain_count, count), NO_ROW, np.intp)
        chosen_rows[domains[wins], ranks[wins]] = self._row_of_cell[winning_cells]

        self._add_members(member_class, winning_cells)
        return chosen_rows

    async def _collect_bids(self, member_class: MemberClass, count: int) -> _Bids:
        """Return the bids that may be among the best `count` of their domain.

        Each round collects one bid from every cell that is still in the race. A cell leaves the race when its bid
        cannot win, because its later bids are no better.
        """
        saved_usage = [(array, array.copy()) for array in member_class.arrays_with_members]
        race = _Race(self._domain_count, self._width, count)
        bids = _Bids(np.arange(len(self._row_of_cell)), self._current_keys(member_class))
        rounds = []
        while True:
            race.enter(bids)
            bids = race.contenders(bids)
            rounds.append(bids)
            if not len(bids.cells) or len(rounds) == min(count, self._most_per_row):
                break
            await self._context.pause()
            # A cell's next bid is its key once it has one more member.
            rows = self._row_of_cell[bids.cells]
            member_class.put_members(rows)
            bids = _next_bids(bids, member_class.sort_keys.of_rows(rows))

        # Take back the members that the rounds have put on the rows. Only the bids that win will get one.
        for array, saved in saved_usage:
            array[:] = saved

        all_cells = np.concatenate([of_round.cells for of_round in rounds])
        all_keys = np.concatenate([of_round.sort_keys for of_round in rounds], axis=1)
        return race.contenders(_Bids(all_cells, all_keys))

    def _cells_by_domain_and_key(self, bids: _Bids) -> Rows:
        """Return the cells of the bids, sorted by domain, then by key, and then by cell."""
        domains = bids.cells // self._width
        least_significant_first = (bids.cells, *bids.sort_keys[::-1], domains)
        return bids.cells[np.lexsort(least_significant_first)]

    def _ranks_within_domains(self, sorted_domains: Rows) -> Rows:
        """Number the entries of each domain from 0. For example, the domains [0, 0, 0, 2, 2] give [0, 1, 2, 0, 1]."""
        entries_per_domain = np.bincount(sorted_domains, minlength=self._domain_count)
        first_entry_of_domain = entries_per_domain.cumsum() - entries_per_domain
        ranks: Rows = np.arange(len(sorted_domains)) - first_entry_of_domain[sorted_domains]
        return ranks

    def _add_members(self, member_class: MemberClass, cell_of_member: Rows) -> None:
        members_per_cell = np.bincount(cell_of_member)
        changed_cells = np.flatnonzero(members_per_cell)
        member_class.put_members(self._row_of_cell[changed_cells], members_per_cell[changed_cells])
        self._change_log.append(changed_cells)

    # --- keys -------------------------------------------------------------------------------------------------------

    def _current_keys(self, member_class: MemberClass) -> Int64s:
        """Return the keys of all cells for the next member. Only the cells that changed are re-evaluated."""
        if member_class in self._cached_keys:
            sort_keys, applied_entries = self._cached_keys[member_class]
            if applied_entries < len(self._change_log):
                changed_cells = np.concatenate(self._change_log[applied_entries:])
                sort_keys[:, changed_cells] = member_class.sort_keys.of_rows(self._row_of_cell[changed_cells])
        else:
            sort_keys = self._initial_keys(member_class)
        self._cached_keys[member_class] = sort_keys, len(self._change_log)
        return sort_keys

    def _initial_keys(self, member_class: MemberClass) -> Int64s:
        """Return the keys of all cells, with INFEASIBLE for the padding. Raises IncomparableError."""
        real_cells = np.flatnonzero(self._row_of_cell != NO_ROW)
        real_keys = member_class.sort_keys.of_rows(self._row_of_cell[real_cells])
        is_feasible = real_keys[0] != INFEASIBLE
        self._require_equal_scaled_scores(member_class, real_cells[is_feasible])

        part_count = len(real_keys)
        sort_keys = np.full((part_count, len(self._row_of_cell)), INFEASIBLE, np.int64)
        sort_keys[:, real_cells] = real_keys
        return sort_keys

    def _require_equal_scaled_scores(self, member_class: MemberClass, feasible_cells: Rows) -> None:
        """Raise IncomparableError if a score that is scaled relative to other rows differs within a domain.

        Keys omit such scores. That is right only if they are equal for all feasible rows of a domain.
        """
        domains = feasible_cells // self._width
        is_next_in_same_domain = domains[1:] == domains[:-1]
        for raw_scores in member_class.sort_keys.omitted_scores(self._row_of_cell[feasible_cells]):
            differs_from_next = raw_scores[1:] != raw_scores[:-1]
            if np.count_nonzero(differs_from_next & is_next_in_same_domain):
                raise IncomparableError


def _next_bids(bids: _Bids, new_keys: Int64s) -> _Bids:
    """Return what the same cells bid for one more member, now that their rows have `new_keys`.

    A member may improve a row's key, as with a score that prefers full Nodes. The next member then takes that row too,
    but not before the first one has. So a bid's key is the row's worst key so far.
    """
    return _Bids(bids.cells, _worse_keys(bids.sort_keys, new_keys))


def _worse_keys(sort_keys: Int64s, other_keys: Int64s) -> Int64s:
    """Compare two arrays of keys column by column, and return the lexicographically larger key of each pair."""
    # Go from the last part to the first, so that an earlier part overrides the later ones unless it ties.
    is_larger = sort_keys[-1] > other_keys[-1]
    for part in reversed(range(len(sort_keys) - 1)):
        is_tie = sort_keys[part] == other_keys[part]
        is_larger = (sort_keys[part] > other_keys[part]) | (is_tie & is_larger)
    return np.where(is_larger, sort_keys, other_keys)
