"""Builds the writes for a Pod: the Binding and the PodScheduled condition.

The API server merges conditions by type, so a patch can omit the other conditions. As with kube-scheduler, a Pod is
never failed: it stays Pending, and the condition explains why. Autoscalers add Nodes for Pods with the reason
`Unschedulable`, so that reason is only for Pods that the filters rejected.
"""

from typing import Final

import msgspec

from berth_server.kinds.pod.objects import PodCondition
from berth_server.objects.candidate import Candidate
from berth_server.objects.conditions import SCHEDULER_ERROR, OwnCondition
from berth_server.objects.item import Item
from berth_server.objects.writes import Binding, StatusPatch

POD_SCHEDULED: Final = "PodScheduled"
UNSCHEDULABLE: Final = "Unschedulable"
_CONDITIONS: Final = msgspec.json.Decoder(list[PodCondition])


def assignment(candidate: Candidate) -> Binding:
    """See Kind."""
    return Binding(candidate.ref)


def waiting(message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
    """See Kind."""
    status = {} if nominated is None else {"nominatedNodeName": nominated or None}
    return StatusPatch(status, [OwnCondition(POD_SCHEDULED, "False", reason or UNSCHEDULABLE, message, observes=True)])


def shows_reason(item: Item, reason: str) -> bool:
    """See Kind."""
    shown = _CONDITIONS.decode(item.conditions or b"[]")
    return any((each.reason, each.observed_generation) == (reason or UNSCHEDULABLE, item.generation) for each in shown)


def end(reason: str, message: str) -> StatusPatch:
    """See Kind. The Pod stays Pending, and loses its nomination."""
    return waiting(f"{reason}: {message}", reason, nominated="")


def invalidate(sent: int) -> StatusPatch:
    """Return a patch that bumps the Pod's resourceVersion, so that a binding sent at version `sent` fails.

    Only a real change bumps the version. The message includes `sent`, so it differs from that of any earlier call.
    """
    return waiting(f"the outcome of a binding at version {sent} was unknown: scheduling again", SCHEDULER_ERROR)
