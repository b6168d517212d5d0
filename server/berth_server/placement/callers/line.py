"""Lets a caller wait in the ordinary queue.

Its item or tree has a key there already, which the driver leaves alone. While the caller's call is open, the driver's
attempts treat that key like any other, and reserve for the caller: see `cycle.left_to_callers`. When the call ends, so
do the key's preemption and its standing reservation.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem, WaitRequest
from berth_server.framework.eligibility import Ineligible, IneligibleReason
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, fault_of, root_of
from berth_server.groups.model.headcount import headcount
from berth_server.kinds.pod.writes import UNSCHEDULABLE, shows_reason
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import ANSWER_SECONDS
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.descriptions import check_owner, not_eligible, reservation_info
from berth_server.placement.cycle.left_to_callers import caller_wait
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.parts import PreemptionParts
from berth_server.placement.queueing.work_queue import WorkQueue
from berth_server.state.reservations import End, Reservation

_PASSING: Final = frozenset({IneligibleReason.SCHEDULING_GATED, IneligibleReason.RETRY_DELAY})


class Line:
    """Implements WaitForReservation. A key has at most one waiter, and only while that call is open."""

    def __init__(
        self, context: ContextParts, quota: Quota, holds: GroupHolds, work: WorkQueue, preemption: PreemptionParts
    ) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._ingest = context.ingest
        self._queue = context.queue
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._quota = quota
        self._holds = holds
        self._work = work
        self._preemption = preemption
        self._returns = context.timers.deadlines(self._stop_expecting)

    async def wait(self, request: WaitRequest) -> results.WaitResult:
        """Wait for the reservations of an item or a tree. A repeated call renews those that the owner has."""
        clock = self._reader.clock
        until = min(clock.monotonic() + request.wait, (request.read.deadline or inf) - ANSWER_SECONDS)
        subject = await self._find(request)
        if isinstance(subject, IncompleteTree):
            return results.WaitResult(reason=subject.why.value, message=subject.message)
        if held := self._own(subject, request.owner):
            return self._granted(held, request.hold)
        waiter = self._join(subject, request)
        timer = clock.call_at(until, waiter.time_out)
        try:
            while not held and not waiter.is_timed_out:
                await waiter.news.wait()
                waiter.news.clear()
                if waiter.error is not None:
                    raise waiter.error
                held = self._own(subject, request.owner)
            return self._granted(held, request.hold) if held else self._why_not(subject)
        finally:
            timer.cancel()
            self._leave(subject, waiter, is_served=bool(held))

    def updated(self, change: Update) -> None:
        """Wake the call whose item or root has changed, because it may be gone. Subscribe this to `Ingest`."""
        if waiter := self._waiters.present.get(change.before.uid if change.before else change.group):
            waiter.news.set()

    async def _find(self, request: WaitRequest) -> Item | Group | IncompleteTree:
        """Return what the queue has a key for."""
        if isinstance(request.what, ExistingItem):
            item = await self._reader.locate(request.what, request.read)
            if not item.group:
                return item
        await self._reader.wait_for_members(request.what.namespace, request.read)
        group = await self._trees.find(request.what, request.read)
        root = group if isinstance(group, IncompleteTree) else root_of(self._reader.state, group)
        if isinstance(root, InvalidTree):
            raise PlacementError(Reason.NOT_ELIGIBLE, f"{root.message}.", metadata={"why": "PodGroupError"})
        return root

    def _own(self, subject: Item | Group, owner: str) -> Sequence[Reservation]:
        """Return the owner's reservations, if it has them. Raises PlacementError if no wait can lead to any."""
        state = self._reader.state
        current = self._current(subject.uid)
        if current is None:
            metadata = {"kind": subject.kind, "namespace": subject.namespace, "name": subject.name}
            raise PlacementError(Reason.UNKNOWN_ITEM, f"{subject.title} was deleted.", metadata=metadata)
        if isinstance(current, Group):
            if not self._waiting_items(current) and not fault_of(state, current) and headcount(state, current).enough:
                message = f"{current.title} is already placed."
                raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "AlreadyAssigned"})
            is_joined = current.uid in self._waiters.present
            # While the call waits, an attempt may be halfway through the members, which would look like a bind.
            return self._holds.own(current, owner) if self._reservations.of_group(current.uid) or not is_joined else ()
        why = self._reader.ineligibility(current)
        if why is not None and not (isinstance(why, Ineligible) and why.why in _PASSING):
            raise not_eligible(current, why)
        if held := self._reservations.of_item(current.uid):
            check_owner(held, owner)
            return [held]
        return ()

    def _granted(self, held: Sequence[Reservation], term: float) -> results.WaitResult:
        clock = self._reader.clock
        for reservation in held:
            if reservation.state.is_unsent:
                self._reservations.start_term(reservation, term, clock.monotonic())
        return results.WaitResult([reservation_info(clock, reservation) for reservation in held])

    def _why_not(self, subject: Item | Group) -> results.WaitResult:
        wait = self._queue.wait_of(subject.uid)
        if wait is not None and wait.message:
            return results.WaitResult(reason=wait.reason.value, message=wait.message)
        return results.WaitResult(reason="Queued", message=f"{subject.title} still waits for its next attempt")

    # --- joining and leaving --------------------------------------------------------------------------------------

    def _join(self, subject: Item | Group, request: WaitRequest) -> Waiter:
        if not self._work.has_driver:
            message = "no driver takes work from this server's queue: start one, or repeat Plan or ReserveGroup."
            raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "NoDriver"})
        taken = PlacementError(Reason.RESERVED_BY_OTHER, f"another call waits for {subject.title}.")
        earlier = self._waiters.present.get(subject.uid)
        if earlier is not None and earlier.owner != request.owner:
            raise taken
        waiter = Waiter(request.owner, request.hold, self._waiting_items(subject))
        self._quota.check(waiter.items, request.owner, replaced=subject.uid)
        if earlier is not None:
            earlier.fail(taken)  # its connection has probably broken, and the server has yet to notice
        self._waiters.present[subject.uid] = waiter
        self._waiters.expected.pop(subject.uid, None)
        self._returns.cancel(subject.uid)
        self._queue.activate(subject.uid, self._reader.clock.monotonic(), reset=True)
        return waiter

    def _leave(self, subject: Item | Group, waiter: Waiter, *, is_served: bool) -> None:
        if self._waiters.present.get(subject.uid) is not waiter:
            return
        del self._waiters.present[subject.uid]
        if is_served:
            self._end_holds(subject.uid, "it is reserved for its caller", "scheduled")
            return
        # An attempt may have reserved just before the call was cancelled.
        self._reservations.drop_all(filter(self._reservations.is_revocable, waiter.reserved), End.RELEASED)
        self._abandon(subject.uid)

    def _abandon(self, uid: str) -> None:
        """Stop working for a key that nobody waits for, unless it is the driver's."""
        if self._is_left_to_caller(uid):
            self._end_holds(uid, "its caller no longer waits", "cancelled")
        self._queue.activate(uid, self._reader.clock.monotonic(), reset=True)

    def _end_holds(self, uid: str, why: str, result: str) -> None:
        self._preemption.end(uid, why, result)
        if standing := self._reader.state.holds.standing(uid):
            self._reader.state.remove_related(standing.related.key)
        self._ingest.flush_events()

    # --- a new leader ---------------------------------------------------------------------------------------------

    def expect_callers(self, seconds: float) -> None:
        """Keep the turn of each caller's item that shows a failed attempt, because its caller may have been waiting."""
        until = self._reader.clock.monotonic() + seconds
        waiting = filter(is_waiting, self._reader.state.items.values())
        rejected = (item for item in waiting if item.message and shows_reason(item, UNSCHEDULABLE))
        for uid in filter(self._is_left_to_caller, dict.fromkeys(map(self._work.groups.key_of, rejected))):
            self._waiters.expected[uid] = until
            self._returns.set(uid, until)

    def _stop_expecting(self, uid: str) -> None:
        del self._waiters.expected[uid]
        self._abandon(uid)

    # --- keys -----------------------------------------------------------------------------------------------------

    def _current(self, uid: str) -> Item | Group | None:
        return self._reader.state.items.get(uid) or self._reader.state.groups.get(uid)

    def _waiting_items(self, subject: Item | Group) -> list[Item]:
        return [subject] if isinstance(subject, Item) else list(filter(is_waiting, self._holds.members(subject)))

    def _is_left_to_caller(self, uid: str) -> bool:
        subject = self._current(uid)
        if subject is None:
            return False
        groups = self._trees.below(subject) if isinstance(subject, Group) else ()
        return caller_wait(self._reader, [*groups, *self._waiting_items(subject)]) is not None
