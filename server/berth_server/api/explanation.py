"""The requests and results of Explain and ExplainPending, as plain values without protobuf.

Explain says why one item waits, or where the item is placed. ExplainPending groups all pending items by cause. `berth
why` prints both, and `inspection.explain` computes them.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import field
from datetime import datetime
from enum import Enum

import msgspec

from berth_server.api.requests import ExistingItem, ItemRef, ReadOptions
from berth_server.api.results import PendingItem, PlanResult, ReasonCount, Rejection, ScoredCandidate
from berth_server.api.verdict import PLACED, Verdict, VerdictCode
from berth_server.objects.advice import REFUSED, Cause, Mention, MissingReplicas, Remedy
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.followed import Api
from berth_server.objects.frozen import Frozen, read_only
from berth_server.objects.selectors import EVERYTHING, Selector

MayList = Callable[[Api, str], Awaitable[bool]]
"""Whether the caller may list a resource of the API server in a namespace. Raises PlacementError."""


class ExplainRequest(Frozen):
    """Asks why an item is pending or where it is placed.

    `matrix_rows` is the maximum number of candidates in the table of plugin results. 0 omits the table.
    """

    item: ItemRef
    read: ReadOptions = msgspec.field(default_factory=ReadOptions)
    matrix_rows: int = 0
    may_list: MayList | None = None
    """None if the caller may see all that the server can read."""


class ReportMeaning(Enum):
    """What a `Report` means for the wait. `inspection_service.proto` describes each."""

    WARNING = "Warning"
    PROGRESS = "Progress"
    NODE_COMING = "NodeComing"
    NODE_OVERDUE = "NodeOverdue"
    NODE_REFUSED = "NodeRefused"
    NODE_EXISTS = "NodeExists"
    NOT_ADMITTED = "NotAdmitted"
    NODE_ARRIVED = "NodeArrived"


@read_only
class Report:
    """What the program `source` has said about the object `kind`/`name`, in an Event or a condition."""

    meaning: ReportMeaning
    source: str
    kind: str
    name: str
    reason: str
    message: str
    count: int = 1
    age: float | None = field(default=None, compare=False)
    """The seconds since an Event last happened."""


class QueuePlace(Frozen):
    """An item's position in the queue."""

    item: PendingItem
    of: int
    """The number of items in the same queue state."""
    pool_of: int
    """The number of items in the same queue state and pool."""
    wait_detail: str = ""
    """The item's message. A preemptor's message begins with the filters' rejections, which are left out here."""


class ExpectedStart(Frozen):
    """When a pending item is expected to be placed, if `assumption` holds."""

    earliest: datetime
    latest: datetime
    assumption: str


class MatrixRow(Frozen):
    """One candidate with the rejections of all filters. A feasible candidate has all its scores instead."""

    scored: ScoredCandidate
    rejections: Sequence[Rejection] = ()


class Matrix(Frozen):
    """A table of plugin results for each candidate. `left_out` counts the candidates that are not shown."""

    filters: Sequence[str]
    scores: Sequence[str]
    rows: Sequence[MatrixRow]
    left_out: int


class NearestCandidate(Frozen):
    """The candidate that shows the cause, with one entry for each filter that rejects it."""

    candidate: CandidateRef
    reasons: Sequence[ReasonCount]


class ExplainResult(Frozen):
    """Why an item is pending, or where it is placed."""

    reason: str
    """The verdict as one word."""
    message: str
    """The verdict as one sentence. It names only the item and the item's own candidate or group."""
    plan: PlanResult
    """The result of a dry run for the item."""
    now: datetime
    phase: str = ""
    """The item's phase. It and `created_at` are set only for an item that exists in the cluster."""
    created_at: datetime | None = None
    queue: QueuePlace | None = None
    would_fit_if: Sequence[str] = ()
    """Alternative changes, each of which would make the item fit."""
    matrix: Matrix | None = None
    expected_start: ExpectedStart | None = None
    nearest: NearestCandidate | None = None
    notes: Sequence[str] = ()
    """Sentences that qualify the answer. They name no candidate."""
    cause: Cause | None = None
    remedies: Sequence[Remedy] = ()
    remedies_incomplete: bool = False
    """True if the search for remedies reached its limit, so that other remedies may exist."""
    reports: Sequence[Report] = ()
    private_notes: Sequence[str] = ()
    """Those of `notes` that only a caller who may list candidates gets."""
    mentions: Sequence[Mention] = ()
    """The items and groups of other namespaces whose titles begin some of the notes."""


class ExplainPendingRequest(Frozen):
    """Asks for the causes of all pending items. An empty `namespace` or `workload` (`Kind/name`) selects all."""

    namespace: str = ""
    selector: Selector = EVERYTHING
    workload: str = ""
    max_names: int = 100
    read: ReadOptions = msgspec.field(default_factory=ReadOptions)
    may_list: MayList | None = None
    """As in `ExplainRequest`."""


class PendingWorkload(Frozen):
    """A top-level controller, or an item without one, and the number of its items that wait for one cause."""

    namespace: str
    kind: str
    name: str
    count: int


class PendingCause(Frozen):
    """The items that wait for the same cause, oldest first. `example` explains the first."""

    kind: str
    reasons: Sequence[str]
    summary: str
    """A phrase that may name the labels and taints of candidates."""
    count: int
    items: Sequence[ExistingItem]
    workloads: Sequence[PendingWorkload]
    example: ExplainResult
    unschedulable: bool
    """True if the items do not fit, alone or with their group."""
    jobs: Sequence[str] = ()
    """If the request names a WorkflowRun: the job and the step of each of `items`."""


class Stalled(Frozen):
    """A workload that lacks `missing` of its `wanted` items, or an item that has started and waits for a resize."""

    namespace: str
    kind: str
    name: str
    cause: Cause
    missing: int = 0
    wanted: int = 0
    reports: Sequence[Report] = ()
    lack: MissingReplicas | None = None
    """What the workload's controller reports about the missing Pods, or None if Berth has no such report."""

    @property
    def verdict(self) -> Verdict:
        """The verdict on a workload: REFUSED if the API server refuses its Pods, and otherwise INELIGIBLE."""
        code = VerdictCode.REFUSED if self.cause.reason == REFUSED else VerdictCode.INELIGIBLE
        subject = f"{self.kind} {self.namespace}/{self.name}"
        return Verdict(code, self.cause.reason, f"{subject} lacks Pods: {self.cause.message}")


class WorkloadState(Frozen):
    """What a workload's own spec and status say."""

    exists: bool
    """False if there is no such object. Pods of the workload may remain."""
    summary: str = ""
    """The workload's counts, such as `3 of 4 ready, 1 updated`."""
    facts: Sequence[str] = ()
    """Sentences about what holds the workload back, such as a pause or a failing condition."""


class ExplainPendingResult(Frozen):
    """The most frequent causes, the number of pending items, and the number of selected items in any phase."""

    causes: Sequence[PendingCause]
    pending: int
    selected: int
    verdict: Verdict = PLACED
    notes: Sequence[str] = ()
    kinds: Sequence[str] = ()
    """The kinds of items that were looked at: `Pod`, `Run` or both."""
    incomplete: bool = False
    """Whether `pending` may be too low, as when Pods were not looked at. `notes` gives the reason."""
    stalled: Sequence[Stalled] = ()
    """The workloads that lack Pods, and the Pods that wait for a resize. The list may be cut short."""
    stalled_count: int = 0
    """The number of such workloads and Pods, including those that `stalled` leaves out."""
    unready_causes: Sequence[PendingCause] = ()
    """The causes of the Pods that are not Pending, but are not ready, have failed or are terminating."""
    unready: int = 0
    """The number of such Pods."""
    workload: WorkloadState | None = None
    """The state of the workload that the request names, if Berth can read that workload."""
    restarted_causes: Sequence[PendingCause] = ()
    """The causes of the Pods that are ready, but whose containers have restarted."""
    restarted: int = 0
    """The number of such Pods."""
    workflow: WorkloadState | None = None
