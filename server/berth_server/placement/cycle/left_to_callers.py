"""Finds the items and trees that the label `berth.dev/placed-by` keeps from the driver."""

from collections.abc import Iterable
from typing import Any, Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.group import Group
from berth_server.objects.item import PLACED_BY, Item
from berth_server.placement.context.cycle_result import CycleResult
from berth_server.queue.wait import Wait, WaitReason

WAITING_FOR_CALLER: Final = "WaitingForCaller"


def caller_wait(subjects: Iterable[Item | Group]) -> Wait | None:
    """Return why the driver leaves an item, or the tree with these groups and waiting members, alone. Or None."""
    names = [subject.labels[PLACED_BY] for subject in subjects if PLACED_BY in subject.labels]
    if not names:
        return None
    message = f"waits for {max(names) or 'a controller'} to place it (label {PLACED_BY})"
    return Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(WAITING_FOR_CALLER,))


def is_left_to_caller(wait: Wait | None) -> bool:
    """Whether this is a result of `caller_wait`."""
    return wait is not None and WAITING_FOR_CALLER in wait.reasons


def left_alone(title: str, wait: Wait) -> CycleResult[Any]:
    """Return the result of an attempt on a key that is left to a caller."""
    error = PlacementError(Reason.RESERVED_BY_OTHER, f"{title} {wait.message}.", metadata={"why": WAITING_FOR_CALLER})
    return CycleResult(wait, error)
