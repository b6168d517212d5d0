"""The calls that one hold makes to get, renew, transfer, bind and release its reservations.

A hold is one `async with client.hold(...)` block, and its *grant* is what the server keeps for it. `holding` decides
when each step happens. This module makes the steps survive two kinds of trouble:

- A response is lost, so the server may have granted more than the client knows. For example, a transfer has worked, but
  the new reservation's ID never arrived. A grant remembers such calls, and finds out their result when it renews or
  releases.
- A new leader has not inherited the reservation, as happens for Runs. The grant then reserves the same places again.

A *place* is an item's candidate. A *term* is the time for which the server keeps a reservation without a renewal. The
*line* is the scheduling queue, in which a caller can wait for its turn. A *passing* error is a transient one.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, Generic, TypeVar

import grpc

from berth.client.groups import NEW_LEADER, GroupCalls, is_kept, latest_of
from berth.client.placement import CandidateLike, PlacementCalls, item_of
from berth.client.uids import group_with_uid, item_with_uid
from berth.durations import DurationLike, to_seconds
from berth.errors import BerthError, DeadlineExceededError, NotFoundError, NotPlacedError
from berth.items import GroupLike, ItemLike
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb

_DEFAULT_HOLD: Final = 30.0
_POLL_SECONDS: Final = 1.0
"""How often a waiting caller asks again if the server has no line."""
_LAST_ASK_SECONDS: Final = 2.0
"""The time limit of the one extra call that `_answered` makes after a deadline has passed."""
_TRANSFER_SHARE: Final = 0.6
"""The server answers a transfer within half a term. An answer that is missing after this share of the term is lost."""
_RECOVERABLE: Final = ("Transferred", NEW_LEADER)
"""The causes of a reservation's end after which the hold may still have its place, under another ID."""
Bound = TypeVar("Bound")
"""The type of the response to a bind: BindResponse for an item, BindGroupResponse for a group."""
T = TypeVar("T")


class GrantingCalls(PlacementCalls, GroupCalls):
    """The methods of `berth.Client` that a grant needs."""


@dataclass(eq=False)
class Grant(ABC, Generic[Bound]):
    """What the server keeps for one hold. The subclasses supply the RPCs for an item or for a group.

    The methods must not run concurrently; `holding.Held` calls them under a lock.
    """

    client: GrantingCalls
    hold: DurationLike | None
    """The length of a term, as the caller has given it."""
    owner_token: str
    profile: str
    reservations: Sequence[pb.Reservation] = field(default=(), init=False)
    has_tried_bind: bool = field(default=False, init=False)
    is_bound: bool = field(default=False, init=False)
    _may_have_more: bool = field(default=False, init=False)
    """True if the server may keep something whose ID is unknown: a turn in line, or an unanswered reservation."""
    _successors: list[pb.Item] = field(default_factory=list, init=False)
    """The items to which a transfer was sent without an answer. One of these items may have the place now."""
    _loss: BerthError | None = field(default=None, init=False)
    """The error of a transfer that has found the place lost.

    It is kept because a renewal may not find that cause: after an unanswered transfer, the server reports only
    "Transferred" for the known ID.
    """

    @property
    def seconds(self) -> float:
        """The length of a term: the argument `hold` in seconds, or the default."""
        return (self.hold and to_seconds(self.hold, "hold")) or _DEFAULT_HOLD

    # --- reserving ------------------------------------------------------------------------------------------------

    async def acquire(self, wait: float) -> None:
        """Get the reservations, after waiting in line for up to `wait` seconds. Raises NotPlacedError."""
        if wait and self.profile:
            raise ValueError("`wait` cannot be used with `profile`: the queue uses the profile of the scheduler name")
        await _answered(lambda: self._identify(will_wait=bool(wait)))
        if wait:
            await self._wait(wait)
        else:
            self._accept(await self._reserve_now())

    async def _reserve_now(self) -> Sequence[pb.Reservation]:
        with self._noting_lost_response():
            return await _answered(self._reserve)

    async def _wait(self, seconds: float) -> None:
        """Ask for the reservations again and again, until they are granted or `seconds` have passed."""
        until = time.monotonic() + seconds
        while True:
            try:
                self._accept(await _answered(lambda: self._wait_in_line(max(until - time.monotonic(), 0.0))))
            except BerthError as error:
                # Without a line, each call has its own short deadline, which an outage of the server can outlast.
                may_go_on = isinstance(error, NotPlacedError) or self.client._is_worth_repeating(error)  # noqa: SLF001
                if not may_go_on or time.monotonic() >= until:
                    raise
                await asyncio.sleep(min(_POLL_SECONDS, until - time.monotonic()))
            else:
                return

    async def _wait_in_line(self, seconds: float) -> Sequence[pb.Reservation]:
        """Wait with one call of WaitForReservation. Raises NotPlacedError if the time runs out.

        An older server, or a server without a driver, has no line. Such a server is asked for what is free now.
        """
        try:
            with self._noting_lost_response():
                answer = await self._wait_for_reservation(seconds)
        except BerthError as error:
            has_no_line = error.code is grpc.StatusCode.UNIMPLEMENTED or error.metadata.get("why") == "NoDriver"
            if not has_no_line:
                raise
            return await self._reserve_now()
        if not answer.reservations:
            raise _not_placed(answer.reason, answer.message)
        return list(answer.reservations)

    @contextmanager
    def _noting_lost_response(self) -> Iterator[None]:
        """Wrap a call that may reserve, so that `release` cleans up after it even if its response never arrives."""
        self._may_have_more = True
        try:
            yield
        except Exception as error:
            # After a refusal there is nothing to release. A release by name could end another hold of the same owner.
            self._may_have_more = _may_have_worked(error)
            raise

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        """Record the reservations that the server has granted."""
        self.reservations = reservations
        self._loss = None
        self._may_have_more = False

    # --- keeping --------------------------------------------------------------------------------------------------

    async def renew(self, known_end: BerthError | None = None) -> None:
        """Renew the reservations by ID. Raises BerthError if they are lost, or if the call fails.

        If the ID has ended, the place may still be this hold's. So look for it at the items of unanswered transfers,
        and ask a new leader for the places that it has not inherited.

        `known_end` is the error with which a batch of renewals has reported the end of the reservation, if any.
        """
        if loss := self._loss or _as_loss(known_end):
            raise loss
        try:
            # The ID of any member renews its whole group.
            await self.client.renew_reservation(self.reservations[0], hold=self.hold, owner_token=self.owner_token)
        except BerthError as error:
            if error.cause in _RECOVERABLE and await self._follow_transfer():
                return
            if self._loss is not None:
                raise self._loss from None  # `_follow_transfer` has found the real cause
            is_older_server = error.code is grpc.StatusCode.UNIMPLEMENTED  # it renews on a repeated Reserve
            may_reserve_again = is_older_server or error.cause == NEW_LEADER
            if not (may_reserve_again and await self._reserve_again()):
                raise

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
        new_places = _places(granted).items()
        old_places = _places(self.reservations).items()
        # After a bind, a part of a gang is enough: the previous leader has bound the other members.
        is_the_rest = self.has_tried_bind and new_places <= old_places
        if new_places != old_places and not is_the_rest:
            await self._release_by_name()
            self._may_have_more = False
            return False
        self._accept(granted)
        return True

    async def _with_reservation(self, call: Callable[[], Awaitable[T]]) -> T:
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
        successor = await _answered(lambda: item_with_uid(self.client, item))
        await self._with_reservation(lambda: self._transfer_in_time(successor))

    async def _transfer_in_time(self, successor: pb.Item) -> None:
        """Transfer, and send the call again if its response takes longer than a share of the term.

        Nobody can renew the new reservation before its ID arrives, so it would expire during a longer wait.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(self.seconds * _TRANSFER_SHARE):
                return await _answered(lambda: self._transfer(successor))
        return await _answered(lambda: self._transfer(successor))

    async def _transfer(self, successor: pb.Item) -> None:
        """Call TransferReservation. If an earlier call has passed the place to `successor`, this fetches the result."""
        if successor not in self._successors:
            self._successors.append(successor)
        try:
            reservation = await self.client.transfer_reservation(
                self.reservations[0], successor, hold=self.hold, owner_token=self.owner_token
            )
        except Exception as error:
            if not _may_have_worked(error):
                self._successors.remove(successor)
            self._loss = self._loss or _as_loss(error)
            raise
        self._successors.clear()
        self._accept([reservation])

    async def _follow_transfer(self) -> bool:
        """Repeat the unanswered transfers. Return True if one had worked; its reservation is then this grant's.

        Call this only after the known ID has ended. Before that, the repeated call would really transfer the place.
        """
        for successor in list(self._successors):
            with suppress(NotFoundError):
                await self._transfer(successor)
                return True
        return False

    # --- ending ---------------------------------------------------------------------------------------------------

    async def bind(self) -> Bound:
        """Assign the item, or every member."""
        self.has_tried_bind = True
        bound = await self._with_reservation(lambda: _answered(self._bind))
        # Members that are still reserved are renewed until the next `bind`, or released on exit.
        has_reserved_members = isinstance(bound, group_pb.BindGroupResponse) and any(map(is_kept, bound.members))
        self.is_bound = not has_reserved_members
        return bound

    async def release(self, *, has_ended: bool) -> None:
        """End all that the server keeps for this hold. `has_ended` says that the known reservations are gone."""
        if not self.is_bound:
            if self.reservations and not has_ended:
                await _answered(self._release)
            # An unanswered transfer may have moved the place to a reservation with another ID.
            if await self._follow_transfer():
                await _answered(self._release)
        # This applies after a bind too: a new leader may have reserved the rest of a gang, and its response was lost.
        if self._may_have_more:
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


@dataclass(eq=False)
class ItemGrant(Grant[placement_pb.BindResponse]):
    """The reservation of one Pod or Run.

    `asked` is the item as the caller has named it. `wanted` is the candidate that the caller has chosen, or None to let
    the server choose. Once a candidate is granted, it becomes `wanted`, so that a new leader is asked for the same.
    """

    asked: ItemLike
    wanted: CandidateLike | None
    _item: pb.Item = field(init=False)

    async def _identify(self, *, will_wait: bool) -> None:
        if will_wait and self.wanted is not None:
            raise ValueError("`wait` cannot be used with a candidate: give the Pod a nodeSelector instead")
        self._item = await item_with_uid(self.client, self.asked)

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        super()._accept(reservations)
        self._item = item_of(reservations[0])  # a transfer changes it
        self.wanted = reservations[0].candidate

    async def _reserve(self) -> Sequence[pb.Reservation]:
        candidate = self.wanted
        if candidate is None:
            plan = await self.client.plan(self._item, **self._reserve_options)
            if plan.reserved.id:
                return [plan.reserved]
            if not plan.already_reserved.id:
                raise _not_placed(plan.verdict.reason, plan.verdict.message)
            # Plan does not renew a reservation that exists, and it may be about to expire. Reserve does.
            candidate = plan.already_reserved.candidate
        return [(await self.client.reserve(self._item, candidate, **self._reserve_options)).reservation]

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._item, wait=seconds, hold=self.hold, owner_token=self.owner_token, scope=placement_pb.WAIT_SCOPE_ITEM
        )

    async def _bind(self) -> placement_pb.BindResponse:
        return await self.client.bind(self.reservations[0], owner_token=self.owner_token)

    async def _release(self) -> None:
        await self.client.release(self.reservations[0], owner_token=self.owner_token)

    async def _release_by_name(self) -> None:
        await self.client.release(self._item, owner_token=self.owner_token)


@dataclass(eq=False)
class GroupGrant(Grant[group_pb.BindGroupResponse]):
    """The reservations of the members of one tree. `asked` is the group or the member that the caller has named."""

    asked: GroupLike
    _group: group_pb.PlanGroupRequest = field(init=False)

    async def _identify(self, *, will_wait: bool) -> None:  # noqa: ARG002 - a group can always wait
        self._group = await group_with_uid(self.client, self.asked)

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        super()._accept(reservations)
        # A Job may have replaced the Pod that named the gang during the wait. Use a Pod that has a place.
        members = [item_of(reservation) for reservation in reservations]
        if self._group.HasField("member") and _uid_of(self._group.member) not in map(_uid_of, members):
            self._group = group_pb.PlanGroupRequest(member=members[0])

    async def _reserve(self) -> Sequence[pb.Reservation]:
        answer = await self.client.reserve_group(self._group, **self._reserve_options)
        if not answer.held:  # the number of reserved members
            raise _not_placed(answer.plan.verdict.reason, answer.plan.message)
        return list(answer.reservations)

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._group, wait=seconds, hold=self.hold, owner_token=self.owner_token, scope=placement_pb.WAIT_SCOPE_GROUP
        )

    async def _bind(self) -> group_pb.BindGroupResponse:
        bound = await self.client.bind_group(self._group, owner_token=self.owner_token)
        # A new leader that has not inherited the hold raises no error, but lists only the members that were already
        # running. Turn that into "not found", so that `_with_reservation` renews and tries again.
        if _places(self.reservations).keys().isdisjoint(member.item.uid for member in bound.members):
            raise BerthError(grpc.StatusCode.NOT_FOUND, "the group has no hold.", reason="UNKNOWN_RESERVATION")
        if any(member.failure.metadata.get("cause") == NEW_LEADER for member in bound.members):
            return await self._bind_the_rest(bound)
        return bound

    async def _bind_the_rest(self, bound: group_pb.BindGroupResponse) -> group_pb.BindGroupResponse:
        """Reserve and bind the members whose reservations were lost in a failover between two tries of BindGroup.

        Return `bound`, the result so far, if their places are no longer free.
        """
        try:
            if not await self._reserve_again():
                return bound
        except BerthError:
            return bound  # the caller must still learn which members are bound
        rest = await self.client.bind_group(self._group, owner_token=self.owner_token)
        return latest_of([*bound.members, *rest.members])

    async def _release(self) -> None:
        await self.client.release_group(self._group, owner_token=self.owner_token, only_own=True)

    async def _release_by_name(self) -> None:
        await self._release()


async def _answered(call: Callable[[], Awaitable[T]]) -> T:
    """Make a call, and repeat it once, briefly, if its deadline passes.

    The server may have done the work, so that only the response is late or lost. The server then answers the repeated
    call at once. Without this, a hold would report a failure for a Pod that is bound.
    """
    try:
        return await call()
    except DeadlineExceededError:
        with suppress(TimeoutError):
            async with asyncio.timeout(_LAST_ASK_SECONDS):
                return await call()
        raise


def _may_have_worked(error: Exception) -> bool:
    """Return True if a failed call may still have had its effect, as after a timeout. A final error rules that out."""
    return isinstance(error, BerthError) and error.passing


def _as_loss(error: Exception | None) -> BerthError | None:
    """Return the error if it says that the place is gone for good, as when its Node was deleted."""
    if isinstance(error, NotFoundError) and error.cause not in ("", *_RECOVERABLE):
        return error
    return None


def _uid_of(item: pb.Item) -> str:
    return item.pod.uid or item.run.uid  # only one of the two is set


def _places(reservations: Sequence[pb.Reservation]) -> dict[str, str]:
    """Map the UID of each reserved item to the UID of its candidate."""
    return {reservation.item.uid: reservation.candidate.uid for reservation in reservations}


def _not_placed(why: str, message: str) -> NotPlacedError:
    return NotPlacedError(grpc.StatusCode.FAILED_PRECONDITION, message, reason="NOT_PLACED", metadata={"why": why})
