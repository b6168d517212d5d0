"""Optional protocols that make a plugin faster. A plugin that implements none of them gives the same results."""

from collections.abc import Hashable, Sequence
from typing import Any, ClassVar, Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import Filter, Prepared, Score
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


@runtime_checkable
class IncrementalScore(Score, Protocol):
    """A Score that the class cache can update row by row.

    A row's key depends only on the class key and that row's columns, and normalizing needs only the smallest and the
    largest key. All rows have to be rescaled only when one of these two bounds changes.
    """

    FIXED: ClassVar[bool]
    """True if the keys depend on the candidates' labels and status, but not on their resource use."""
    SCALED: ClassVar[bool]
    """True if `scale` uses the bounds. False if the keys are already final scores."""

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """Normalize a subset of the keys. `low` and `high` are the smallest and the largest of all keys."""
        ...


@runtime_checkable
class RowFilter(Filter, Protocol):
    """A row-local Filter that can evaluate a single row with Python integers, at a tenth of the cost of numpy."""

    def filter_row(self, prepared: Prepared, view: View, row: int) -> int:
        """Return the code that `filter` would return for the row."""
        ...


@runtime_checkable
class RowScore(IncrementalScore, Protocol):
    """An IncrementalScore that can evaluate a single row with Python integers."""

    def score_row(self, prepared: Prepared, view: View, row: int) -> int:
        """Return the key that `score` would return for the row."""
        ...


@runtime_checkable
class Fixed(Filter, Protocol):
    """A row-local Filter whose result depends on the candidates' labels and status, but not on their resource use."""

    FIXED: ClassVar[bool]


@runtime_checkable
class Alike(Filter, Protocol):
    """A Filter that reads some parts of an item, such as its labels, only if other items in the view select it."""

    def signature(self, item: Item, view: View) -> Hashable:
        """Return the class key without the parts that the filter does not read on this view."""
        ...


@runtime_checkable
class ArgmaxScore(Score, Protocol):
    """A Score that can find its best row without ranking all rows, and that can be updated row by row.

    A row's key depends only on the class key and that row's columns. The best row has the highest score. Ties go to the
    first name.
    """

    def measure(
        self, prepared: Prepared, view: View, rows: Rows | slice, feasible: NDArray[np.bool_]
    ) -> Sequence[NDArray[Any]]:
        """Return the arrays that `leader` compares, with one value for each of `rows`. `feasible` masks these rows."""
        ...

    def leader(self, prepared: Prepared, view: View, measures: Sequence[NDArray[Any]]) -> int:
        """Return the best feasible row, or -1 if there is none. `measures` cover all rows."""
        ...

    def leader_beside(
        self, prepared: Prepared, view: View, measures: Sequence[NDArray[Any]], others: Int64s, weight: int
    ) -> int | None:
        """Return the first position that maximizes `score * weight + others`, or None if that needs a full ranking.

        `measures` cover only the feasible rows. `others` holds the weighted sum of the other scores, which is at least
        0.
        """
        ...


@runtime_checkable
class Comparable(ArgmaxScore, Protocol):
    """An ArgmaxScore that orders rows by integer keys, which stay comparable when the use of the rows changes."""

    def comparables(self, prepared: Prepared, view: View, rows: Rows) -> list[Int64s] | None:
        """Return arrays of sort keys for `rows`, or None if integers cannot order the rows.

        Rows compare lexicographically, and smaller is better. A row's keys depend only on the class key and that row's
        current columns.
        """
        ...


@runtime_checkable
class RowArgmaxScore(ArgmaxScore, Protocol):
    """An ArgmaxScore that can evaluate a single row with Python numbers."""

    def measure_row(self, prepared: Prepared, view: View, row: int, code: int) -> Sequence[float]:
        """Return the values that `measure` would return for the row. The row is feasible if `code` is 0."""
        ...
