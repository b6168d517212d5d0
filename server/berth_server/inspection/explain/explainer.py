"""Implements Explain: an item's verdict and queue position. It changes nothing.

The placement in the answer is a dry run of Plan, so Explain and Plan always agree.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime

import numpy as np
from numpy.typing import NDArray

from berth_server.api.explanation import ExplainRequest, ExplainResult, Matrix, MatrixRow, QueuePlace
from berth_server.api.requests import ExistingItem
from berth_server.api.results import Fits, ScoredCandidate, Unschedulable
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import IneligibleReason, Member
from berth_server.groups.model.assembly import refusal_of, root_of
from berth_server.inspection.explain.expected_start import expected_start
from berth_server.inspection.explain.nearest import nearest_candidate
from berth_server.inspection.explain.reason import reason_of, wait_of
from berth_server.inspection.explain.reserved import reserved_for_others
from berth_server.inspection.hints import hints
from berth_server.inspection.standing import standing_notes
from berth_server.kinds.pod.controllers.census import is_left_outdated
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
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, caller_wait, is_left_to_caller
from berth_server.placement.cycle.rows import best_rows, candidate_at, rejection_at
from berth_server.placement.queueing.pending_rows import shown_row
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import Wait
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
    ) -> None:
        """`as_of` is the frozen time of a cluster that was loaded from files."""
        self._reader = reader
        self._reservations = reservations
        self._queue = queue
        self._health = health
        self._as_of = None if as_of is None else micros(format_time(as_of))

    async def explain(self, request: ExplainRequest) -> tuple[Item, ExplainResult]:
        """Return the item with its explanation, to which an `Advisor` adds the cause and the remedies."""
        read, place = request.read, None
        item = await self._reader.locate_for_cycle(request.item, read)
        is_known = isinstance(request.item, ExistingItem)
        if isinstance(request.item, ExistingItem):
            place = await self._place(item)
            # The state may have changed during the await, so look the item up again.
            item = self._reader.find(request.item)
        cycle, kind = self._reader.new_cycle(item, read.profile), self._reader.kind(item)
        now = self.now()
        evaluation = Evaluation(self._reader, cycle)
        plan = dry_run(self._reader, self._reservations, evaluation, now=now)
        ineligibility, brake = (
            (self._reader.ineligibility(item), self._health.reason_for(item)) if is_known else (None, None)
        )
        blocked = evaluation.if_unjudged() is not None
        reason, message = reason_of(kind, item, plan, ineligibility, place, brake, blocked=blocked)
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        if isinstance(ineligibility, Member) and group is not None and group.refusal:
            reason, message = IneligibleReason.NOT_JUDGED.value, f"{refusal_of(group)}."
        is_foreign = reason == IneligibleReason.OTHER_SCHEDULER.value
        is_judged = isinstance(plan.result, Fits | Unschedulable)
        is_rejected = isinstance(plan.result, Unschedulable)
        cause = None
        if kind.advice and is_known and (isinstance(plan.result, Fits) or plan.verdict.reason == RESERVED):
            word, predicate = wait_of(item, plan, ineligibility, place, brake, blocked=blocked)
            cause = Cause(word, f"it {predicate}")
        would_go = isinstance(plan.result, Fits) and not (
            plan.result.reservation or blocked or item.gates or is_foreign
        )
        if is_known and would_go and (wait := self.wait_of(item)) and is_left_to_caller(wait):
            reason, message = WAITING_FOR_CALLER, f"{item.title} fits, but {wait.message}."
            cause = cause and Cause(reason, f"it fits, but {wait.message}")
        notes = [] if is_foreign else list(self._notes(cycle, now, is_rejected=is_rejected))
        if is_rejected and is_left_outdated(item, self._reader.state):
            notes.append("It has an earlier template, and its StatefulSet does not replace it: delete the Pod.")
        answer = ExplainResult(
            reason=reason,
            message=message,
            plan=plan,
            now=instant(now),
            phase=(item.phase or "Pending") if is_known else "",
            created_at=instant(item.arrival) if is_known and item.arrival else None,
            queue=place,
            would_fit_if=hints(self._reader.state, kind, cycle) if is_rejected and kind.advice is None else (),
            matrix=matrix(cycle, request.matrix_rows) if is_judged and request.matrix_rows else None,
            nearest=nearest_candidate(kind, cycle, now) if is_rejected else None,
            notes=notes,
            cause=cause,
        )
        if plan.result != Unschedulable() or ineligibility is not None or blocked:
            return item, answer
        return item, replace(answer, expected_start=await expected_start(self._reader, cycle, now, queued=is_known))

    def _notes(self, cycle: Cycle, now: int, *, is_rejected: bool) -> Iterator[str]:
        item, reader = cycle.item, self._reader
        yield from standing_notes(reader.state, item, now)
        if is_rejected and (wait := self.wait_of(item)) and is_left_to_caller(wait):
            yield f"{item.title} {wait.message}."
        # With advice, this is the item's cause.
        if is_rejected and not reader.kind(item).advice and reserved_for_others(reader, self._reservations, cycle):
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
        groups, key = self._reader.state.groups, self.queue_key(item)
        # The queue knows of a label only after an attempt, and a cluster from files has no driver.
        labelled: list[Item | Group | None] = [
            item,
            groups.named(POD_GROUP, item.namespace, item.group or ""),
            groups.get(key),
        ]
        return caller_wait(filter(None, labelled)) or self._queue.wait_of(key)

    async def _place(self, item: Item) -> QueuePlace | None:
        """Return the queue position of the item or its group tree, or None if this replica has not queued it."""
        uid = self.queue_key(item)
        if not self._reader.replica.leader or uid not in self._queue:
            return None
        mine, of, pool_of = None, 0, 0
        pause = ShortSteps(self._reader.clock)
        for listed in self._queue.listed(pause.is_used_up):
            if listed is None:
                await pause()
                continue
            entry, position, pool_position = listed
            if mine is not None and entry.state is not mine[0].state:
                break
            if entry.key.uid == uid:
                mine = listed
            of = position
            if entry.key.pool == item.pool:
                pool_of = pool_position
        if mine is None or item.uid not in self._reader.state.items or uid != self.queue_key(item):
            return None
        return QueuePlace(shown_row(self._reader, self._queue.row(*mine)), of, pool_of)

    def queue_key(self, item: Item) -> str:
        """Return the UID under which the item is queued. A waiting group member is queued under its tree's root."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        waits = isinstance(self._reader.ineligibility(item), Member) and item.uid not in self._reader.state.reserved
        root = root_of(self._reader.state, group) if group is not None and waits else None
        return root.uid if isinstance(root, Group) else item.uid


def matrix(cycle: Cycle, limit: int) -> Matrix:
    """Return at most `limit` candidates: the best first, then those that the fewest filters reject."""
    verdicts = cycle.verdicts()
    against = np.count_nonzero(verdicts, axis=0)
    rows = [MatrixRow(scored) for scored in best_rows(cycle, cycle.score(np.flatnonzero(against == 0)), limit)]
    rejected = np.flatnonzero(against)
    order = rejected[np.argsort(against[rejected], kind="stable")]
    rows += _rejected(cycle, verdicts, order[: limit - len(rows)].tolist())
    profile = cycle.profile
    return Matrix(
        [plugin.NAME for plugin in profile.filters],
        [plugin.NAME for plugin, _ in profile.scores],
        rows,
        len(cycle.view.columns) - len(rows),
    )


def _rejected(cycle: Cycle, verdicts: NDArray[np.uint8], rows: Sequence[int]) -> Iterator[MatrixRow]:
    for row in rows:
        rejections = [rejection_at(cycle, row, code) for code in verdicts[:, row].tolist() if code]
        yield MatrixRow(ScoredCandidate(candidate_at(cycle, row)), rejections)
