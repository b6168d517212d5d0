"""What a plugin may be: it implements the Protocols that it needs, does no I/O and changes nothing that it is given.

`Prepared` is a plugin's own value for one item, made once per cycle by its `prepare`; None means that the plugin has
nothing to say about this item and is left out of the cycle.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

Prepared = Any
Codes = NDArray[np.uint8]
"""0 where a row is feasible, else 1 + the index of its reason in the plugin's REASONS."""
MAX_NODE_SCORE = 100


@dataclass(frozen=True, slots=True)
class Lack:
    """One resource that a candidate has too little of, in whole units."""

    resource: str
    needs: int
    free: int


@dataclass(frozen=True, slots=True)
class Nearest:
    """The rejected row that comes nearest to fitting; -1 if all are alike.

    A miss of capacity has `lacks`, which `placement.cycle.nearest_miss` puts into words. Any other has a `note`.
    """

    row: int
    note: str = ""
    lacks: tuple[Lack, ...] = ()


class Plugin(Protocol):
    """What every plugin has."""

    NAME: ClassVar[str]
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]]
    """The arguments that a profile may set, each with the values that it accepts, the default first."""

    def prepare(self, item: Item, view: View) -> Prepared | None:
        """Compile what of the item and the view concerns this plugin; None: nothing does (PreFilter, Skip)."""
        ...

    def class_key(self, item: Item) -> Hashable:
        """Everything of the item that the verdict depends on: equal keys on one view, equal verdicts."""
        ...


@runtime_checkable
class Filter(Plugin, Protocol):
    """Says which rows can't take the item."""

    REASONS: ClassVar[tuple[str, ...]]
    """In the order in which they are asked. A closed list: it is used as a metric label."""
    HINTS: ClassVar[QueueingHints]
    """For every reason, the events after which it may hold no more on some row, or on a row that is new."""
    ROW_LOCAL: ClassVar[bool]
    """The verdict on a row depends on the class key and that row's columns alone, so it can be kept and patched."""

    def filter(self, prepared: Prepared, view: View, rows: Rows | slice) -> Codes:
        """Judge `rows`."""
        ...

    def detail(self, prepared: Prepared, view: View, row: int, code: int) -> str:
        """Say for people, with names and numbers, why `row` has that code; empty when the reason says it all."""
        ...

    def nearest(self, prepared: Prepared, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return, of `rows` which all have that code, the one that lacks least, and what it lacks."""
        ...


@runtime_checkable
class Score(Plugin, Protocol):
    """Ranks the rows that are feasible."""

    DEFAULT_WEIGHT: ClassVar[int]

    def score(self, prepared: Prepared, view: View, rows: Rows) -> Int64s:
        """Return a key per row of `rows`, comparable among them only."""
        ...

    def normalize(self, keys: Int64s) -> Int64s:
        """Turn keys into scores 0..100, more is better (NormalizeScore)."""
        ...

    def raw(self, prepared: Prepared, view: View, row: int) -> int:
        """Return the score of one row in the plugin's own unit, as people are shown it."""
        ...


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


class PluginError(Exception):
    """A plugin broke its contract or failed. That cycle is aborted, and the item is tried again."""

    def __init__(self, plugin: str, problem: str) -> None:
        super().__init__(f"plugin {plugin}: {problem}")
        self.plugin = plugin
