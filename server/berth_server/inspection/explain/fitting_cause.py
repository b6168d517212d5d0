"""The cause of an item that fits, and is pending all the same.

It may wait for a volume, for another scheduler or for Berth's queue. Or it has a constraint that Berth cannot evaluate,
so Berth leaves it unjudged and will not place it.
"""

from berth_server.api.verdict import FITS, Verdict
from berth_server.framework.eligibility import Ineligible
from berth_server.inspection.explain.queue_view import QueueView
from berth_server.inspection.explain.reason import FitReason, QueueSource, report_of_scheduler
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.kinds.pod.advice import stalls
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.advice import Cause
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, is_left_to_caller
from berth_server.queue.wait import FAILED, REJECTED


class FittingCauseFinder:
    """Finds what holds back an item that fits."""

    def __init__(self, reader: Reader, queue: QueueView) -> None:
        self._reader = reader
        self._queue = queue
        self._queue_source = queue.source

    def find(self, evaluation: Evaluation) -> WaitCause:
        """Return the first cause that applies."""
        item = evaluation.item
        unjudged_verdict = evaluation.if_unjudged()
        verdict = unjudged_verdict or FITS
        ineligibility = self._reader.ineligibility(item)

        stall = self._find_stall(evaluation)
        if stall is not None:
            reason = ineligibility.why if isinstance(ineligibility, Ineligible) else FitReason.PENDING_EVALUATION
            return WaitCause((reason.value,), stall.summary, verdict=verdict, cause=stall)

        # An evaluation is blind if Berth may not list the Nodes, or all Pods on them.
        if item.kind == POD and unjudged_verdict and evaluation.is_blind:
            cause = stalls.cause_without_listed_nodes(item, evaluation.cycle.view)
            return WaitCause((cause.reason,), cause.summary, verdict=verdict, cause=cause)

        if isinstance(ineligibility, Ineligible):
            return _cause_of_ineligible(item, ineligibility, verdict)
        if unjudged_verdict is not None:
            return _cause_of_unjudged(evaluation, unjudged_verdict)
        return self._cause_in_queue(item)

    def _find_stall(self, evaluation: Evaluation) -> Cause | None:
        """Return a cause if the item waits for another program: a volume provisioner, or its scheduler."""
        item = evaluation.item
        if item.kind == POD:
            provisioning = stalls.cause_of_provisioning(item, evaluation.cycle.view)
            if provisioning is not None:
                return provisioning
        return self.find_silent_scheduler(item)

    def find_silent_scheduler(self, item: Item) -> Cause | None:
        """Return a cause if the item's scheduler is another process, and that seems not to have looked at the item."""
        if item.kind == POD and self._is_scheduled_by_another_process(item):
            return stalls.cause_of_silent_scheduler(item)
        return None

    def _is_scheduled_by_another_process(self, item: Item) -> bool:
        # Even for one of Berth's own Pods, the scheduler may be another process, such as the leader.
        if self._queue_source is QueueSource.NONE and self._queue.wait_of(item) is None:
            return True
        return not self._reader.kind(item).eligibility.is_ours(item)

    def _cause_in_queue(self, item: Item) -> WaitCause:
        """Return the cause of an item that fits and that Berth may schedule."""
        pending_evaluation = FitReason.PENDING_EVALUATION.value
        wait = self._queue.wait_of(item)
        if wait is not None and is_left_to_caller(wait):
            return WaitCause((WAITING_FOR_CALLER,), f"fits, but {wait.message}")

        # A rejection is outdated, because the item fits now. Any other wait in the queue is the cause.
        if wait is None or not wait.message or wait.reason in REJECTED:
            return WaitCause((pending_evaluation,), f"fits, {self._queue_source.state_of(item)}")
        reasons = (pending_evaluation, wait.reason.value)
        if wait.reason in FAILED:
            # The text of an error is left out. It may name a candidate, and it differs from item to item.
            return WaitCause(reasons, f"fits, but is in backoff ({wait.reason.value})")
        return WaitCause(reasons, f"fits, but {wait.message}")


def _cause_of_ineligible(item: Item, ineligible: Ineligible, verdict: Verdict) -> WaitCause:
    # Another scheduler may have rules that Berth cannot see, and then only its own message names them.
    obstacle = report_of_scheduler(item) if ineligible.scheduler else ineligible.detail
    summary = f"fits, but {obstacle}"
    return WaitCause((ineligible.why.value,), summary, verdict=verdict).with_clause(f"it {summary}")


def _cause_of_unjudged(evaluation: Evaluation, verdict: Verdict) -> WaitCause:
    cycle = evaluation.cycle
    constraints = evaluation.kind.eligibility.blockers(evaluation.item, cycle.view, cycle.profile)
    return WaitCause((verdict.reason,), f"Berth cannot evaluate {', '.join(constraints)}", verdict=verdict)
