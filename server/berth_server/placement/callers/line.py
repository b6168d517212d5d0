"""Implements WaitForReservation, with which a caller waits in the ordinary queue, and the ways to give up.

On a busy cluster, the driver fills a freed place before a caller's next Plan arrives. So the caller takes a *turn*
instead. Its item or tree has a key in the queue already, which the driver leaves alone. While the caller has a turn,
the driver's attempts treat that key like any other, and reserve for the caller: see `cycle.left_to_callers`.

This module checks a call, sleeps until an attempt has reserved or the time is up, and builds the answer. `turns` keeps
the turn between two calls.

The *subject* of a call is the item, or the root group of the tree. A caller may name a tree by one of its members. If
several gang runs overlap in one PodGroup, such as two Jobs of a CronJob, that member also selects the run.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem, ReleaseGroupRequest, ReleaseRequest, WaitRequest, WaitScope
from berth_server.framework.eligibility import Ineligible, IneligibleReason, Member
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, fault_of, root_of
from berth_server.groups.model.headcount import headcount
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.conditions import NO_CALLER
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.callers.turns import Turns
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import ANSWER_SECONDS
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.descriptions import check_owner, not_eligible, reservation_info
from berth_server.placement.cycle.left_to_callers import TOO_MANY_HELD
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.groups.holds import GroupHolds, foreign_member, taken_by_other_run
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.work_queue import WorkQueue
from berth_server.queue.wait import WaitReason
from berth_server.state.reservations import Reservation

_TEMPORARY: Final = frozenset({IneligibleReason.SCHEDULING_GATED, IneligibleReason.RETRY_DELAY})
"""The reasons for which an item cannot be placed yet, but is worth waiting for."""


class Line:
    """Implements WaitForReservation. A key has at most one open call."""

    def __init__(self, context: ContextParts, quota: Quota, holds: GroupHolds, work: WorkQueue, turns: Turns) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._queue = context.queue
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._quota = quota
        self._holds = holds
        self._work = work
        self._turns = turns

    async def wait(self, request: WaitRequest) -> results.WaitResult:
        """Wait for the reservations of an item or a tree. A repeated call renews those that the owner has."""
        clock = self._reader.clock
        # End shortly before the call's deadline, so that the answer still reaches the caller.
        until = min(clock.monotonic() + request.wait, (request.read.deadline or inf) - ANSWER_SECONDS)
        subject = await self._find(request)
        if isinstance(subject, IncompleteTree):
            return results.WaitResult(reason=subject.why.value, message=subject.message)
        member = self._trees.member(request.what) if isinstance(subject, Group) else None
        waiter = Waiter(request.owner, request.hold, member=member)
        if held := self._own(subject, waiter):  # an earlier call has been served
            return self._granted(held, request.hold)
        self._join(subject, waiter)
        timer = clock.call_at(until, waiter.time_out)
        try:
            held = await self._served(subject, waiter)
        except PlacementError as error:
            waiter.error = error  # makes `_leave` end the turn
            raise
        finally:
            timer.cancel()
            self._leave(subject.uid, waiter, is_served=bool(held))
        return self._granted(held, request.hold) if held else self._why_not(subject, waiter)

    def updated(self, change: Update) -> None:
        """Wake the call whose item or tree has changed: it may be gone, or have grown. Subscribe this to `Ingest`."""
        if not self._waiters.present:  # `present` has the turns whose call is open, by the UID of the subject
            return
        item = change.after or change.before
        is_new_member = change.before is None and item is not None and bool(item.group)
        root = self._trees.root_of_member(item) if item is not None and is_new_member else None
        changed = root or item
        # Without an item, `change.group` is the UID of a group that has changed, or "".
        if waiter := self._waiters.present.get(changed.uid if changed else change.group):
            waiter.news.set()

    # --- giving up ------------------------------------------------------------------------------------------------

    async def give_up_item(self, request: ReleaseRequest, named: ExistingItem) -> str:
        """End the owner's turn for an item. Return the ID of the owner's reservation for it, or "" if it has none."""
        item = self._reader.state.items.get(named.uid)
        if item is None:
            return ""
        waiter = self._waiters.get(item.uid)
        if waiter is not None and not waiter.owner and request.authorize:
            # A new leader does not know whose turn this is. So check the caller's rights in the namespace instead.
            await request.authorize(item.namespace)
        self._give_up(item.uid, request.owner)
        held = self._reservations.of_item(item.uid)
        return held.id if held is not None and held.owner == request.owner else ""

    async def release_group(self, request: ReleaseGroupRequest) -> int:
        """End the owner's turn and hold for a tree, unless they are another run's. Count the released reservations."""
        root = self._trees.root(await self._trees.find(request.what, request.read))
        if root is None:
            return 0
        member = self._trees.member(request.what)
        waiter = self._waiters.get(root.uid)
        if waiter is not None and not self._is_for_other_run(waiter, member):
            self._give_up(root.uid, request.owner)
        # `of_others` is the right to release another owner's hold. None then stands for any owner.
        owner = None if request.of_others else request.owner
        return self._holds.release(root, owner, member)

    def _give_up(self, uid: str, owner: str) -> None:
        """End the turn of a key, if it is this owner's or its owner is not known."""
        waiter = self._waiters.get(uid)
        if waiter is not None and waiter.owner in {owner, ""}:
            self._turns.end(uid)
            waiter.time_out()  # the cancellation of its call may arrive later

    # --- the call -------------------------------------------------------------------------------------------------

    async def _find(self, request: WaitRequest) -> Item | Group | IncompleteTree:
        """Return the subject of the call, or why its tree does not exist yet.

        Raises PlacementError if the request asks for a single item and names a member, or if the tree is invalid.
        """
        what = request.what
        if isinstance(what, ExistingItem) and request.scope is not WaitScope.GROUP:
            item = await self._locate(what, request)
            if not item.group:
                return item
            if request.scope is WaitScope.ITEM:
                raise not_eligible(item, Member(item.group))
        await self._reader.wait_for_members(what.namespace, request.read)
        group = await self._trees.find(what, request.read)
        root = group if isinstance(group, IncompleteTree) else root_of(self._reader.state, group)
        if isinstance(root, InvalidTree):
            raise PlacementError(Reason.NOT_ELIGIBLE, f"{root.message}.", metadata={"why": "PodGroupError"})
        return root

    async def _locate(self, what: ExistingItem, request: WaitRequest) -> Item:
        """Return the item, or the deleted member under whose name the caller still has a turn."""
        member = self._trees.member(what)
        if member is not None and member.uid not in self._reader.state.items:
            return member
        return await self._reader.locate(what, request.read)

    def _join(self, subject: Item | Group, waiter: Waiter) -> None:
        """Give the caller a turn, which replaces its earlier one. Raises PlacementError if it may not wait."""
        if not self._work.has_driver:
            message = "no driver takes work from this server's queue: start one, or repeat Plan or ReserveGroup."
            raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "NoDriver"})
        taken = PlacementError(Reason.RESERVED_BY_OTHER, f"another call waits for {subject.title}.")
        open_call = self._waiters.present.get(subject.uid)
        if open_call is not None and open_call.owner != waiter.owner:
            raise taken
        if open_call is not None and isinstance(subject, Group) and self._is_for_other_run(open_call, waiter.member):
            raise taken_by_other_run(subject)
        earlier = self._waiters.get(subject.uid)
        waiter.items = self._waiting_items(subject, waiter.member)
        # A turn from the previous leader has no known owner.
        continues_turn = earlier is not None and earlier.owner in {waiter.owner, ""}
        self._quota.admit(waiter, subject.uid, continues_turn=continues_turn)
        if earlier is not None and self._is_for_other_run(earlier, waiter.member):
            self._turns.end(subject.uid)  # what is kept for that run is of no use to this one
        if open_call is not None:
            open_call.fail(taken)  # its connection has probably broken, and the server has yet to notice
        self._turns.begin(subject.uid, waiter)

    async def _served(self, subject: Item | Group, waiter: Waiter) -> Sequence[Reservation]:
        """Wait for the reservations. There are none if the time is up."""
        while True:
            await waiter.news.wait()
            waiter.news.clear()
            if waiter.error is not None:
                raise waiter.error
            held = self._own(subject, waiter)
            if held or waiter.is_timed_out:
                return held
            # The gang may have grown beyond the caller's quota. A controller with a watch begins to wait as soon as the
            # first member exists.
            admitted = len(waiter.items)
            waiter.items = self._waiting_items(subject, waiter.member)
            if len(waiter.items) > admitted:
                self._quota.admit(waiter, subject.uid)

    def _leave(self, uid: str, waiter: Waiter, *, is_served: bool) -> None:
        """Update the turn when its call ends. Without reservations or an error, the caller is expected back."""
        if self._waiters.present.get(uid) is not waiter:
            return  # another call has replaced this one, or the caller has given up
        if is_served:
            self._turns.served(uid)
        elif waiter.error is not None:
            self._turns.end(uid)
        else:
            self._turns.interrupted(uid)

    def _own(self, subject: Item | Group, waiter: Waiter) -> Sequence[Reservation]:
        """Return the owner's reservations, if it has them. Raises PlacementError if no wait can lead to any."""
        current = self._current(subject)
        if isinstance(current, Group):
            return self._own_of_tree(current, waiter)
        why = self._reader.ineligibility(current)
        is_temporary = isinstance(why, Ineligible) and why.why in _TEMPORARY
        if why is not None and not is_temporary:
            raise not_eligible(current, why)
        if held := self._reservations.of_item(current.uid):
            check_owner(held, waiter.owner)
            return [held]
        return ()

    def _own_of_tree(self, root: Group, waiter: Waiter) -> Sequence[Reservation]:
        """Like `_own`, for a tree."""
        waiting = self._waiting_items(root, waiter.member)
        if not waiting and self._is_placed(root, waiter.member):
            message = f"{root.title} is already placed."
            raise PlacementError(Reason.NOT_ELIGIBLE, message, metadata={"why": "AlreadyAssigned"})
        if error := foreign_member(self._reader, waiting):  # a member belongs to another scheduler
            raise error
        if root.uid in self._waiters.present and not self._reservations.of_group(root.uid):
            # An attempt may have reserved only some of the members so far. `own` would take them for a bind in
            # progress, and raise.
            return ()
        return self._holds.own(root, waiter.owner, waiter.member)

    def _is_placed(self, root: Group, member: Item | None) -> bool:
        """Whether a tree without waiting members has started, as opposed to lacking its members."""
        state = self._reader.state
        if member is not None and self._trees.other_runs(member):
            # The count of a PodGroup is that of its next run, which may be another one.
            return member.uid in state.items and state.items[member.uid].assigned
        if fault_of(state, root):
            return False  # the tree is invalid
        count = headcount(state, root)
        if count.enough:
            return True  # its assigned members reach the minimum
        # A gang that was scaled below its minimum needs only the members that are left (`may_bind`), but none of them
        # may be only reserved (`coming`).
        return count.may_bind and not count.coming

    def _granted(self, held: Sequence[Reservation], term: float) -> results.WaitResult:
        """Start the term of the reservations, and return them as the result of the call."""
        clock = self._reader.clock
        for reservation in held:
            if reservation.state.is_unsent:
                self._reservations.start_term(reservation, term, clock.monotonic())
        return results.WaitResult([reservation_info(clock, reservation) for reservation in held])

    def _why_not(self, subject: Item | Group, waiter: Waiter) -> results.WaitResult:
        """Return the result of a call whose time is up, with what has kept the caller from its reservations."""
        current = self._current(subject)
        # The queue does not try a gated item or an incomplete tree, so it may know nothing about them.
        if isinstance(current, Item):
            why = self._reader.ineligibility(current)
            if isinstance(why, Ineligible):
                return results.WaitResult(reason=why.why.value, message=f"{current.title} waits: {why.detail}")
        else:
            tree = self._trees.assembled(current, self._trees.live_member(waiter.member))
            if isinstance(tree, IncompleteTree):
                return results.WaitResult(reason=tree.why.value, message=tree.message)
        wait = self._queue.wait_of(subject.uid)
        if wait is not None and wait.message:
            # The caller can end a wait for its quota by itself, so name that reason exactly.
            reason = TOO_MANY_HELD if TOO_MANY_HELD in wait.reasons else wait.reason.value
            return results.WaitResult(reason=reason, message=wait.message)
        # In a busy cluster, an event has often woken the key. Its status then has the result of the last attempt.
        for item in self._waiting_items(current, waiter.member):
            if shows_rejection(item):
                # The status may still end with the words that say that no caller waits.
                message = item.message.removesuffix(NO_CALLER)
                return results.WaitResult(reason=WaitReason.UNSCHEDULABLE.value, message=message)
        return results.WaitResult(reason="Queued", message=f"{subject.title} still waits for its next attempt")

    # --- keys -----------------------------------------------------------------------------------------------------

    def _current(self, subject: Item | Group) -> Item | Group:
        """Return the newest version of the subject. Raises PlacementError UNKNOWN_ITEM if it was deleted."""
        state = self._reader.state
        current = state.items.get(subject.uid) or state.groups.get(subject.uid)
        if current is None:
            metadata = {"kind": subject.kind, "namespace": subject.namespace, "name": subject.name}
            raise PlacementError(Reason.UNKNOWN_ITEM, f"{subject.title} was deleted.", metadata=metadata)
        return current

    def _waiting_items(self, subject: Item | Group, member: Item | None) -> list[Item]:
        """Return the item, or the waiting members of the tree except those of other runs than that of `member`."""
        if isinstance(subject, Item):
            return [subject]
        other_runs = self._trees.other_runs(member)
        return [item for item in self._holds.members(subject) if is_waiting(item) and item.uid not in other_runs]

    def _is_for_other_run(self, waiter: Waiter, member: Item | None) -> bool:
        """Whether a turn is for another run than the one that `member` belongs to."""
        return member is not None and member.uid in self._trees.other_runs(waiter.member)
