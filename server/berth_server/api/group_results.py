"""What is answered about groups, as plain values: the responses of GroupService without protobuf."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum

from berth_server.api.requests import ExistingItem
from berth_server.api.results import BindResult, Diagnosis, Failure, ReservationInfo, SnapshotInfo
from berth_server.framework.contracts import Lack
from berth_server.objects.candidate import CandidateRef, PoolKey
from berth_server.objects.group import Group


class GroupOutcome(Enum):
    """What becomes of a group."""

    FITS = "Fits"
    UNSCHEDULABLE = "Unschedulable"
    UNRESOLVABLE = "Unresolvable"
    SCHEDULER_ERROR = "SchedulerError"
    POD_GROUP_ERROR = "PodGroupError"
    HELD = "Held"
    NOT_TRIED = "NotTried"
    SCHEDULED = "Scheduled"

    @property
    def is_success(self) -> bool:
        """Whether the group has, or would have, all that it needs."""
        return self in (GroupOutcome.FITS, GroupOutcome.SCHEDULED)


@dataclass(frozen=True, slots=True)
class MemberResult:
    """One member: the candidate that it would go to, or the one that it is on; else why it goes nowhere.

    `diagnosis`: over the candidates of the place that its group got, or was tried in first; of the first member that
    found no place there with the nearest misses. `caveats`: as in Diagnosis.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    candidate: CandidateRef | None = None
    scheduled: bool = False
    message: str = ""
    diagnosis: Diagnosis | None = None
    caveats: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class NearestMiss:
    """How many `members` a PodGroup is short of its minimum. `lacks`: what all of them need, and what is free."""

    pod_group: str
    members: int
    message: str
    domain: str = ""
    lacks: Sequence[Lack] = ()


@dataclass(frozen=True, slots=True)
class DomainResult:
    """One topology domain that was tried. `placed`: members that found a place there. `score`: among feasible ones.

    `blocker`: below a composite, the PodGroup for which it failed there. `diagnosis`: of its first member without one.
    """

    value: str
    outcome: GroupOutcome
    placed: int
    message: str = ""
    blocker: str = ""
    score: int | None = None
    diagnosis: Diagnosis | None = None
    nearest_miss: NearestMiss | None = None


@dataclass(frozen=True, slots=True)
class GroupName:
    """Which group it is."""

    kind: str
    namespace: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True)
class Counts:
    """`minimum`: minCount or minGroupCount, 1 for the basic policy. The others: members of the whole subtree."""

    minimum: int
    scheduled: int
    pending: int
    placed: int


@dataclass(frozen=True, slots=True)
class GroupResult:
    """One group of a tree. `domain`: that of `topology_key` which it got."""

    group: GroupName
    outcome: GroupOutcome
    counts: Counts
    message: str = ""
    topology_key: str = ""
    domain: str = ""
    domains: Sequence[DomainResult] = ()
    members: Sequence[MemberResult] = ()
    children: "Sequence[GroupResult]" = ()
    nearest_miss: NearestMiss | None = None


@dataclass(frozen=True, slots=True)
class PlanGroupResult:
    """The verdict on a tree. `reason`: a word of a closed list; empty if it fits. `root` None: there is no tree yet.

    `pools`: whose candidates the members were compared on.
    """

    snapshot: SnapshotInfo
    outcome: GroupOutcome
    reason: str = ""
    message: str = ""
    root: GroupResult | None = None
    pools: Sequence[PoolKey] = ()


@dataclass(frozen=True, slots=True)
class ReserveGroupResult:
    """The verdict on a tree, and for how many members its owner holds room now: none unless it fits.

    `reservations`, and `plan.root`, are there if that was asked for. `renewed`: the owner had this hold already.
    """

    plan: PlanGroupResult
    held: int = 0
    reservations: Sequence[ReservationInfo] = ()
    renewed: bool = False


@dataclass(frozen=True, slots=True)
class MemberBound:
    """What the assignment of one member came to. Each stands by itself: one that failed undoes no other."""

    item: ExistingItem
    result: BindResult | Failure


@dataclass(frozen=True, slots=True)
class BindGroupResult:
    """All members that were to be assigned."""

    members: Sequence[MemberBound]


class GroupState(Enum):
    """Where a group stands; see the enum of the same name in the API."""

    INCOMPLETE = "Incomplete"
    PENDING = "Pending"
    UNSCHEDULABLE = "Unschedulable"
    RESERVED = "Reserved"
    PARTIALLY_BOUND = "PartiallyBound"
    SCHEDULED = "Scheduled"
    DEGRADED = "Degraded"
    FINISHED = "Finished"
    INVALID = "Invalid"


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A row of the list of groups. `state_age`: seconds, if known. The counts are members of the whole subtree."""

    group: Group
    state: GroupState
    message: str = ""
    state_age: float | None = None
    assigned: int = 0
    reserved: int = 0
    pending: int = 0
    created_at: datetime | None = None
