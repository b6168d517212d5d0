"""Builds the status patches for a Run: assign, report waiting, end, unassign and invalidate.

A patch lists only Berth's own conditions. The writer merges them into `status.conditions` and preserves the others.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from typing_extensions import override

from berth_server.framework.kind import KindWrites
from berth_server.kinds.run.item import TAKEN_BACK, former_pods
from berth_server.kinds.run.messages import MESSAGES, WAITING_SUFFIX
from berth_server.kinds.run.spec import parsed
from berth_server.objects.candidate import Candidate
from berth_server.objects.conditions import OwnCondition
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import NO_CALLER, says_no_caller
from berth_server.objects.truncation import truncate
from berth_server.objects.writes import NOW, StatusPatch

_MAX_MESSAGE_BYTES: Final = 1024
_MAX_FORMER_PODS: Final = 32
_DIAGNOSIS: Final = re.compile(rf"0/\d+ {MESSAGES.candidates}: ")
"""Matches the start of a message that says why no Runtime Pod fits."""


class RunWrites(KindWrites):
    """Every write is a patch of the Run's status."""

    can_unassign = True
    keeps_place_after_refusal = False  # the retries take longer than most Runs do

    @override
    def assignment(self, item: Item, candidate: Candidate) -> StatusPatch:
        status = {"phase": "Scheduled", "assignedPod": candidate.name, "assignedPodUID": candidate.uid, "message": ""}
        conditions = [OwnCondition("Scheduled", "True", "Assigned", f"assigned to {candidate.name}")]
        pods = former_pods(item)
        if candidate.name in pods:
            conditions.append(_taken_back_from([pod for pod in pods if pod != candidate.name]))
        return _patch(item, status, conditions)

    @override
    def waiting(self, item: Item, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
        """Writes only the message. `reason` and `nominated` are for Pods: a Run's status has no place for them."""
        # Other code looks for the endings of the message, so a long message is shortened before them.
        ending = ""
        if says_no_caller(message):
            ending = NO_CALLER  # a new leader learns from it that no caller waited in line for this Run
        text = message.removesuffix(ending)
        if _DIAGNOSIS.match(text):
            ending += WAITING_SUFFIX  # kruntimes' own tests wait for these words
        return _patch(item, {"phase": "Pending", "message": _shorten(text, ending)})

    @override
    def end(self, item: Item, reason: str, message: str) -> StatusPatch:
        """A cancelled Run ends as Cancelled, and any other Run as Failed."""
        text = _shorten(message)
        phase = "Cancelled" if reason == "Cancelled" else "Failed"
        conditions = [OwnCondition("Running", "False", reason, text), OwnCondition("Completed", "False", reason, text)]
        return _patch(item, {"phase": phase, "message": text, "completionTime": NOW}, conditions)

    @override
    def unassigned(self, item: Item, reason: str, message: str) -> StatusPatch:
        """The attempt number does not change, because the Run never started."""
        text = _shorten(message)
        status = {"phase": "Pending", "assignedPod": None, "assignedPodUID": None, "message": text}
        # Even a Pod that is gone from the API may still run, on a Node that is cut off.
        pods = [*(pod for pod in former_pods(item) if pod != item.assigned_name), item.assigned_name]
        return _patch(item, status, [OwnCondition("Scheduled", "False", reason, text), _taken_back_from(pods)])

    @override
    def invalidate(self, item: Item, sent: int, message: str = "", cause: str = "") -> StatusPatch:
        """Changes the Run, so that an assignment that was sent for the resource version `sent` can no longer apply.

        `cause` says why that assignment's outcome is unknown. `message` is not used for a Run.
        """
        # The message includes the version, because a patch that changes nothing would not bump it.
        text = f"the outcome of an assignment at version {sent} was unknown"
        if cause:
            text += f" ({cause})"
        return _patch(item, {"message": f"{text}: scheduling again"})


def _patch(item: Item, status: Mapping[str, object], conditions: Sequence[OwnCondition] = ()) -> StatusPatch:
    """Add the Run's mode, which kubectl shows as a column. The API server drops it if the CRD has no such field."""
    mode = parsed(item).mode
    return StatusPatch({**status, "mode": mode} if mode else status, conditions)


def _taken_back_from(pods: list[str]) -> OwnCondition:
    """Return the condition that names the Pods from which the Run was taken back.

    Their runtimed may still try to start the Run, so the chart's admission policy refuses the writes of these Pods.
    """
    return OwnCondition(TAKEN_BACK, str(bool(pods)), "FormerPods", " ".join(pods[-_MAX_FORMER_PODS:]))


def _shorten(message: str, ending: str = "") -> str:
    """Return `message` plus `ending`, with `message` shortened so that both fit into the limit."""
    return truncate(message, _MAX_MESSAGE_BYTES - len(ending.encode())) + ending
