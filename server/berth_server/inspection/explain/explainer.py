"""Builds the answer of Explain for one item: its verdict, its reason and its queue position. It changes nothing.

`pending` calls `Explainer.explain`, and then has `advisor` add the remedies. The placement in the answer is a dry run
of Plan, so Explain and Plan always agree. A row is the index of a candidate in the item's pool.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime

import numpy as np
from numpy.typing import NDArray

from berth_server.api.explanation import ExplainRequest, ExplainResult, Matrix, MatrixRow, NearestCandidate, QueuePlace
from berth_server.api.requests import ExistingItem
from berth_server.api.results import Fits, PlanResult, ScoredCandidate, Unschedulable
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import IneligibleReason, Member
from berth_server.framework.kind import Kind
from berth_server.framework.steering import ranking
from berth_server.groups.model.assembly import refusal_of, root_of
from berth_server.inspection.explain.causes import CauseFinder, WaitCause
from berth_server.inspection.explain.expected_start import expected_start
from berth_server.inspection.explain.reason import ItemStatus, QueueSource, reason_of, wait_of
from berth_server.inspection.explain.reserved import RESERVED_FOR_ANOTHER
from berth_server.inspection.hints import hints
from berth_server.inspection.standing import standing_notes, steering_notes
from berth_server.objects.advice import Cause
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import format_time, instant, micros
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS
from berth_server.placement.cycle.dry_run import answered, dry_run
from berth_server.placement.cycle.evaluation import RESERVED, Evaluation
from berth_server.placement.cycle.left_to_callers import is_left_to_caller, why_left_to_caller
from berth_server.placement.cycle.nearest_miss import with_nearest_miss
from berth_server.placement.cycle.rows import best_rows, candidate_at, rejection_at
from berth_server.placement.queueing.pending_rows import shown_row
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import PREEMPTION_LEAD, Wait
from berth_server.state.reservations import Reservations


class Explainer:
    """Answers Explain from the current state. It yields to the event loop while it searches a long queue."""

    def __init__(
        self,
        reader: Reader,
        reservations: Reservations,
        queue: PendingQueue,
        health: BindHealth,
        as_of: datetime | None,
        queue_source: QueueSource,
    ) -> None:
        """`as_of` is the frozen time of a cluster that was loaded from files."""
        self._reader = reader
        self._reservations = reservations
        self._queue = queue
        self._queue_source = queue_source
        self._health = health
        self._as_of = None if as_of is None else micros(format_time(as_of))

    @property
    def queue_source(self) -> QueueSource:
        """What this process's queue says about the cluster. A standby or a reader does not see the leader's queue."""
        return self._queue_source if self._reader.replica.leader else QueueSource.NONE

    async def explain(self, request: ExplainRequest, causes: CauseFinder) -> tuple[Item, WaitCause, ExplainResult]:
        """Return the item with its cause and its explanation, all from one evaluation. An `Advisor` adds remedies."""
        read = request.read
        place = None
        item = await self._reader.locate_for_cycle(request.item, read)
        is_stored = isinstance(request.item, ExistingItem)
        if isinstance(request.item, ExistingItem):
            await causes.prepare(item)
            place = await self._queue_place(item)
            # The state may have changed during the await, so look the item up again.
            item = self._reader.find(request.item)
        cycle = self._reader.new_cycle(item, read.profile)
        kind = self._reader.kind(item)
        now = self.now()
        evaluation = Evaluation(self._reader, cycle)
        plan = dry_run(self._reader, self._reservations, evaluation, now=now)
        wait = causes.in_full(evaluation, is_stored=is_stored)
        # "Unjudged" means that the item has a constraint that Berth cannot evaluate.
        status = ItemStatus(is_unjudged=evaluation.if_unjudged() is not None, queue=self.queue_source)
        if is_stored:
            ineligibility = self._reader.ineligibility(item)
            brake = self._health.reason_for(item)  # why failing binds have paused its workload, or ""
            status = replace(status, ineligibility=ineligibility, place=place, brake=brake, wait=self.wait_of(item))
        reason, message = self._reason(item, plan, status)
        # An item that fits or is reserved has no obstacle, so its cause is whatever it waits for.
        if wait.cause is None and is_stored and (isinstance(plan.result, Fits) or plan.verdict.reason == RESERVED):
            word, predicate = wait_of(item, plan, status)
            wait = replace(wait, cause=Cause(word, f"it {predicate}"))
        has_other_scheduler = reason == IneligibleReason.OTHER_SCHEDULER.value
        is_rejected = isinstance(plan.result, Unschedulable)
        answer = ExplainResult(
            reason=reason,
            message=message,
            plan=plan,
            now=instant(now),
            phase=(item.phase or "Pending") if is_stored else "",
            created_at=_created_at(item, is_stored=is_stored),
            queue=place,
            matrix=_matrix_if_asked(cycle, plan, request.matrix_rows),
            notes=[] if has_other_scheduler else list(self._notes(item, wait.cause, now, is_rejected=is_rejected)),
        )
        if isinstance(plan.result, Fits) and not has_other_scheduler:
            answer = replace(answer, notes=[*answer.notes, *steering_notes(evaluation)])
        if is_rejected:
            answer = replace(answer, would_fit_if=self._hints(cycle), nearest=_nearest(kind, cycle, wait.nearest, now))
        # A plain `Unschedulable()` has no reservation and no group. The estimate is only for an item that Berth would
        # place.
        if plan.result == Unschedulable() and status.ineligibility is None and not status.is_unjudged:
            answer = replace(answer, expected_start=await expected_start(self._reader, cycle, now, queued=is_stored))
        return item, wait, answer

    def _reason(self, item: Item, plan: PlanResult, status: ItemStatus) -> tuple[str, str]:
        """Return the reason and the message. The refusal of a member's group decides, whatever the plan says."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        if isinstance(status.ineligibility, Member) and group is not None and group.refusal:
            return IneligibleReason.NOT_JUDGED.value, f"{refusal_of(group)}."
        return reason_of(self._reader.kind(item), item, plan, status)

    def _hints(self, cycle: Cycle) -> Sequence[str]:
        """Return unproven hints, for an item that gets no proven remedies because its kind proposes none."""
        kind = self._reader.kind(cycle.item)
        # Capacity for one member does not place its group.
        if kind.advice.proposes or cycle.item.group:
            return ()
        return hints(self._reader.state, kind, cycle)

    def _notes(self, item: Item, cause: Cause | None, now: int, *, is_rejected: bool) -> Iterator[str]:
        """Yield sentences about standing reservations, callers and the reservations of others."""
        yield from standing_notes(self._reader.state, item, now)
        if is_rejected and (wait := self.wait_of(item)) and is_left_to_caller(wait):
            yield f"{item.title} {wait.message}."
        # The answers for a kind that proposes no remedies show no cause, so a note has to say this.
        if cause and cause.reason == RESERVED_FOR_ANOTHER and not self._reader.kind(item).advice.proposes:
            yield "It would fit but for the reservations of others: see `berth get reservations`."

    def failed(self, item: Item, error: CustomPluginError) -> ExplainResult:
        """Return the answer for an existing item on which `explain` raised `error`."""
        message = f"{item.title} cannot be evaluated, because plugin {error.plugin} fails."
        verdict = Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, message)
        plan = answered(self._reader, self._reader.new_cycle(item), EMPTY_DIAGNOSIS, Unschedulable(), verdict)
        return ExplainResult(
            reason=SCHEDULER_ERROR,
            message=message,
            plan=plan,
            now=instant(self.now()),
            phase=item.phase or "Pending",
            created_at=instant(item.arrival) if item.arrival else None,
        )

    def now(self) -> int:
        """Return the cluster's time in wall microseconds."""
        return self._as_of or self._reader.clock.wall()

    def wait_of(self, item: Item) -> Wait | None:
        """Return what holds the item or its tree back in the queue."""
        groups = self._reader.state.groups
        key = self.queue_key(item)
        # A label on the item, its group or its root can leave it to a caller. The queue learns that only in an attempt,
        # and a cluster from files has no driver to make one. So the labels are read here.
        labelled: list[Item | Group | None] = [
            item,
            groups.named(POD_GROUP, item.namespace, item.group or ""),
            groups.get(key),
        ]
        # With `only_present`, a caller that is between two calls does not count as waiting in line.
        for_caller = why_left_to_caller(self._reader, list(filter(None, labelled)), only_present=True)
        return for_caller or self._queue.wait_of(key)

    async def _queue_place(self, item: Item) -> QueuePlace | None:
        """Return the queue position of the item or its group tree, or None if this replica has not queued it."""
        uid = self.queue_key(item)
        if self.queue_source is QueueSource.NONE or uid not in self._queue:
            return None
        if self.queue_source is QueueSource.FILES and item.message and self._queue.wait_of(uid) is None:
            return None  # a real scheduler has tried it, from a queue that the files do not have
        # The queue lists its entries state by state. Read on to the end of the item's state, to count its entries.
        own_listing = None
        in_state = 0
        in_pool = 0
        pause = ShortSteps(self._reader.clock)
        for listed in self._queue.listed(pause.is_used_up):
            if listed is None:  # the time of this step is used up
                await pause()
                continue
            entry, position, pool_position = listed
            if own_listing is not None:
                own_entry, _, _ = own_listing
                if entry.state is not own_entry.state:
                    break
            if entry.key.uid == uid:
                own_listing = listed
            in_state = position
            if entry.key.pool == item.pool:
                in_pool = pool_position
        # The item may have been deleted, or have got another key, during a pause.
        if own_listing is None or item.uid not in self._reader.state.items or uid != self.queue_key(item):
            return None
        row = shown_row(self._reader, self._queue.row(*own_listing))
        # Of a preemptor's message, keep only the part about preemption. Any other message stays whole.
        _rejections, _, wait_detail = row.message.rpartition(PREEMPTION_LEAD)
        return QueuePlace(row, in_state, in_pool, wait_detail=wait_detail)

    def queue_key(self, item: Item) -> str:
        """Return the UID under which the item is queued. A waiting group member is queued under its tree's root."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        waits = isinstance(self._reader.ineligibility(item), Member) and item.uid not in self._reader.state.reserved
        root = root_of(self._reader.state, group) if group is not None and waits else None
        return root.uid if isinstance(root, Group) else item.uid


def _nearest(kind: Kind, cycle: Cycle, row: int | None, now: int) -> NearestCandidate | None:
    """Describe the candidate that comes nearest to fitting, with the rejection of every filter."""
    if row is None:
        return None
    reasons = [with_nearest_miss(kind, cycle, np.array([row]), code, now) for code in cycle.filter_all(row)]
    return NearestCandidate(candidate_at(cycle, row), reasons)


def matrix(cycle: Cycle, limit: int) -> Matrix:
    """Return each plugin's result for at most `limit` candidates: the best, then those with the fewest rejections."""
    verdicts = cycle.verdicts()
    rejection_counts = np.count_nonzero(verdicts, axis=0)
    rows = [
        MatrixRow(scored) for scored in best_rows(cycle, ranking(cycle, np.flatnonzero(rejection_counts == 0)), limit)
    ]
    rejected = np.flatnonzero(rejection_counts)
    order = rejected[np.argsort(rejection_counts[rejected], kind="stable")]
    rows += _rejected_rows(cycle, verdicts, order[: limit - len(rows)].tolist())
    profile = cycle.profile
    omitted = len(cycle.view.columns) - len(rows)
    return Matrix(
        [plugin.NAME for plugin in profile.filters],
        [plugin.NAME for plugin, _weight in profile.scores],
        rows,
        omitted,
    )


def _rejected_rows(cycle: Cycle, verdicts: NDArray[np.uint8], rows: Sequence[int]) -> Iterator[MatrixRow]:
    for row in rows:
        rejections = [rejection_at(cycle, row, code) for code in verdicts[:, row].tolist() if code]
        yield MatrixRow(ScoredCandidate(candidate_at(cycle, row)), rejections)


def _created_at(item: Item, *, is_stored: bool) -> datetime | None:
    return instant(item.arrival) if is_stored and item.arrival else None


def _matrix_if_asked(cycle: Cycle, plan: PlanResult, rows: int) -> Matrix | None:
    was_evaluated = isinstance(plan.result, Fits | Unschedulable)
    return matrix(cycle, rows) if was_evaluated and rows else None
