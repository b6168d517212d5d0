"""What things of this kind are called: reasons of faults, and names of facts, in closed lists."""

from enum import IntEnum
from typing import Final

from berth_server.framework.kind import Messages
from berth_server.objects.changes import ChangeKind

INVALID_RESOURCES: Final = "InvalidResources"
INVALID_WORKSPACE_REFERENCE: Final = "InvalidWorkspaceReference"


class Availability(IntEnum):
    """Why a Runtime Pod takes nothing at all, in the order in which it is asked; 0: it does take Runs."""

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
"""The reasons, in the order of `Availability`."""

_ENDS: Final = "a Run that keeps it away ends"
REMEDIES: Final = {
    "RuntimePodTerminating": "another Runtime Pod takes the place of one that terminates",
    "RuntimePodNotReady": "a Runtime Pod that is not ready becomes ready",
    "StaleHeartbeat": "a Runtime Pod that is silent sends a heartbeat (look at its runtimed)",
    "SkewedClock": "the clock of a Runtime Pod is set right",
    "InvalidCapacity": "a capacity annotation is mended",
    "ResourceNotAdvertised": "a Runtime Pod advertises what it asks for",
    "WorkspaceMismatch": "it names a workspace of its own runtime",
    "WorkspaceLost": "it names a workspace that is there",
    "WorkspacePinned": "the Runtime Pod of its workspace takes it",
    "WorkspaceNotFound": "its workspace is created",
    "WorkspacePending": "its workspace is bound",
    "UnsatisfiedRunAffinity": "a Run that it must be with runs on a Runtime Pod that can take it",
    "UnsatisfiedRunAntiAffinity": _ENDS,
    "ExistingRunAntiAffinity": _ENDS,
}

MESSAGES: Final = Messages(
    items="runs",
    candidates="runtime pods",
    none="NoRuntimePods",
    rights="runs/status",
    unavailable=("", *UNAVAILABLE),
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
