"""Decides whether a Run may be scheduled now, and returns the reason if it may not. Pure.

Lasting reasons, such as a cancelled Run, are checked before temporary ones, such as the delay before a retry. That is
the order of the outcomes of the Plan RPC. `wall` is the current time in microseconds since the epoch, and `monotonic`
is the same moment in seconds on the monotonic clock.
"""

from typing import Final

from typing_extensions import override

from berth_server.framework.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    Member,
    Settled,
    Violation,
)
from berth_server.framework.kind import KindEligibility
from berth_server.kinds.run.item import retry_of
from berth_server.kinds.run.spec import ParsedSpec, parsed
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.clock import SECOND
from berth_server.objects.faults import InvalidSpec, UnsupportedField, shown
from berth_server.objects.item import Item, Stage
from berth_server.objects.timestamps import instant

MAX_RETRY_DELAY_SECONDS: Final = 60.0


class RunEligibility(KindEligibility):
    """Which Runs are scheduled, and when."""

    @override
    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:
        if lasting_reason := self.settled(item):
            return lasting_reason
        if item.group is not None:
            return Member(item.group)  # the Run is placed with its group, never alone
        return self.delayed(item, wall=wall, monotonic=monotonic)

    @override
    def settled(self, item: Item) -> Settled | None:
        """Return why the Run cannot be scheduled until the Run itself changes, or None."""
        spec = parsed(item)
        stage = item.stage
        fault = spec.fault
        if stage is Stage.ACTIVE or item.holds_capacity:
            return AlreadyAssigned(CandidateRef(item.assigned_name, item.assigned_uid))
        if stage is Stage.TERMINAL:
            return Ineligible(IneligibleReason.TERMINAL, detail=f"status.phase is {item.phase}")
        if item.terminating:
            return Ineligible(IneligibleReason.TERMINATING, detail="it has a deletionTimestamp")
        if item.cancelled:
            return Ineligible(IneligibleReason.CANCELLED, detail="spec.cancelRequested is true")
        if not _names_a_runtime(spec):
            return Ineligible(IneligibleReason.NO_RUNTIME, detail="spec.runtime is empty")
        if stage is Stage.UNKNOWN:
            detail = f"status.phase: this version does not support the value {shown(item.phase)}"
            return Ineligible(IneligibleReason.UNSUPPORTED_FIELD, detail=detail)
        if isinstance(fault, UnsupportedField):
            return Ineligible(IneligibleReason.UNSUPPORTED_FIELD, detail=fault.message)
        if isinstance(fault, InvalidSpec):
            return Invalid((Violation(fault.reason, fault.path, fault.message),))
        return None

    @override
    def delayed(self, item: Item, *, wall: int, monotonic: float) -> Ineligible | None:
        """Return a RETRY_DELAY result with the end of the delay, or None if the item is not in a retry delay."""
        ends = retry_ends(item, wall=wall, monotonic=monotonic)
        if ends is None or ends <= monotonic:
            return None
        until = instant(wall + round((ends - monotonic) * SECOND))
        detail = f"attempt {item.attempt} is in its retry delay"
        return Ineligible(IneligibleReason.RETRY_DELAY, until=until, detail=detail, retry_at=ends)

    @override
    def is_queued(self, item: Item) -> bool:
        return item.stage is Stage.PENDING and not item.terminating and _names_a_runtime(parsed(item))

    @override
    def unevaluable(self, item: Item) -> tuple[str, str] | None:
        """Return the reason and the detail why the filters cannot run, or None. A pool is named after its runtime."""
        if item.fault is None and not item.pool.name:
            return IneligibleReason.NO_RUNTIME.value, "spec.runtime is empty"
        return super().unevaluable(item)

    @override
    def is_independent(self, item: Item) -> bool:
        """False if the Run has required affinity or anti-affinity, because a later Run can invalidate its place.

        A required affinity term may be waived only while no other Run matches it, and a later Run can match an
        anti-affinity term.
        """
        spec = parsed(item)
        return not (spec.required_affinity or spec.required_anti)

    @override
    def is_unstarted(self, item: Item) -> bool:
        """Whether the Run is assigned, but runtimed, the agent in its Runtime Pod, has not started it yet."""
        return item.phase == "Scheduled"

    @override
    def can_evict(self, item: Item) -> bool:
        """A Run is evicted by taking its assignment back, which is possible only until it starts."""
        return self.is_unstarted(item)


def retry_ends(item: Item, *, wall: int, monotonic: float) -> float | None:
    """Return the monotonic time at which the item's retry delay ends, or None if the item is not being retried.

    The delay is backoff * 2^(attempt-2), at most 60 s. With a backoff of 1 s, attempt 2 waits 1 s and attempt 4 waits 4
    s. The delay starts when the condition Running became False, or when this server first saw the retry, whichever is
    earlier. So a timestamp from a clock that runs ahead cannot prolong the delay.
    """
    retry = retry_of(item)
    if retry is None:
        return None
    spec = parsed(item)
    doublings = min(item.attempt - 2, 62)  # the power would overflow for a huge attempt number
    delay = min(spec.retry_backoff_seconds * 2.0**doublings, MAX_RETRY_DELAY_SECONDS)
    end_by_condition = monotonic + (retry.since - wall) / SECOND + delay
    end_by_first_sight = retry.seen + delay
    return min(end_by_condition, end_by_first_sight)


def _names_a_runtime(spec: ParsedSpec) -> bool:
    """Return whether spec.runtime is set, even to a value that this version cannot read."""
    return bool(spec.runtime) or (spec.fault is not None and spec.fault.path == "spec.runtime")
