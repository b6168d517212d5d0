"""The table that moves a key after its attempt: from what Plan and Bind of it came to, to where it waits next.

The caller of Done brings no result. What is counted of an attempt is counted here, once, when it ends.
"""

from typing import Final

from berth_server.api.ports import KubeError
from berth_server.objects.item import Stage
from berth_server.placement.context.attempts import Attempt, CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.context.outgoing import outgoing
from berth_server.placement.queueing.group_endings import GroupEndings, give_back
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.stale_view import StaleViewTracker
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.backoff import backoff
from berth_server.queue.outcomes import Conflict, Error, Forget, Held, Requeue, ReservedForOther, RetryAt, Unschedulable

_RESULTS: Final = {
    CycleStatus.UNSCHEDULABLE: "no_pods",
    CycleStatus.NOT_JUDGED: "no_pods",
    CycleStatus.INVALID: "invalid",
    CycleStatus.CANCELLED: "cancelled",
    CycleStatus.CONFLICT: "conflict",
}


class Requeuer:
    """Ends attempts. Shares `behind` with whoever sees the view move on."""

    def __init__(self, core: Core, reporter: Reporter, behind: StaleViewTracker, groups: GroupKeys) -> None:
        self._core = core
        self._reporter = reporter
        self._behind = behind
        self._groups = GroupEndings(core, reporter, behind, groups)

    async def end(self, attempt: Attempt) -> None:
        """Move the key of an attempt that was taken out of `core.attempts`. Ends it whatever happens on the way."""
        core = self._core
        core.metrics.sync_duration.observe(core.clock.monotonic() - attempt.started)
        # Whatever happens on the way, the key leaves its attempt.
        outcome: Requeue = Error("the attempt was not ended")
        try:
            outcome = self._groups.outcome(attempt) if attempt.is_group else await self._outcome(attempt)
        except Exception as error:  # a bug: this item backs off, the others go on
            core.log.exception("attempt failed by a bug", run_uid=attempt.uid)
            outcome = Error(repr(error))
        finally:
            self._count(attempt, outcome)
            self._move(attempt, outcome)

    def _count(self, attempt: Attempt, outcome: Requeue) -> None:
        """Count what the attempt came to, once, by where its key goes. Assignments are counted where they are known."""
        metrics = self._core.metrics
        if isinstance(outcome, Error):
            metrics.sync["selection_error" if attempt.verdict is CycleStatus.SELECTION_ERROR else "error"].inc()
        elif attempt.verdict in _RESULTS:
            metrics.sync[_RESULTS[attempt.verdict]].inc()
        if isinstance(outcome, Unschedulable):
            metrics.no_pods.inc()

    def _move(self, attempt: Attempt, outcome: Requeue) -> None:
        core = self._core
        if attempt.is_group:
            self._groups.tell(attempt, outcome)
        item = core.state.items.get(attempt.uid)
        if item is not None and isinstance(outcome, (Unschedulable, Held)):
            self._reporter.waits(item, outcome.message, decision_id=attempt.decision_id)
        elif item is not None and isinstance(outcome, Error) and outcome.refused:
            self._reporter.waits(item, outcome.message, attempt.message)
        self._core.queue.done(attempt.number, outcome, core.clock.monotonic())
        core.breaker.ended(attempt.uid)
        self._reporter.look()

    async def _outcome(self, attempt: Attempt) -> Requeue:
        match attempt.verdict:
            case CycleStatus.BOUND:
                return self._bound(attempt)
            case CycleStatus.SETTLED:
                return Forget()
            case CycleStatus.UNSCHEDULABLE:
                return Unschedulable(attempt.reasons, attempt.message)
            case CycleStatus.NOT_JUDGED:
                return Unschedulable(attempt.reasons, attempt.message, shared=False)
            case CycleStatus.HELD:
                return Held(attempt.reasons[0], attempt.message)
            case CycleStatus.RESERVED_BY_OTHER:
                return ReservedForOther()
            case CycleStatus.CONFLICT:
                return self._conflict(attempt)
            case CycleStatus.RETRY_DELAY:
                return RetryAt(attempt.until)
            case CycleStatus.INVALID:
                return await self._finish(attempt, attempt.reasons[0])
            case CycleStatus.CANCELLED:
                return await self._finish(attempt, "Cancelled")
            case CycleStatus.RESERVED:
                give_back(self._core, attempt)
                return Error("reserved, but not bound before the attempt was done")
            case CycleStatus.REFUSED:
                return self._refused(attempt)
            case CycleStatus.SELECTION_ERROR | CycleStatus.ERROR | CycleStatus.NOTHING:
                return Error(attempt.message, not_before=attempt.until)

    def _bound(self, attempt: Attempt) -> Requeue:
        """Forget the key, unless the item is Pending once more: the view may have passed the assignment already."""
        item = self._core.state.items.get(attempt.uid)
        if item is None or not self._core.kind(item).is_queued(item):
            return Forget()
        return Conflict() if self._core.reservations.of_item(item.uid) is None else Forget()

    def _refused(self, attempt: Attempt) -> Requeue:
        """Try again later: much later if others were bound since, because then the API dislikes this item alone."""
        alone = self._core.breaker.is_alone(attempt.uid)
        return Error(
            f"the API server refuses the assignment: {attempt.reasons[0]}",
            not_before=attempt.until,
            refused=True,
            alone=alone,
        )

    def _conflict(self, attempt: Attempt) -> Requeue:
        """Try again at once, but not on a view that is known to be old: that would be refused again, and again."""
        item = self._core.state.items.get(attempt.uid)
        if item is None or item.version > attempt.refused:
            self._behind.forget(attempt.uid)
            return Conflict()
        times = self._behind.refused(item.uid, attempt.refused)
        # The view's next step activates the key; the time is for a step that never comes.
        return RetryAt(self._core.clock.monotonic() + backoff(times, lambda: 0.0))

    async def _finish(self, attempt: Attempt, reason: str) -> Requeue:
        """Write the terminal status of an item that will never be placed."""
        item = self._core.state.items.get(attempt.uid)
        if item is None or item.stage is not Stage.PENDING:
            return Forget()
        self._core.budget.record_write(self._core.clock.monotonic())
        try:
            await self._core.writer.write(outgoing(item), self._core.kind(item).end(reason, attempt.message))
        except KubeError as error:
            self._core.log.warning("terminal status not written", run_uid=item.uid, reason=str(error))
            return Error(str(error))
        return Forget()
