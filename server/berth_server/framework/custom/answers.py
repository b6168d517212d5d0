"""Caches a custom plugin's answers (filter codes or scores) by the values that it declares to read.

A plugin's Python code is too slow to run on every Node for every Pod. If it reads only the label `zone`, then 5,000
Nodes in three zones need just three answers. Rows (candidates) that the plugin cannot tell apart share a *slot*. If the
plugin reads capacity or usage, called *amounts* here, every row has a slot of its own.

There are two levels, and neither needs to be told about changes:

- A *table* has the answer of each slot, for the items with one set of declared values. It is cached with `View.facet`,
  so it is dropped when a candidate's name, label or annotation changes. It stores the amounts that each answer was
  computed from, and compares them on every read, so it also serves the views of what-if trials and of gangs.
- The *memo* is a dict whose key is all the values that the plugin saw. It answers for single rows. It also refills the
  tables of a plugin that evaluates one candidate at a time.

Throughout, `item` is the declared values of the item, and not the item itself.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth.plugins import Reads
from berth_server.framework.contracts import Codes, CustomPluginError, PluginError
from berth_server.framework.custom.calls import PluginCaller
from berth_server.framework.custom.views import Values, Views, candidate_values
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Mutable
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

MAX_TABLES: Final = 64
MAX_MEMO: Final = 65_536
_UNKNOWN: Final = 255
"""In a table, marks a slot without an answer. Every code and every score is smaller."""


class _Table(Mutable):
    """The cached answers for the items with one set of declared values."""

    answers: Codes
    """The answer for each slot, or _UNKNOWN."""
    amounts: Int64s
    """int64[K, slots]: the K amounts from which each answer was computed."""


@dataclass
class _Slots:
    """The slots of one pool, and their tables."""

    of_row: Rows
    """The slot of each row."""
    values: list[Values]
    """The declared name, labels and annotations of each slot."""
    tables: dict[Values, _Table] = field(default_factory=dict)
    """By the declared values of the item, oldest first."""

    @cached_property
    def columns(self) -> NDArray[np.object_]:
        """`values`, with one line for each declared name, label or annotation."""
        return np.array(self.values, object).T


class Answers(ABC):
    """The cache of one plugin method. Subclasses call the plugin."""

    def __init__(
        self, caller: PluginCaller, reads: Reads, ask: Callable[[Any, Any], Any], *, counts_nominees: bool
    ) -> None:
        """`ask` calls the plugin with the views of an item and its candidates, and checks the answer.

        With `counts_nominees`, usage includes the capacity that is held for nominated items, as filters need.
        """
        self._caller = caller
        self._reads = reads
        self._ask = ask
        self._counts_nominees = counts_nominees
        self._views = Views(reads)
        self._memo: dict[tuple[Values, Values], int] = {}
        self._amount_count = len(reads.candidate_capacity) + len(reads.candidate_used)

    def of_rows(self, item: Values, view: View, rows: Rows | slice) -> Codes:
        """Return the answer for each of `rows`. Raises PluginError."""
        slots = view.facet(self, self._slots)  # cached in the pool, with this object as the key
        slot_ids = slots.of_row[rows]
        table = slots.tables.get(item) or self._table(slots, item)
        answers = table.answers.take(slot_ids)
        stale = answers == _UNKNOWN
        amounts = self._amounts(view, rows, len(slot_ids))
        for current, cached in zip(amounts, table.amounts, strict=True):
            stale |= current != cached.take(slot_ids)
        if not stale.any():
            return answers
        # Ask once for each stale slot, with the amounts of its first row.
        stale_slots, first_positions = np.unique(slot_ids[stale], return_index=True)
        amounts = amounts[:, stale][:, first_positions]
        try:
            table.answers[stale_slots] = self._caller.run(self._compute, item, slots, stale_slots, amounts)
        except CustomPluginError as error:
            # Find the candidate on which the plugin fails, so that the error can name it.
            position = self._first_failure(item, slots, stale_slots, amounts)
            if position is None:
                raise
            stale_rows = np.arange(len(view.columns))[rows][stale]
            row = stale_rows[first_positions[position]]
            raise error.on(view.columns.names[row]) from error
        table.amounts[:, stale_slots] = amounts
        return table.answers.take(slot_ids)

    def of_row(self, item: Values, view: View, row: int) -> int:
        """Return the answer for one row. This avoids numpy, because every decision calls it. Raises PluginError."""
        slots = view.facet(self, self._slots)
        values = slots.values[slots.of_row.item(row)]
        if self._amount_count:
            values += self._amounts_of_row(view, row)
        answer = self._memo.get((item, values))
        try:
            return self._caller.run(self._memoize, item, values) if answer is None else answer
        except CustomPluginError as error:
            raise error.on(view.columns.names[row]) from error

    def tentative(self, item: Values, view: View, rows: Rows) -> Codes:
        """Like `of_rows`, for rows that other filters reject. The answer is 0 where the plugin fails."""
        slots = view.facet(self, self._slots)
        slot_ids = slots.of_row[rows]
        amounts = self._amounts(view, rows, len(rows))
        distinct, first_positions, index_of_row = np.unique(slot_ids, return_index=True, return_inverse=True)
        amounts = amounts[:, first_positions]
        answers = np.zeros(len(distinct), np.uint8)
        # Split a batch that fails, so that one candidate does not hide the answers for the others.
        batches = [(0, len(distinct))] if len(rows) else []
        while batches:
            start, end = batches.pop()
            compute = partial(self._compute, item, slots, distinct[start:end], amounts[:, start:end])
            try:
                answers[start:end] = self._caller.run(compute, counts_errors=False)
            except PluginError:
                if end - start > 1:
                    middle = (start + end) // 2
                    batches += [(start, middle), (middle, end)]
        return answers[index_of_row]

    @abstractmethod
    def _compute(self, item: Values, slots: _Slots, slot_ids: Rows, amounts: Int64s) -> Sequence[int] | Codes:
        """Ask the plugin about these slots. `amounts` has one column for each of them."""

    @abstractmethod
    def _compute_one(self, item: Values, candidate: Values) -> int:
        """Ask the plugin about one candidate."""

    def _first_failure(self, item: Values, slots: _Slots, slot_ids: Rows, amounts: Int64s) -> int | None:
        """Halve a batch that failed until one slot is left, and return that slot's position in `slot_ids`.

        Return None if the plugin fails only on several slots together.
        """
        start = 0
        end = len(slot_ids)
        while end - start > 1:
            middle = (start + end) // 2
            for low, high in ((start, middle), (middle, end)):
                compute = partial(self._compute, item, slots, slot_ids[low:high], amounts[:, low:high])
                try:
                    self._caller.run(compute, counts_errors=False)
                except CustomPluginError:
                    start = low
                    end = high
                    break
            else:
                return None  # neither half fails by itself
        return start

    def _memoize(self, item: Values, candidate: Values) -> int:
        """Ask the plugin about one candidate, and store the answer in the memo."""
        if len(self._memo) >= MAX_MEMO:
            self._memo.clear()
        answer = self._memo[item, candidate] = self._compute_one(item, candidate)
        return answer

    def _slots(self, candidates: Sequence[Candidate]) -> _Slots:
        """Assign a slot to each of a pool's candidates."""
        values = [candidate_values(self._reads, candidate) for candidate in candidates]
        if self._amount_count:
            return _Slots(np.arange(len(values)), values)  # amounts differ from row to row
        slot_by_values: dict[Values, int] = {}  # values that are new get the next slot
        of_row = [slot_by_values.setdefault(value, len(slot_by_values)) for value in values]
        return _Slots(np.array(of_row, np.intp), list(slot_by_values))

    def _table(self, slots: _Slots, item: Values) -> _Table:
        """Add an empty table for an item's values. If there are too many tables, drop the oldest."""
        if len(slots.tables) >= MAX_TABLES:
            del slots.tables[next(iter(slots.tables))]
        size = len(slots.values)
        slots.tables[item] = _Table(np.full(size, _UNKNOWN, np.uint8), np.zeros((self._amount_count, size), np.int64))
        return slots.tables[item]

    def _amounts(self, view: View, rows: Rows | slice, count: int) -> Int64s:
        """Return the declared capacities, then the declared usages, of `count` rows as int64[K, count].

        A resource that a candidate does not have counts as 0.
        """
        reads = self._reads
        columns = view.columns
        amounts = np.zeros((self._amount_count, count), np.int64)
        for line, resource in enumerate(reads.candidate_capacity):
            if (index := columns.resources.get(resource)) is not None:
                amounts[line] = np.maximum(columns.capacity[index][rows], 0)
        for line, resource in enumerate(reads.candidate_used, len(reads.candidate_capacity)):
            if (index := columns.resources.get(resource)) is not None:
                amounts[line] = view.used[index][rows]
                if self._counts_nominees and view.nominated is not None:
                    # Add what is held for nominated items, but cap the sum so that it cannot overflow.
                    amounts[line] += np.minimum(view.nominated[index][rows], MAX_UNITS - amounts[line])
        return amounts

    def _amounts_of_row(self, view: View, row: int) -> tuple[int, ...]:
        """Like `_amounts` for one row, without numpy."""
        columns = view.columns
        held = view.nominated if self._counts_nominees else None
        amounts = []
        for resource in self._reads.candidate_capacity:
            index = columns.resources.get(resource)
            amounts.append(0 if index is None else max(columns.capacity.item(index, row), 0))
        for resource in self._reads.candidate_used:
            index = columns.resources.get(resource)
            used = 0
            if index is not None:
                used = view.used.item(index, row)
                if held is not None:
                    used += held.item(index, row)
            amounts.append(min(used, MAX_UNITS))
        return tuple(amounts)


class SimpleAnswers(Answers):
    """The answers of a Filter or Score, which is called once for each candidate."""

    def _compute(self, item: Values, slots: _Slots, slot_ids: Rows, amounts: Int64s) -> list[int]:
        answers = []
        for slot, numbers in zip(slot_ids.tolist(), amounts.T.tolist(), strict=True):
            values = (*slots.values[slot], *numbers)
            answer = self._memo.get((item, values))
            answers.append(self._memoize(item, values) if answer is None else answer)
        return answers

    def _compute_one(self, item: Values, candidate: Values) -> int:
        answer: int = self._ask(self._views.item(item), self._views.candidate(candidate))
        return answer


class ArrayAnswers(Answers):
    """The answers of an ArrayFilter or ArrayScore, which is called once with arrays for many candidates."""

    def _compute(self, item: Values, slots: _Slots, slot_ids: Rows, amounts: Int64s) -> Codes:
        # One array for each declared value: first the names, labels and annotations, then the amounts.
        columns = [*(column.take(slot_ids) for column in slots.columns), *(column.copy() for column in amounts)]
        answers: Codes = self._ask(self._views.item(item), self._views.candidates(columns, len(slot_ids)))
        return answers

    def _compute_one(self, item: Values, candidate: Values) -> int:
        columns = [np.array([value], np.int64 if isinstance(value, int) else object) for value in candidate]
        (answer,) = self._ask(self._views.item(item), self._views.candidates(columns, size=1))
        return int(answer)
