"""The request and result of Explain, as plain values without protobuf.

An item is a Pod or Run, a candidate is a Node or Runtime Pod, and a pool is the set of an item's candidates.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from berth_server.api.requests import ItemRef, ReadOptions
from berth_server.api.results import PendingItem, PlanResult, Rejection, ScoredCandidate


@dataclass(frozen=True, slots=True)
class ExplainRequest:
    """Asks why an item is pending or where it is placed.

    `matrix_rows` is the maximum number of candidates in the table of plugin results. 0 omits the table.
    """

    item: ItemRef
    read: ReadOptions = field(default_factory=ReadOptions)
    matrix_rows: int = 0


@dataclass(frozen=True, slots=True)
class QueuePlace:
    """An item's position in the queue."""

    item: PendingItem
    of: int
    """The number of items in the same queue state."""
    pool_of: int
    """The number of items in the same queue state and pool."""


@dataclass(frozen=True, slots=True)
class ExpectedStart:
    """When a pending item is expected to be placed, if `assumption` holds."""

    earliest: datetime
    latest: datetime
    assumption: str


@dataclass(frozen=True, slots=True)
class MatrixRow:
    """One candidate with the rejections of all filters. A feasible candidate has all its scores instead."""

    scored: ScoredCandidate
    rejections: Sequence[Rejection] = ()


@dataclass(frozen=True, slots=True)
class Matrix:
    """A table of plugin results for each candidate. `left_out` counts the candidates that are not shown."""

    filters: Sequence[str]
    scores: Sequence[str]
    rows: Sequence[MatrixRow]
    left_out: int


@dataclass(frozen=True, slots=True)
class ExplainResult:
    """Why an item is pending, or where it is placed."""

    reason: str
    """The verdict as one word."""
    message: str
    """The verdict as one sentence. It names only the item and the item's own candidate or group."""
    plan: PlanResult
    now: datetime
    phase: str = ""
    """The item's phase. It and `created_at` are set only for an item that exists in the cluster."""
    created_at: datetime | None = None
    queue: QueuePlace | None = None
    would_fit_if: Sequence[str] = ()
    """Alternative changes, each of which would make the item fit."""
    matrix: Matrix | None = None
    expected_start: ExpectedStart | None = None
