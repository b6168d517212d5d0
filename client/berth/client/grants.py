"""The calls that one hold makes to get, renew, transfer, bind and release its reservations.

A hold is one `async with client.hold(...)` block, and its *grant* is what the server keeps for it. `holding` decides
when each step happens. This module makes the steps survive two kinds of trouble:

- A response is lost, so the server may have granted more than the client knows. For example, a transfer has worked, but
  the new reservation's ID never arrived. A grant remembers such calls, and finds out their result when it renews or
  releases.
- A new leader has not inherited the reservation, as happens for Runs. The grant then reserves the same places again.

For example, a transfer from Pod a to Pod b whose response is lost:

1. The server ends a's reservation with the cause "Transferred", and makes one for b. The grant still has a's ID, and
   has b in `_TransferLog.unanswered`.
2. The next renewal of a's ID fails with that cause.
3. The grant sends the same transfer again. The server answers with b's reservation, which the grant renews from now on.

A call that fails with a transient error (`BerthError.passing`) may still have had its effect. A caller can also wait
for a reservation in the server's queue, and keeps its turn in that line from one call to the next.

`item_grant` and `group_grant` supply the RPCs for one item and for a group.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Generic, TypeGuard, TypeVar

from berth.client.groups import NEW_LEADER, GroupCalls, is_kept
from berth.client.placement import PlacementCalls, not_placed_error
from berth.client.uids import item_with_uid, repeat_until_seen
from berth.durations import DurationLike, to_seconds
from berth.errors import BerthError, DeadlineExceededError, NotFoundError, NotPlacedError
from berth.items import ItemLike
from berth.notices import Notice
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb

_DEFAULT_TTL_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 1.0
"""How often a waiting caller asks again if the server has no line."""
_REPEAT_SECONDS: Final = 2.0
"""The time limit of the one extra call that `repeat_after_deadline` makes after a deadline has passed."""
_TRANSFER_SHARE: Final = 0.6
"""The server answers a transfer within half a TTL. An answer that is missing after this share of the TTL is lost."""
_RECOVERABLE_CAUSES: Final = ("Transferred", NEW_LEADER)
"""The causes of a reservation's end after which the hold may still have its place, under another ID."""
Bound = TypeVar("Bound")
"""The type of the response to a bind: BindResponse for an item, BindGroupResponse for a group."""
T = TypeVar("T")


class GrantingCalls(PlacementCalls, GroupCalls):
    """The methods of `berth.Client` that a grant needs."""


@dataclass(eq=False)
class _TransferLog:
    """What a grant's calls of TransferReservation have shown, or have left open.

    A transfer is unanswered from when it is sent until the server refuses it, or until any transfer succeeds.
    """

    unanswered: list[pb.Item] = field(default_factory=list)
    """The items to which a transfer was sent without an answer. One of these items may have the place now."""
    final_loss: BerthError | None = None
    """The first error with which a transfer was told that the place is gone for good.

    A renewal may not find that cause: after an unanswered transfer, the server reports only "Transferred" for the
    known ID.
    """

    def record_sent(self, successor: pb.Item) -> None:
        if successor not in self.unanswered:
            self.unanswered.append(successor)

    def record_failure(self, successor: pb.Item, error: Exception) -> None:
        if not _may_have_worked(error):
            self.unanswered.remove(successor)
        if self.final_loss is None and _is_final_loss(error):
            self.final_loss = error

    def record_success(self) -> None:
        self.unanswered.clear()


@dataclass(eq=False)
class Grant(ABC, Generic[Bound]):
    """What the server keeps for one hold. The subclasses supply the RPCs for an item or for a group.

    The methods must not run concurrently; `holding.Held` calls them under a lock.
    """

    client: GrantingCalls
    hold: DurationLike | None
    """The TTL, as the caller has given it: how long the server keeps a reservation without a renewal."""
    owner_token: str
    profile: str
    reservations: Sequence[pb.Reservation] = field(default=(), init=False)
    """The reservations as last granted: one for an item, or one for each member of a group."""
    has_tried_bind: bool = field(default=False, init=False)
    """True once a bind has begun. Some items may be bound from then on, even if the call has failed."""
    is_bound: bool = field(default=False, init=False)
    """True once a bind has left nothing reserved."""
    _may_hold_unknown_ids: bool = field(default=False, init=False)
    """True if the server may keep something whose ID is unknown: a turn in line, or an unanswered reservation."""
    _transfers: _TransferLog = field(default_factory=_TransferLog, init=False)
    _name: str = field(default="", init=False)
    """The item or group as NAMESPACE/NAME. `_identify` sets it."""
    _wait_reason: str = field(default="", init=False)
    """The reason for the wait that was reported last."""

    @property
    def ttl_seconds(self) -> float:
        """The TTL: the argument `hold` in seconds, or the default."""
        given_seconds = to_seconds(self.hold, "hold") if self.hold else 0.0
        return given_seconds or _DEFAULT_TTL_SECONDS

    # --- reserving ------------------------------------------------------------------------------------------------

    async def acquire(self, wait: float) -> None:
        """Get the reservations, after waiting in line for up to `wait` seconds. Raises NotPlacedError."""
        if wait and self.profile:
            raise ValueError("`wait` cannot be used with `profile`: the queue uses the profile of the scheduler name")
        await repeat_after_deadline(lambda: self._identify(will_wait=bool(wait)))
        await repeat_until_seen(lambda: self._reserve_or_wait(wait))

    async def _reserve_or_wait(self, wait: float) -> None:
        if wait:
            await self._wait_until_granted(wait)
        else:
            self._accept(await self._reserve_now())

    async def _reserve_now(self) -> Sequence[pb.Reservation]:
        """Reserve what is free now. The result must be passed to `_accept`, or given back with `_decline`."""
        with self._expecting_unknown_ids():
            return await repeat_after_deadline(self._reserve)

    async def _wait_until_granted(self, seconds: float) -> None:
        """Ask for the reservations again and again, until they are granted or `seconds` have passed.

        A server with a line keeps a call open until the reason for the wait changes. A server without a line answers at
        once, and is polled.
        """
        until = time.monotonic() + seconds

        while True:
            try:
                reservations = await repeat_after_deadline(lambda: self._wait_in_line(until))
            except BerthError as error:
                if not self._may_keep_waiting_after(error) or time.monotonic() >= until:
                    raise
                if isinstance(error, NotPlacedError) and error.metadata["why"] != self._wait_reason:
                    self._report_wait(error.metadata["why"], error.message)
                await asyncio.sleep(min(_POLL_SECONDS, until - time.monotonic()))
            else:
                self._accept(reservations)
                return

    def _report_wait(self, reason: str, message: str) -> None:
        self._wait_reason = reason
        self.client.notices.report(Notice(self._name, reason, message))

    def _may_keep_waiting_after(self, error: BerthError) -> bool:
        if error.already_bound:
            return False
        # Each poll has its own short deadline, which an outage of the server can outlast.
        return isinstance(error, NotPlacedError) or self.client._is_worth_repeating(error)  # noqa: SLF001

    async def _wait_in_line(self, until: float) -> Sequence[pb.Reservation]:
        """Wait with WaitForReservation until a monotonic time. Raises NotPlacedError if the time runs out.

        A server without a driver has no line, and is asked for what is free now.
        """
        try:
            while True:
                with self._expecting_unknown_ids():
                    answer = await self._wait_for_reservation(max(until - time.monotonic(), 0.0))
                if not answer.reason_changed:
                    break
                self._report_wait(answer.reason, answer.message)
        except BerthError as error:
            if error.metadata.get("why") != "NoDriver":
                raise
            return await self._reserve_now()
        if not answer.reservations:
            raise not_placed_error(answer.reason, answer.message)
        return list(answer.reservations)

    @contextmanager
    def _expecting_unknown_ids(self) -> Iterator[None]:
        """Wrap a call that may reserve, so that `release` cleans up after it even if its response never arrives.

        After a successful call, `_may_hold_unknown_ids` stays True until `_accept` or `_decline`.
        """
        self._may_hold_unknown_ids = True
        try:
            yield
        except Exception as error:
            # After a refusal there is nothing to release. A release by name could end another hold of the same owner.
            self._may_hold_unknown_ids = _may_have_worked(error)
            raise

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        """Record the reservations that the server has granted."""
        self.reservations = reservations
        self._transfers.final_loss = None
        self._may_hold_unknown_ids = False

    async def _decline(self) -> None:
        """Release the reservations that the server has just granted, instead of recording them."""
        await self._release_by_name()
        self._may_hold_unknown_ids = False

    # --- keeping --------------------------------------------------------------------------------------------------

    async def renew(self, known_end: BerthError | None = None) -> None:
        """Renew the reservations by ID. Raises BerthError if they are lost, or if the call fails.

        If the ID has ended, the place may still be this hold's. So look for it at the items of unanswered transfers,
        and ask a new leader for the places that it has not inherited.

        `known_end` is the error with which a batch of renewals has reported the end of the ID, if any. Unless the
        place is gone for good, the renewal is sent all the same, and its error starts that search.
        """
        if self._transfers.final_loss is not None:
            raise self._transfers.final_loss
        if _is_final_loss(known_end):
            raise known_end
        try:
            # The ID of any member renews its whole group.
            await self.client.renew_reservation(self.reservations[0], hold=self.hold, owner_token=self.owner_token)
        except BerthError as error:
            if not await self._recover_from_failed_renewal(error):
                raise

    async def _recover_from_failed_renewal(self, error: BerthError) -> bool:
        """Try to keep the place although its ID was not renewed. Return True if the hold still has the place."""
        if error.cause in _RECOVERABLE_CAUSES:
            if await self._adopt_unanswered_transfer():
                return True
            # The repeated transfers may have been told the real cause, such as a deleted Node.
            if self._transfers.final_loss is not None:
                raise self._transfers.final_loss from None

        if error.cause == NEW_LEADER:
            return await self._reserve_again()
        return False

    async def _reserve_again(self) -> bool:
        """Reserve the same places again, as after a failover. Return False if they are not granted.

        Other places are of no use, because the caller has prepared these. If the server grants others, release them.
        """
        try:
            granted = await self._reserve_now()
        except BerthError as error:
            if error.passing:
                raise
            return False

        if self._has_same_places(granted):
            self._accept(granted)
            return True
        await self._decline()
        return False

    def _has_same_places(self, granted: Sequence[pb.Reservation]) -> bool:
        new_places = candidates_by_item(granted)
        old_places = candidates_by_item(self.reservations)
        if self.has_tried_bind:
            # A part of a gang is enough then, because the previous leader has bound the other members.
            return all(old_places.get(item) == candidate for item, candidate in new_places.items())
        return new_places == old_places

    async def _call_renewing_if_not_found(self, call: Callable[[], Awaitable[T]]) -> T:
        """Make a call that needs the reservation, and repeat it once if the server does not know the ID.

        The renewal in between either finds the place under a new ID, or raises the cause of the loss.
        """
        try:
            return await call()
        except NotFoundError:
            await self.renew()
            return await call()

    # --- transferring ---------------------------------------------------------------------------------------------

    async def transfer(self, item: ItemLike) -> None:
        """Give the place to another item."""
        successor = await repeat_after_deadline(lambda: item_with_uid(self.client, item))
        send = partial(self._transfer_in_time, successor)
        await repeat_until_seen(lambda: self._call_renewing_if_not_found(send))

    async def _transfer_in_time(self, successor: pb.Item) -> None:
        """Transfer, and send the call again if its response takes longer than a share of the TTL.

        Nobody can renew the new reservation before its ID arrives, so it would expire during a longer wait.
        """
        send = partial(self._send_transfer, successor)
        with suppress(TimeoutError):
            async with asyncio.timeout(self.ttl_seconds * _TRANSFER_SHARE):
                return await repeat_after_deadline(send)
        return await repeat_after_deadline(send)

    async def _send_transfer(self, successor: pb.Item) -> None:
        """Call TransferReservation. If an earlier call has passed the place to `successor`, this fetches the result."""
        self._transfers.record_sent(successor)
        try:
            reservation = await self.client.transfer_reservation(
                self.reservations[0], successor, hold=self.hold, owner_token=self.owner_token
            )
        except Exception as error:
            self._transfers.record_failure(successor, error)
            raise

        self._transfers.record_success()
        self._accept([reservation])

    async def _adopt_unanswered_transfer(self) -> bool:
        """Repeat the unanswered transfers. Return True if one had worked; its reservation is then this grant's.

        Call this only after the known ID has ended. Before that, the repeated call would really transfer the place.
        A "not found" is not raised, but only recorded in `_transfers`.
        """
        for successor in list(self._transfers.unanswered):
            with suppress(NotFoundError):
                await self._send_transfer(successor)
                return True
        return False

    # --- ending ---------------------------------------------------------------------------------------------------

    async def bind(self) -> Bound:
        """Assign the item, or every member."""
        self.has_tried_bind = True
        bound = await self._call_renewing_if_not_found(lambda: repeat_after_deadline(self._bind))
        # Members that are still reserved are renewed until the next `bind`, or released on exit.
        has_reserved_members = isinstance(bound, group_pb.BindGroupResponse) and any(map(is_kept, bound.members))
        self.is_bound = not has_reserved_members
        return bound

    def raise_if_partly_bound(self) -> None:
        """Raise BerthError if the binds so far have left a member unbound."""

    async def release(self, *, has_ended: bool) -> None:
        """End all that the server keeps for this hold. `has_ended` says that the known reservations are gone."""
        if not self.is_bound:
            if self.reservations and not has_ended:
                await repeat_after_deadline(self._release)
            # An unanswered transfer may have moved the place to a reservation with another ID.
            if await self._adopt_unanswered_transfer():
                await repeat_after_deadline(self._release)
        # This applies after a bind too: a new leader may have reserved the rest of a gang, and its response was lost.
        if self._may_hold_unknown_ids:
            await self._release_by_name()

    @property
    def _reserve_options(self) -> dict[str, Any]:
        return {"hold": self.hold, "owner_token": self.owner_token, "profile": self.profile}

    @abstractmethod
    async def _identify(self, *, will_wait: bool) -> None:
        """Read the UID if it is missing, so that all later calls mean the same object."""

    @abstractmethod
    async def _reserve(self) -> Sequence[pb.Reservation]:
        """Reserve what is free now, without waiting. Raises NotPlacedError."""

    @abstractmethod
    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse: ...

    @abstractmethod
    async def _bind(self) -> Bound: ...

    @abstractmethod
    async def _release(self) -> None:
        """Release the known reservations."""

    @abstractmethod
    async def _release_by_name(self) -> None:
        """End this owner's turn and reservations by the name of the item or group, which needs no ID."""


async def repeat_after_deadline(call: Callable[[], Awaitable[T]]) -> T:
    """Make a call, and repeat it once, briefly, if its deadline passes.

    The server may have done the work, so that only the response is late or lost. The server then answers the repeated
    call at once. Without this, a hold would report a failure for a Pod that is bound.
    """
    try:
        return await call()
    except DeadlineExceededError:
        with suppress(TimeoutError):
            async with asyncio.timeout(_REPEAT_SECONDS):
                return await call()
        raise


def _may_have_worked(error: Exception) -> bool:
    """Return True if a failed call may still have had its effect, as after a timeout. Only transient errors may."""
    return isinstance(error, BerthError) and error.passing


def _is_final_loss(error: Exception | None) -> TypeGuard[NotFoundError]:
    """Return True if the error says that the place is gone for good, as when its Node was deleted."""
    return isinstance(error, NotFoundError) and bool(error.cause) and error.cause not in _RECOVERABLE_CAUSES


def candidates_by_item(reservations: Sequence[pb.Reservation]) -> dict[str, str]:
    """Map the UID of each reserved item to the UID of its candidate."""
    return {reservation.item.uid: reservation.candidate.uid for reservation in reservations}
