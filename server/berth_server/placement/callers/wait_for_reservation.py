"""Implements WaitForReservation, with which a caller waits in the ordinary queue.

On a busy cluster, the driver fills a freed place before a caller's next Plan arrives. So the caller takes a turn
instead. Its item or tree has an entry in the queue already, which the driver leaves alone. While the caller has a turn,
the driver's attempts treat that entry like any other, and reserve for the caller: see `cycle.left_to_callers`.

This module checks a call, and sleeps until an attempt has reserved or the time is up. `turns` keeps the turn between
two calls.

The item or tree that a call waits for is its subject.
"""

from collections.abc import Sequence
from dataclasses import replace
from math import inf
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import WaitRequest
from berth_server.api.results import WaitResult
from berth_server.groups.model.assembly import IncompleteTree
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.eligibility import Ineligible
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import NO_CALLER
from berth_server.placement.callers.turns import Turns, may_be_turn_of
from berth_server.placement.callers.wait_subjects import WaitSubject, WaitSubjects
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import ANSWER_SECONDS
from berth_server.placement.context.updates import Update
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.caller_limits import CallerLimits
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.left_to_callers import TOO_MANY_HELD
from berth_server.placement.groups.holds import taken_by_other_execution
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.pop_and_done import PopAndDone
from berth_server.queue.wait import WaitReason
from berth_server.state.reservation_records import Reservation

REASON_SECONDS: Final = 2.0
"""How often a call compares the reason for its wait with the one that its caller knows."""

QUEUED: Final = "Queued"
"""The reason while no obstacle is known."""


class WaitForReservationHandler:
    """Implements WaitForReservation. A subject has at most one open call, in `waiters.with_open_call`.

    Each call has a `Waiter`, through which other tasks wake it. How the call ends decides what becomes of the turn:

        an attempt has reserved               the turn ends as served, and the call returns the reservations
        an error, such as a full quota        the turn ends
        the time is up, or a cancellation     the turn is interrupted: `turns` may keep it for the caller's next call
        the reason for the wait has changed   if the caller has asked for that, the call returns, and the turn is kept
        a second call of the same owner       that call takes the turn over, and the first one fails

    The last case happens when a connection breaks, and the caller repeats its call before the server notices.
    """

    def __init__(
        self, context: ContextParts, caller_limits: CallerLimits, subjects: WaitSubjects, work: PopAndDone, turns: Turns
    ) -> None:
        self._clock = context.reader.clock
        self._reservations = context.reservations
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._caller_limits = caller_limits
        self._subjects = subjects
        self._reasons = WaitReasons(context, subjects)
        self._work = work
        self._turns = turns

    async def wait(self, request: WaitRequest) -> WaitResult:
        """Wait for the reservations of an item or a tree. A repeated call renews those that the owner has."""
        time_out_at = self._end_of_wait(request)
        subject = await self._subjects.find(request)
        if isinstance(subject, IncompleteTree):
            return incomplete_tree_result(subject)
        # Several gang executions, such as the Jobs of a CronJob, may share a group. A named member selects its own
        # execution.
        named_member = self._trees.member(request.what) if isinstance(subject, Group) else None
        waiter = Waiter(request.owner, request.hold, member=named_member)

        # An earlier call of this owner may have been served already.
        reservations = self._subjects.reservations_for(subject, waiter)
        if not reservations:
            reservations = await self._wait_in_line(subject, waiter, time_out_at, request.known_reason)
        if not reservations:
            return replace(self._reasons.explain(subject, waiter), reason_changed=not waiter.is_timed_out)
        return self._grant(reservations, request.hold)

    def _end_of_wait(self, request: WaitRequest) -> float:
        """Return the monotonic time at which the call stops waiting."""
        requested_end = self._clock.monotonic() + request.wait
        if not request.read.deadline:
            return requested_end
        # End shortly before the call's deadline, so that the answer still reaches the caller.
        return min(requested_end, request.read.deadline - ANSWER_SECONDS)

    async def _wait_in_line(
        self, subject: WaitSubject, waiter: Waiter, time_out_at: float, known_reason: str | None
    ) -> Sequence[Reservation]:
        """Take a turn, and return the reservations that an attempt makes for it, if any."""
        self._join_line(subject, waiter)
        timer = self._clock.call_at(time_out_at, waiter.time_out)
        reservations: Sequence[Reservation] = ()
        try:
            reservations = await self._sleep_until_served(subject, waiter, known_reason)
        except PlacementError as error:
            waiter.error = error  # `_leave_line` treats it like an error that another task has set
            raise
        finally:
            timer.cancel()
            self._leave_line(subject.uid, waiter, is_served=bool(reservations))
        return reservations

    def _join_line(self, subject: WaitSubject, waiter: Waiter) -> None:
        """Give the caller a turn, which replaces its earlier one. Raises PlacementError if it may not wait."""
        # A caller with a turn may find a new leader before any driver does, and must not lose its turn for that.
        if subject.uid not in self._waiters:
            self._require_driver()
        open_call = self._waiters.with_open_call.get(subject.uid)
        if open_call is not None:
            self._require_same_caller(subject, open_call, waiter)

        earlier_turn = self._waiters.get(subject.uid)
        continues_turn = earlier_turn is not None and may_be_turn_of(earlier_turn, waiter.owner)
        # The quota limits how much of a pool one caller may hold or wait for. It reads these two fields of each turn.
        waiter.items = self._subjects.waiting_items(subject, waiter.member)
        waiter.is_counted = self._counts_against_share(subject, waiter)
        self._caller_limits.check_wait(waiter, subject.uid, continues_turn=continues_turn)

        if earlier_turn is not None and self._subjects.is_for_other_execution(earlier_turn, waiter.member):
            self._turns.end(subject.uid)  # what is kept for that gang execution is of no use to this one
        if open_call is not None:
            # The connection of that call has probably broken, and the server has yet to notice.
            open_call.fail(_another_call_waits(subject))
        self._turns.begin(subject.uid, waiter)

    def _counts_against_share(self, subject: WaitSubject, waiter: Waiter) -> bool:
        """Whether a wait counts toward the caller's limit on its fraction of a pool.

        A gang that could fit must count, or the caller's own small holds could keep it waiting for ever.
        """
        if not self._caller_limits.counts_against_share(waiter):
            return False
        return not self._subjects.is_too_large_tree(subject, waiter.member)

    def _require_driver(self) -> None:
        if not self._work.has_driver:
            message = "no driver takes work from this server's queue: start one, or repeat Plan or ReserveGroup."
            raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "NoDriver"})

    def _require_same_caller(self, subject: WaitSubject, open_call: Waiter, new_call: Waiter) -> None:
        """Raise PlacementError unless the new call repeats the open one, with the same owner and gang execution."""
        if open_call.owner != new_call.owner:
            raise _another_call_waits(subject)
        if isinstance(subject, Group) and self._subjects.is_for_other_execution(open_call, new_call.member):
            raise taken_by_other_execution(subject)

    async def _sleep_until_served(
        self, subject: WaitSubject, waiter: Waiter, known_reason: str | None
    ) -> Sequence[Reservation]:
        """Return the reservations, or none if the time is up or the reason is new. Raises the error of the wait."""
        compare_at = inf if known_reason is None else self._clock.monotonic() + REASON_SECONDS
        while True:
            await self._wait_for_news(waiter, until=compare_at)
            if waiter.error is not None:
                raise waiter.error
            reservations = self._subjects.reservations_for(subject, waiter)
            if reservations or waiter.is_timed_out:
                return reservations
            self._admit_new_members(subject, waiter)

            if self._clock.monotonic() >= compare_at:
                compare_at = self._clock.monotonic() + REASON_SECONDS
                reason = self._reasons.explain(subject, waiter).reason
                if reason not in (known_reason, QUEUED) and self._turns.expect_repeat(subject.uid):
                    return ()

    async def _wait_for_news(self, waiter: Waiter, until: float) -> None:
        timer = self._clock.call_at(until, waiter.changed.set)
        try:
            await waiter.changed.wait()
        finally:
            timer.cancel()
        waiter.changed.clear()

    def _admit_new_members(self, subject: WaitSubject, waiter: Waiter) -> None:
        """Raise PlacementError if the gang has grown beyond the caller's quota.

        Gangs often grow during a call, because a controller with a watch begins to wait at the first member.
        """
        admitted_count = len(waiter.items)
        waiter.items = self._subjects.waiting_items(subject, waiter.member)
        if len(waiter.items) > admitted_count:
            waiter.is_counted = self._counts_against_share(subject, waiter)
            self._caller_limits.check_wait(waiter, subject.uid)

    def _leave_line(self, uid: str, waiter: Waiter, *, is_served: bool) -> None:
        """Update the turn when its call ends. Without reservations or an error, the caller is expected back."""
        if self._waiters.with_open_call.get(uid) is not waiter:
            return  # another call has replaced this one, or the caller has given up or is expected back
        if is_served:
            self._turns.end_served(uid)
        elif waiter.error is not None:
            self._turns.end(uid)
        else:
            self._turns.interrupt(uid)

    def _grant(self, reservations: Sequence[Reservation], ttl: float) -> WaitResult:
        """Start the TTL of the reservations, and return them as the result of the call."""
        for reservation in reservations:
            if reservation.state.is_unsent:
                self._reservations.restart_ttl(reservation, ttl, self._clock.monotonic())
        return WaitResult([reservation_info(self._clock, reservation) for reservation in reservations])

    # --- changes of the cluster -----------------------------------------------------------------------------------

    def updated(self, change: Update) -> None:
        """Wake the call whose item or tree has changed: it may be gone, or have grown. Subscribe this to `Ingest`."""
        if not self._waiters.with_open_call:
            return
        waiter = self._waiters.with_open_call.get(self._uid_of_changed_subject(change))
        if waiter is not None:
            waiter.changed.set()

    def _uid_of_changed_subject(self, change: Update) -> str:
        item = change.after or change.before
        if item is None:
            return change.group  # the UID of a group that has changed, or ""
        if change.before is None and item.group:  # a new member makes its tree grow
            root = self._trees.root_of_member(item)
            if root is not None:
                return root.uid
        return item.uid


def _another_call_waits(subject: WaitSubject) -> PlacementError:
    return PlacementError(Reason.RESERVED_BY_OTHER, f"another call waits for {subject.title}.")


class WaitReasons:
    """Builds the result of a call that ends without reservations.

    No single place always knows the reason. So it takes the first answer from three sources: the item or tree
    itself, its entry in the queue, and the status of its items.
    """

    def __init__(self, context: ContextParts, subjects: WaitSubjects) -> None:
        self._reader = context.reader
        self._queue = context.queue
        self._trees = Trees(context.reader)
        self._subjects = subjects

    def explain(self, subject: WaitSubject, waiter: Waiter) -> WaitResult:
        """Return what has kept the caller from its reservations. Raises PlacementError if the subject was deleted."""
        current = self._subjects.newest_version(subject)
        # The queue does not try a gated item or an incomplete tree, so it may know nothing about them.
        if result := self._reason_from_subject(current, waiter.member):
            return result
        if result := self._reason_from_queue(subject.uid):
            return result
        # In a busy cluster, an event has often woken the entry. Only the status then has the result of the last
        # attempt.
        if result := _reason_from_status(self._subjects.waiting_items(current, waiter.member)):
            return result
        return WaitResult(reason=QUEUED, message=f"{subject.title} still waits for its next attempt")

    def _reason_from_subject(self, subject: WaitSubject, named_member: Item | None) -> WaitResult | None:
        if isinstance(subject, Item):
            ineligibility = self._reader.ineligibility(subject)
            if isinstance(ineligibility, Ineligible):
                message = f"{subject.title} waits: {ineligibility.detail}"
                return WaitResult(reason=ineligibility.why.value, message=message)
        else:
            # If gang executions overlap in one PodGroup, the member selects the execution.
            tree = self._trees.assembled(subject, self._trees.uid_selecting_execution_of(named_member))
            if isinstance(tree, IncompleteTree):
                return incomplete_tree_result(tree)
        return None

    def _reason_from_queue(self, uid: str) -> WaitResult | None:
        wait = self._queue.wait_of(uid)
        if wait is None or not wait.message:
            return None
        # The caller can end a wait for its quota by itself, so name that reason exactly.
        reason = TOO_MANY_HELD if TOO_MANY_HELD in wait.reasons else wait.reason.value
        return WaitResult(reason=reason, message=wait.message)


def _reason_from_status(items: Sequence[Item]) -> WaitResult | None:
    for item in items:
        if shows_rejection(item):
            # The status may still end with the words that say that no caller waits.
            message = item.message.removesuffix(NO_CALLER)
            return WaitResult(reason=WaitReason.UNSCHEDULABLE.value, message=message)
    return None


def incomplete_tree_result(tree: IncompleteTree) -> WaitResult:
    """Return the result for a tree that still lacks groups or members."""
    return WaitResult(reason=tree.why.value, message=tree.message)
