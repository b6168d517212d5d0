"""Builders of the waits that tests give the queue."""

from berth_server.queue.wait import Wait, WaitReason


def rejected(reasons: tuple[str, ...], message: str, *, applies_to_class: bool = True) -> Wait:
    return Wait(WaitReason.UNSCHEDULABLE, message, reasons=reasons, applies_to_class=applies_to_class)


def not_eligible(reason: str, message: str) -> Wait:
    return Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(reason,))


def delayed(until: float) -> Wait:
    return Wait(WaitReason.RETRY_DELAY, until=until)


def failed(message: str = "", until: float | None = None) -> Wait:
    return Wait(WaitReason.ERROR, message, until)
