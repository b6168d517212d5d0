"""Questions and answers about why, as plain values: Explain without protobuf."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from berth_server.api.requests import ItemRef, ReadOptions
from berth_server.api.results import PendingItem, PlanResult, Rejection, ScoredCandidate


@dataclass(frozen=True, slots=True)
class ExplainRequest:
    """Why is it where it is. `matrix_rows`: how many candidates the matrix shows, 0 for none."""

    item: ItemRef
    read: ReadOptions = field(default_factory=ReadOptions)
    matrix_rows: int = 0


@dataclass(frozen=True, slots=True)
class QueuePlace:
    """`of` items are in the state of this one, `pool_of` of them of its pool."""

    item: PendingItem
    of: int
    pool_of: int


@dataclass(frozen=True, slots=True)
class ExpectedStart:
    """When a waiting item gets room, if `assumption` holds."""

    earliest: datetime
    latest: datetime
    assumption: str


@dataclass(frozen=True, slots=True)
class MatrixRow:
    """One candidate: what every filter says against it; if that is nothing, what every score says."""

    scored: ScoredCandidate
    rejections: Sequence[Rejection] = ()


@dataclass(frozen=True, slots=True)
class Matrix:
    """Plugins by candidates. `left_out`: candidates that are not shown."""

    filters: Sequence[str]
    scores: Sequence[str]
    rows: Sequence[MatrixRow]
    left_out: int


@dataclass(frozen=True, slots=True)
class ExplainResult:
    """Why it is where it is: `reason` in one word, `message` in one sentence without names that are not its own.

    `phase` and `created_at`: of an item of the cluster. `would_fit_if`: what would help, each by itself.
    """

    reason: str
    message: str
    plan: PlanResult
    now: datetime
    phase: str = ""
    created_at: datetime | None = None
    queue: QueuePlace | None = None
    would_fit_if: Sequence[str] = ()
    matrix: Matrix | None = None
    expected_start: ExpectedStart | None = None
