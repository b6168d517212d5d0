"""The extension points, in the order of an item's life. Plugins do no I/O and change nothing that they are given.

1. PreEnqueue: the kind decides whether the item enters the queue (`Kind.is_queued`).
2. PreFilter: `Plugin.prepare` computes the plugin's `Prepared` value for one cycle. None skips the plugin.
3. Filter: `Filter.filter` rejects candidates.
4. Score: `Score.score` and `Score.normalize` rank the feasible ones.
5. Reserve and Unreserve: `state.reservations` holds the capacity.
6. Bind: the kind returns the write (`Kind.assignment`).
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


class PluginError(Exception):
    """A plugin broke its contract or failed. That cycle is aborted, and the item is tried again."""

    def __init__(self, plugin: str, problem: str) -> None:
        super().__init__(f"plugin {plugin}: {problem}")
        self.plugin = plugin
