"""The statuses that runtimed and the reaper give a Run, and the rules of its retry policy."""

from typing import Final

from berth.durations import parse_duration
from testkit.kruntimes.controller import JSON, status_of, timestamp, with_conditions

FINALIZER: Final = "kruntimes.io/registration-cleanup"
STARTED: Final = ("Running", "Ready", "Finalizing")
ENDED: Final = ("Succeeded", "Failed", "Timeout", "Cancelled")
_LONGEST_BACKOFF_SECONDS: Final = 60.0


def claimed(run: JSON, now: float) -> JSON:
    status = status_of(run) | {"phase": "Running", "startTime": timestamp(now)}
    return with_conditions(status, now, [("Running", True, "Claimed")])


def ended(run: JSON, now: float, phase: str, reason: str = "", message: str = "") -> JSON:
    reason = reason or phase
    status = status_of(run) | {"phase": phase, "message": message, "completionTime": timestamp(now)}
    return with_conditions(status, now, [("Running", False, reason), ("Completed", phase == "Succeeded", reason)])


def retried(run: JSON, now: float, reason: str) -> JSON:
    """The Run stays Running on its Pod, where runtimed tries it again."""
    return with_conditions(status_of(run) | {"attempt": attempt_of(run) + 1}, now, [("Running", False, reason)])


def sent_back(run: JSON, now: float, reason: str) -> JSON:
    """Only the reaper returns a Run to Pending."""
    status = retried(run, now, reason) | {"phase": "Pending"}
    return {key: value for key, value in status.items() if key not in ("assignedPod", "assignedPodUID", "startTime")}


def attempt_of(run: JSON) -> int:
    return status_of(run).get("attempt") or 1


def may_retry(run: JSON, reason: str) -> bool:
    policy = run["spec"].get("retryPolicy", {})
    reasons = policy.get("retryableReasons") or [reason]
    return attempt_of(run) < policy.get("maxAttempts", 1) and reason in reasons


def backoff_of(run: JSON) -> float:
    """Return the pause before the Run's present attempt. It doubles from the third on."""
    first = parse_duration(run["spec"].get("retryPolicy", {}).get("backoff", "")) or 1.0
    return min(first * 2 ** (attempt_of(run) - 2), _LONGEST_BACKOFF_SECONDS)


def mode_of(run: JSON) -> str:
    return next(iter(run["spec"].get("mode") or ["task"]))


def workspace_name_of(run: JSON) -> str:
    return run["spec"].get("workspace", {}).get("name", "")


def without_finalizer(run: JSON) -> JSON:
    others = [each for each in run["metadata"].get("finalizers", ()) if each != FINALIZER]
    return run | {"metadata": run["metadata"] | {"finalizers": others}}


def has_finalizer(run: JSON) -> bool:
    return FINALIZER in run["metadata"].get("finalizers", ())
