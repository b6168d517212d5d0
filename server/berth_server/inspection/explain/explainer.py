"""Explain: the verdict on an item, its turn, and what would help, all of one moment. Changes nothing.

What is said of where it would go is the dry run of Plan itself, so the two never disagree.
"""

import asyncio
from dataclasses import replace
from datetime import datetime

from berth_server.api.explanation import ExplainRequest, ExplainResult, QueuePlace
from berth_server.api.requests import ExistingItem
from berth_server.api.results import Fits, Unschedulable
from berth_server.framework.eligibility import Member
from berth_server.groups.model.assembly import root_of
from berth_server.inspection.explain.expected_start import expected_start
from berth_server.inspection.explain.matrix import matrix
from berth_server.inspection.explain.reason import reason_of
from berth_server.inspection.explain.remedies import remedies
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.timestamps import format_time, instant, micros
from berth_server.placement.context.breaker import CircuitBreaker
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.dry_run import dry_run
from berth_server.placement.queueing.pending_rows import shown_row
from berth_server.queue.pending import PendingQueue
from berth_server.state.reservations import Reservations


class Explainer:
    """Answers on the state as of now. Finding the place in a long queue lets others have their turn."""

    def __init__(
        self,
        reader: Reader,
        reservations: Reservations,
        queue: PendingQueue,
        breaker: CircuitBreaker,
        as_of: datetime | None,
    ) -> None:
        """`as_of`: where the clock of a cluster from files stands still."""
        self._reader = reader
        self._reservations = reservations
        self._queue = queue
        self._breaker = breaker
        self._as_of = None if as_of is None else micros(format_time(as_of))

    async def explain(self, request: ExplainRequest) -> ExplainResult:
        """See ports.Inspection."""
        read, place = request.read, None
        item = await self._reader.locate(request.item, read)
        is_known = isinstance(request.item, ExistingItem)
        if isinstance(request.item, ExistingItem):
            place = await self._place(item)
            # That took its time: from here on everything is of one moment.
            item = self._reader.find(request.item)
        cycle, kind = self._reader.new_cycle(item, read.profile), self._reader.kind(item)
        now = self._as_of or self._reader.clock.wall()
        plan = dry_run(self._reader, self._reservations, cycle, now=now)
        ineligibility, brake = (
            (self._reader.ineligibility(item), self._breaker.reason(item.kind)) if is_known else (None, None)
        )
        blocked = bool(kind.blockers(item, cycle.view))
        reason, message = reason_of(kind, item, plan, ineligibility, place, brake, blocked=blocked)
        is_judged = isinstance(plan.result, Fits | Unschedulable)
        answer = ExplainResult(
            reason=reason,
            message=message,
            plan=plan,
            now=instant(now),
            phase=(item.phase or "Pending") if is_known else "",
            created_at=instant(item.arrival) if is_known and item.arrival else None,
            queue=place,
            would_fit_if=remedies(self._reader.state, kind, cycle) if isinstance(plan.result, Unschedulable) else (),
            matrix=matrix(cycle, request.matrix_rows) if is_judged and request.matrix_rows else None,
        )
        if plan.result != Unschedulable() or ineligibility is not None or blocked:
            return answer
        return replace(answer, expected_start=await expected_start(self._reader, cycle, now, queued=is_known))

    async def _place(self, item: Item) -> QueuePlace | None:
        """Return its place in the queue, or that of its tree of groups, as far as this replica has one."""
        uid = self._key(item)
        if not self._reader.replica.leader or uid not in self._queue:
            return None
        mine, of, pool_of = None, 0, 0
        for found in self._queue.listed():
            if found is None:
                await asyncio.sleep(0)
                continue
            entry, position, pool_position = found
            if mine is not None and entry.state is not mine[0].state:
                break
            if entry.key.uid == uid:
                mine = found
            of = position
            if entry.key.pool == item.pool:
                pool_of = pool_position
        if mine is None or item.uid not in self._reader.state.items or uid != self._key(item):
            return None
        return QueuePlace(shown_row(self._reader, self._queue.row(*mine)), of, pool_of)

    def _key(self, item: Item) -> str:
        """Return the UID under which an item waits: that of its tree's root if it waits as a member."""
        group = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        waits = isinstance(self._reader.ineligibility(item), Member) and item.uid not in self._reader.state.holds
        root = root_of(self._reader.state, group) if group is not None and waits else None
        return root.uid if isinstance(root, Group) else item.uid
