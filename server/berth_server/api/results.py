"""What is answered, as plain values: the responses of the gRPC API without protobuf."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from typing import Generic, TypeVar

from msgspec import Struct

from berth_server.api.errors import Reason
from berth_server.api.requests import ExistingItem
from berth_server.framework.contracts import Lack
from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, Invalid
from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.followed import Absence

T = TypeVar("T")


class SnapshotInfo(Struct, frozen=True):
    """What an answer was computed on. `view_age` in seconds."""

    instance: str
    generation: int
    pool_epoch: str
    evaluated_at: datetime
    view_age: float
    leader: bool = True
    reservations_included: bool = True


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why one candidate can't take the item."""

    plugin: str
    reason: str
    detail: str = ""


@dataclass(frozen=True, slots=True)
class ReasonCount:
    """One reason, how many candidates it rejects, and the one that comes nearest to fitting, where that is known.

    `lacks`: what that one has too little of.
    """

    plugin: str
    reason: str
    count: int
    nearest_miss: str = ""
    nearest: CandidateRef | None = None
    lacks: Sequence[Lack] = ()


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The verdict on a pool. `message` is the status text of a waiting item, empty when something is feasible.

    `caveats`: what bears on the item and was not judged.
    """

    considered: int
    feasible: int
    reasons: Sequence[ReasonCount]
    message: str
    caveats: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class FilterRow:
    """One candidate's verdict; feasible when `rejections` is empty."""

    candidate: CandidateRef
    rejections: Sequence[Rejection] = ()


@dataclass(frozen=True, slots=True)
class FilterResult:
    """Rows in name order, one page."""

    snapshot: SnapshotInfo
    pool: PoolKey
    diagnosis: Diagnosis
    rows: Sequence[FilterRow]
    next_page_token: str = ""


@dataclass(frozen=True, slots=True)
class PluginScore:
    """One plugin's opinion: raw in its own unit, normalized 0..100, weighted = normalized * weight."""

    plugin: str
    raw: int
    normalized: int
    weight: int

    @property
    def weighted(self) -> int:
        """What this plugin adds to the total."""
        return self.normalized * self.weight


@dataclass(frozen=True, slots=True)
class ScoredCandidate:
    """A candidate with its scores, or with the rejection that leaves it without any."""

    candidate: CandidateRef
    total: int = 0
    scores: Sequence[PluginScore] = ()
    rejection: Rejection | None = None


@dataclass(frozen=True, slots=True)
class ScoreResult:
    """The ranking, best first."""

    snapshot: SnapshotInfo
    pool: PoolKey
    diagnosis: Diagnosis
    chosen: CandidateRef | None
    rows: Sequence[ScoredCandidate]
    unknown_candidates: Sequence[str] = ()


class ReservationState(Enum):
    """Where a reservation stands; only HELD ends by time."""

    HELD = "HELD"
    BINDING = "BINDING"
    UNCONFIRMED = "UNCONFIRMED"
    BOUND = "BOUND"


class ReservationInfo(Struct, frozen=True):
    """Room taken for one item."""

    id: str
    kind: str
    namespace: str
    name: str
    uid: str
    candidate: CandidateRef
    requests: Mapping[str, int]
    state: ReservationState
    held_until: datetime | None
    owner: str
    created_at: datetime
    decision_id: str = ""


class Reserved(Struct, frozen=True):
    """Room was taken by this call."""

    reservation: ReservationInfo


@dataclass(frozen=True, slots=True)
class Fits:
    """Dry run: there is room. What a real plan would meet first is said beside it."""

    candidate: CandidateRef
    reservation: ReservationInfo | None = None
    group: str = ""


@dataclass(frozen=True, slots=True)
class Unschedulable:
    """Nothing fits; the diagnosis says why."""

    reservation: ReservationInfo | None = None
    group: str = ""


@dataclass(frozen=True, slots=True)
class AlreadyReserved:
    """This owner holds room already."""

    reservation: ReservationInfo


PlanOutcome = Reserved | Fits | Unschedulable | Ineligible | AlreadyReserved | AlreadyAssigned | Invalid


@dataclass(frozen=True, slots=True)
class PlanResult:
    """A decision, with the best candidates where there are any."""

    snapshot: SnapshotInfo
    pool: PoolKey
    diagnosis: Diagnosis
    result: PlanOutcome
    best: Sequence[ScoredCandidate] = ()

    @property
    def reservation_id(self) -> str:
        """The room that the item has; empty: none."""
        return self.result.reservation.id if isinstance(self.result, (Reserved, AlreadyReserved)) else ""


@dataclass(frozen=True, slots=True)
class Failure:
    """What a unary call would have raised."""

    reason: Reason
    message: str
    metadata: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ReserveResult:
    """The room taken, or renewed."""

    snapshot: SnapshotInfo
    reservation: ReservationInfo


class BindOutcome(Enum):
    """What a Bind came to."""

    BOUND = "BOUND"
    ALREADY_BOUND = "ALREADY_BOUND"


@dataclass(frozen=True, slots=True)
class BindResult:
    """The assignment; `version` is the item's resourceVersion with it."""

    outcome: BindOutcome
    candidate: CandidateRef
    version: int


@dataclass(frozen=True, slots=True)
class PoppedItem:
    """A key that is in flight until `lease_until` (monotonic seconds), or until it is done.

    `is_group`: it is no item, but a whole tree of groups, by its root. `is_independent`: see `Kind`.
    """

    attempt_id: str
    item: ExistingItem
    attempt: int
    lease_until: float
    is_group: bool = False
    is_independent: bool = False


class PendingState(Enum):
    """Where a key of the queue stands."""

    ACTIVE = "ACTIVE"
    BACKOFF = "BACKOFF"
    UNSCHEDULABLE = "UNSCHEDULABLE"
    IN_FLIGHT = "IN_FLIGHT"
    RETRY_DELAY = "RETRY_DELAY"


@dataclass(frozen=True, slots=True)
class PendingItem:
    """A key of the queue. `attempts`: unschedulable verdicts in a row; `errors`: errors in a row.

    `position` from 1, among all in its state, `pool_position` among those of its pool. `reasons` are words; the counts
    are in `message`. `backoff_left`: seconds until `not_before`.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    state: PendingState
    position: int
    attempts: int
    reasons: Sequence[str]
    message: str
    not_before: datetime | None
    pool_position: int
    backoff_left: float
    errors: int


@dataclass(frozen=True, slots=True)
class QueueStats:
    """The queue at one moment. `items`: state -> how many; `popped` and `done`: attempts since the start."""

    items: Mapping[str, int]
    popped: int
    done: int
    brake: str = ""


@dataclass(frozen=True, slots=True)
class ItemSummary:
    """An item as the view has it."""

    kind: str
    namespace: str
    name: str
    uid: str
    version: int
    pool: PoolKey
    phase: str
    assigned: CandidateRef | None
    requests: Mapping[str, int]
    attempt: int
    created_at: datetime | None
    message: str
    fault: str
    priority: int = 0


@dataclass(frozen=True, slots=True)
class CandidateSummary:
    """A candidate as the view has it. `resources`: name -> (capacity, used); `reason` is empty when available."""

    candidate: CandidateRef
    pool: PoolKey
    reason: str
    resources: Mapping[str, tuple[int, int]]
    node: str
    overcommitted: bool


@dataclass(frozen=True, slots=True)
class Page(Generic[T]):
    """One page of a list."""

    rows: Sequence[T]
    next_page_token: str = ""


@dataclass(frozen=True, slots=True)
class PluginInfo:
    """One plugin of a profile; weight 0 when it does not score."""

    name: str
    weight: int
    arguments: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ProfileInfo:
    """A named choice of plugins, in the order in which they are asked."""

    name: str
    plugins: Sequence[PluginInfo]


@dataclass(frozen=True, slots=True)
class ViewInfo:
    """How far the view of one kind is; age in seconds. `undecodable`: how many objects can't be decoded now.

    `absent`: why the kind counts as empty. `limitation`: what Berth cannot do because it may not list the kind.
    """

    kind: str
    objects: int
    version: int
    age: float
    undecodable: int
    absent: Absence | None = None
    limitation: str = ""


@dataclass(frozen=True, slots=True)
class ServerInfo:
    """Who answers, and what it knows."""

    version: str
    instance: str
    leader: bool
    synced: bool
    generation: int
    views: Sequence[ViewInfo]
    profiles: Sequence[ProfileInfo]
    counts: Mapping[str, int]
    brake: str = ""
    as_of: datetime | None = None
