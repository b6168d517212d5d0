"""The words that Berth uses for Runs in status messages, explanations and metrics.

The scheduler is generic, and takes its nouns from `MESSAGES`, as in `0/9 runtime pods: 7 InsufficientCapacity`.
"""

from enum import IntEnum
from typing import Final

from berth_server.framework import standing
from berth_server.framework.kind import CANDIDATE_UNAVAILABLE, GROUP_BELOW_MIN_COUNT, PREEMPTED, Messages
from berth_server.objects.changes import ChangeKind

INVALID_RESOURCES: Final = "InvalidResources"
INVALID_WORKSPACE_REFERENCE: Final = "InvalidWorkspaceReference"
RESETS_FROM_LIVE_POD: Final = (CANDIDATE_UNAVAILABLE, GROUP_BELOW_MIN_COUNT, PREEMPTED)
"""The reasons with which Berth unassigns a Run from a Runtime Pod whose runtimed may be alive."""
WAITING_SUFFIX: Final = "; waiting for available runtime pods"
"""Follows a diagnosis in a Run's status, because the tests of kruntimes wait for these words."""


class Availability(IntEnum):
    """Whether a Runtime Pod accepts Runs (0), or why it does not. The checks run in this order."""

    AVAILABLE = 0
    TERMINATING = 1
    NOT_READY = 2
    STALE_HEARTBEAT = 3
    SKEWED_CLOCK = 4
    INVALID_CAPACITY = 5


UNAVAILABLE: Final = (
    "RuntimePodTerminating",
    "RuntimePodNotReady",
    "StaleHeartbeat",
    "SkewedClock",
    "InvalidCapacity",
)
"""The rejection reason for each value of `Availability` from 1 on."""

REMEDIES: Final = {
    standing.REASON: standing.REMEDY,
    "RuntimePodLeaving": "a replacement for a leaving Runtime Pod",
    "RuntimePodTerminating": "a replacement for a terminating Runtime Pod",
    "RuntimePodNotReady": "an unready Runtime Pod becoming ready",
    "StaleHeartbeat": "a fresh heartbeat from a stale Runtime Pod (check its runtimed)",
    "SkewedClock": "a corrected clock on a Runtime Pod whose clock is skewed",
    "InvalidCapacity": "a fix to a Runtime Pod's invalid capacity annotation",
    "ResourceNotAdvertised": "a Runtime Pod that advertises every requested resource",
    "WorkspaceMismatch": "a workspace of the Run's own runtime",
    "WorkspaceLost": "another workspace in place of the lost one",
    "WorkspacePinned": "the Runtime Pod of its workspace able to accept it",
    "WorkspaceNotFound": "its workspace created",
    "WorkspacePending": "its workspace bound to a Runtime Pod",
    "RuntimePodPaused": "a paused Runtime Pod on which a Run succeeds again (check its logs, or delete it)",
    "HeldBySession": "a Runtime Pod without a session",
    "SessionNeedsEmptyPod": "a Runtime Pod without any Run",
    "UnsatisfiedRunAffinity": "a Run that matches its affinity, on a Runtime Pod where it fits",
    "UnsatisfiedRunAntiAffinity": "a Runtime Pod without the Runs that match its anti-affinity",
    "ExistingRunAntiAffinity": "a Runtime Pod without the Runs whose anti-affinity excludes it",
}
"""The remedy for each reason, worded to follow "It would fit with"."""

MESSAGES: Final = Messages(
    items="runs",
    candidates="runtime pods",
    # What messages call a candidate of a pool, without and with its name.
    member="a Runtime Pod of runtime {pool.name}",
    named_member="Runtime Pod {name} of runtime {pool.name} in namespace {pool.namespace}",
    pool_metadata=lambda pool: {"namespace": pool.namespace, "runtime": pool.name},
    none="NoRuntimePods",  # the reason for an empty pool
    rights="runs/status",  # the RBAC resource that an assignment writes
    unavailable=("", *UNAVAILABLE),  # by Availability, so AVAILABLE has no reason
    follows_availability=True,
    # The label values under which metrics count the changes that wake Runs. `causes` has those that add no capacity.
    wakeups={
        ChangeKind.CANDIDATE_ADDED: "runtime_pod",
        ChangeKind.CANDIDATE_AVAILABLE: "runtime_pod",
        ChangeKind.CANDIDATE_CAPACITY: "runtime_pod",
        ChangeKind.CANDIDATE_CHANGED: "runtime_pod",
        ChangeKind.CANDIDATE_REMOVED: "runtime_pod",
        ChangeKind.CANDIDATE_UNAVAILABLE: "runtime_pod",
        ChangeKind.CAPACITY_RELEASED: "capacity_released",
    },
    causes={
        ChangeKind.TARGET_ADDED: "affinity_target",
        ChangeKind.TARGET_REMOVED: "anti_affine_run_gone",
        ChangeKind.RELATED_CHANGED: "workspace",
    },
    remedies=REMEDIES,
)
