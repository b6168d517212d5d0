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
    """A Score whose keys depend on the class key and a row's columns alone, and whose scale is known by its ends.

    So what is known of a class can be brought up to date row by row, and all of it only when an end moves.
    """

    FIXED: ClassVar[bool]
    """The keys depend on labels and status of the candidates, never on their use."""
    SCALED: ClassVar[bool]
    """`scale` looks at the ends. False: the keys are scores already."""

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """Do as `normalize` for some keys; `low` and `high` are the ends of all."""
        ...


@runtime_checkable
class RowFilter(Filter, Protocol):
    """A filter, local to rows, that can be asked about one row in plain integers, at a tenth of the cost."""

    def filter_row(self, prepared: Prepared, view: View, row: int) -> int:
        """Return the code that `filter` gives that row."""
        ...


@runtime_checkable
class RowScore(IncrementalScore, Protocol):
    """The same of a score."""

    def score_row(self, prepared: Prepared, view: View, row: int) -> int:
        """Return the key that `score` gives that row."""
        ...


@runtime_checkable
class Fixed(Filter, Protocol):
    """A filter, local to rows, whose verdict depends on labels and status of the candidates, never on their use."""

    FIXED: ClassVar[bool]


@runtime_checkable
class Alike(Filter, Protocol):
    """A filter that looks at more of an item (its labels) only where something in the view makes it."""

    def signature(self, item: Item, view: View) -> Hashable:
        """Do as `class_key`, less what nothing in this view makes the filter look at."""
        ...


@runtime_checkable
class ArgmaxScore(Score, Protocol):
    """A Score that can name its best row without ranking all, and patch what it knows row by row.

    Its keys depend on the class key and a row's columns alone. The best row is the only one with the highest score, or
    the first in name order of those that share it.
    """

    def measure(
        self, prepared: Prepared, view: View, rows: Rows | slice, feasible: NDArray[np.bool_]
    ) -> Sequence[NDArray[Any]]:
        """Return arrays with one value per row of `rows`, for `leader` to compare; `feasible` is of the same rows."""
        ...

    def leader(self, prepared: Prepared, view: View, measures: Sequence[NDArray[Any]]) -> int:
        """Return the best feasible row, or -1 if there is none; `measures` speak of all rows."""
        ...

    def leader_beside(
        self, prepared: Prepared, view: View, measures: Sequence[NDArray[Any]], others: Int64s, weight: int
    ) -> int | None:
        """Return the position of the highest own score times `weight` plus `others`; of several the first.

        `measures`: of the feasible rows alone. `others` are at least 0. None: it can't be told without ranking all.
        """
        ...


@runtime_checkable
class Comparable(ArgmaxScore, Protocol):
    """A Leading score whose rows compare by integers, also across different use of them."""

    def comparables(self, prepared: Prepared, view: View, rows: Rows) -> list[Int64s] | None:
        """Return keys per row of `rows`: the first in which two rows differ decides, and less is better.

        They depend on the class key and the row's columns as they are now. None: rows can't be compared so.
        """
        ...


@runtime_checkable
class RowArgmaxScore(ArgmaxScore, Protocol):
    """A Leading score that can be asked about one row in plain numbers."""

    def measure_row(self, prepared: Prepared, view: View, row: int, code: int) -> Sequence[float]:
        """Return the values that `measure` gives that row. It is feasible if its `code` is 0."""
        ...
