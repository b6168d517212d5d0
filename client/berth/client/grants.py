"""What the server has granted to one hold, and the calls that get, change and end that grant.

The answer to a call can be lost, so the server may have granted more than the client knows. A grant remembers such
calls, and finds out their result before it renews or releases. `holding` decides when each call is made.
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
"""Where a caller cannot wait in line, it asks this often."""
_LAST_ASK_SECONDS: Final = 2.0
"""The time in which a call whose deadline has passed may still fetch its result."""
_TRANSFER_SHARE: Final = 0.6
"""The server answers a transfer within half a term. An answer that is missing after this share of the term is lost."""
_RECOVERABLE: Final = ("Transferred", NEW_LEADER)
"""The causes after which the hold may still have its place, under another ID."""
Bound = TypeVar("Bound")
T = TypeVar("T")


class GrantingCalls(PlacementCalls, GroupCalls):
    """The calls that a grant makes."""


@dataclass(eq=False)
class Grant(ABC, Generic[Bound]):
    """The reservation of an item, or those of a group's members. Make one call at a time."""

    client: GrantingCalls
    hold: DurationLike | None
    owner_token: str
    profile: str
    reservations: Sequence[pb.Reservation] = field(default=(), init=False)
    has_tried_bind: bool = field(default=False, init=False)
    is_bound: bool = field(default=False, init=False)
    _may_have_more: bool = field(default=False, init=False)
    """Whether the server may keep something whose ID is unknown: a turn in line, or an unanswered reservation."""
    _successors: list[pb.Item] = field(default_factory=list, init=False)
    """The items of the transfers that got no answer. One of them may have the place now."""
    _end: BerthError | None = field(default=None, init=False)
    """How a transfer has found the place lost. If the place had passed on before, the known ID says only that."""

    @property
    def seconds(self) -> float:
        """The length of a term."""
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
        with self._asking():
            return await _answered(self._reserve)

    async def _wait(self, seconds: float) -> None:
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
        """Make one call. An older server, or one without a driver, has no line, and is asked for what is free now."""
        try:
            with self._asking():
                answer = await self._wait_for_reservation(seconds)
        except BerthError as error:
            if error.code is not grpc.StatusCode.UNIMPLEMENTED and error.metadata.get("why") != "NoDriver":
                raise
            return await self._reserve_now()
        if not answer.reservations:
            raise _not_placed(answer.reason, answer.message)
        return list(answer.reservations)

    @contextmanager
    def _asking(self) -> Iterator[None]:
        """Remember that the server may keep something for this hold, unless it refuses the call."""
        self._may_have_more = True
        try:
            yield
        except Exception as error:
            # After a refusal there is nothing to give up. Trying it could release another hold of the same owner.
            self._may_have_more = _may_have_worked(error)
            raise

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        self.reservations = reservations
        self._end = None
        self._may_have_more = False

    # --- keeping --------------------------------------------------------------------------------------------------

    async def renew(self, known_end: BerthError | None = None) -> None:
        """Renew by ID. Follow an unanswered transfer, and ask a new leader for the places that it has not inherited.

        `known_end` is the error with which a batch has reported the end of the reservation, if one has.
        """
        if loss := self._end or _as_loss(known_end):
            raise loss
        try:
            await self.client.renew_reservation(self.reservations[0], hold=self.hold, owner_token=self.owner_token)
        except BerthError as error:
            if error.cause in _RECOVERABLE and await self._follow_transfer():
                return
            if self._end is not None:
                raise self._end from None
            is_older_server = error.code is grpc.StatusCode.UNIMPLEMENTED  # it renews on a repeated Reserve
            if not ((is_older_server or error.cause == NEW_LEADER) and await self._reserve_again()):
                raise

    async def _reserve_again(self) -> bool:
        """Ask a new leader for the same places. No other is of use, because the holder has prepared these."""
        try:
            again = await self._reserve_now()
        except BerthError as error:
            if error.passing:
                raise
            return False
        places = _places(again).items()
        before = _places(self.reservations).items()
        is_the_rest = self.has_tried_bind and places <= before  # the previous leader has bound the others
        if places != before and not is_the_rest:
            await self._give_up()
            self._may_have_more = False
            return False
        self._accept(again)
        return True

    async def _with_reservation(self, call: Callable[[], Awaitable[T]]) -> T:
        """Make a call that needs the reservation. If its ID is unknown, a renewal finds the new one or the cause."""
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
        """Nobody can renew the new reservation before its ID arrives, so do not wait a whole term for a lost answer."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self.seconds * _TRANSFER_SHARE):
                return await _answered(lambda: self._transfer(successor))
        return await _answered(lambda: self._transfer(successor))

    async def _transfer(self, successor: pb.Item) -> None:
        """Make one call. If an earlier call has passed the place to `successor`, this returns its reservation."""
        if successor not in self._successors:
            self._successors.append(successor)
        try:
            reservation = await self.client.transfer_reservation(
                self.reservations[0], successor, hold=self.hold, owner_token=self.owner_token
            )
        except Exception as error:
            if not _may_have_worked(error):
                self._successors.remove(successor)
            self._end = self._end or _as_loss(error)
            raise
        self._successors.clear()
        self._accept([reservation])

    async def _follow_transfer(self) -> bool:
        """Find the item to which the place has gone. Call this only after the known ID has ended."""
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
        self.is_bound = not (isinstance(bound, group_pb.BindGroupResponse) and any(map(is_kept, bound.members)))
        return bound

    async def release(self, *, has_ended: bool) -> None:
        """End all that the server keeps for this hold. `has_ended` says that the known reservations are gone."""
        if not self.is_bound:
            if self.reservations and not has_ended:
                await _answered(self._release)
            if await self._follow_transfer():
                await _answered(self._release)
        if self._may_have_more:  # also after a bind: a new leader may have reserved the rest of a gang unanswered
            await self._give_up()

    @property
    def _terms(self) -> dict[str, Any]:
        return {"hold": self.hold, "owner_token": self.owner_token, "profile": self.profile}

    @abstractmethod
    async def _identify(self, *, will_wait: bool) -> None:
        """Read the UID if it is missing, so that all later calls mean the same object."""

    @abstractmethod
    async def _reserve(self) -> Sequence[pb.Reservation]: ...

    @abstractmethod
    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse: ...

    @abstractmethod
    async def _bind(self) -> Bound: ...

    @abstractmethod
    async def _release(self) -> None:
        """Release the known reservations."""

    @abstractmethod
    async def _give_up(self) -> None:
        """End this owner's turn and reservations by the name of the item or group, which needs no ID."""


@dataclass(eq=False)
class ItemGrant(Grant[placement_pb.BindResponse]):
    """The reservation of one Pod or Run. `wanted` is the candidate that the caller has chosen, if any."""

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
            plan = await self.client.plan(self._item, **self._terms)
            if plan.reserved.id:
                return [plan.reserved]
            if not plan.already_reserved.id:
                raise _not_placed(plan.verdict.reason, plan.verdict.message)
            candidate = plan.already_reserved.candidate  # Plan does not renew it, and it may be about to expire
        return [(await self.client.reserve(self._item, candidate, **self._terms)).reservation]

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._item, wait=seconds, hold=self.hold, owner_token=self.owner_token, scope=placement_pb.WAIT_SCOPE_ITEM
        )

    async def _bind(self) -> placement_pb.BindResponse:
        return await self.client.bind(self.reservations[0], owner_token=self.owner_token)

    async def _release(self) -> None:
        await self.client.release(self.reservations[0], owner_token=self.owner_token)

    async def _give_up(self) -> None:
        await self.client.release(self._item, owner_token=self.owner_token)


@dataclass(eq=False)
class GroupGrant(Grant[group_pb.BindGroupResponse]):
    """The reservations of one tree."""

    asked: GroupLike
    _group: group_pb.PlanGroupRequest = field(init=False)

    async def _identify(self, *, will_wait: bool) -> None:  # noqa: ARG002 - a group can always wait
        self._group = await group_with_uid(self.client, self.asked)

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        super()._accept(reservations)
        # A Job may have replaced the Pod that named the gang during the wait. Name it by a Pod that has a place.
        members = [item_of(reservation) for reservation in reservations]
        if self._group.HasField("member") and _uid_of(self._group.member) not in map(_uid_of, members):
            self._group = group_pb.PlanGroupRequest(member=members[0])

    async def _reserve(self) -> Sequence[pb.Reservation]:
        answer = await self.client.reserve_group(self._group, **self._terms)
        if not answer.held:
            raise _not_placed(answer.plan.verdict.reason, answer.plan.message)
        return list(answer.reservations)

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._group, wait=seconds, hold=self.hold, owner_token=self.owner_token, scope=placement_pb.WAIT_SCOPE_GROUP
        )

    async def _bind(self) -> group_pb.BindGroupResponse:
        bound = await self.client.bind_group(self._group, owner_token=self.owner_token)
        # A new leader knows nothing of a lost hold, and answers for the members that ran before.
        if _places(self.reservations).keys().isdisjoint(member.item.uid for member in bound.members):
            raise BerthError(grpc.StatusCode.NOT_FOUND, "the group has no hold.", reason="UNKNOWN_RESERVATION")
        if any(member.failure.metadata.get("cause") == NEW_LEADER for member in bound.members):
            return await self._bind_the_rest(bound)
        return bound

    async def _bind_the_rest(self, bound: group_pb.BindGroupResponse) -> group_pb.BindGroupResponse:
        """The leader has changed between two tries. Bind the lost members, if their places are still free."""
        try:
            if not await self._reserve_again():
                return bound
        except BerthError:
            return bound  # the caller must still learn which members are bound
        rest = await self.client.bind_group(self._group, owner_token=self.owner_token)
        return latest_of([*bound.members, *rest.members])

    async def _release(self) -> None:
        await self.client.release_group(self._group, owner_token=self.owner_token, only_own=True)

    async def _give_up(self) -> None:
        await self._release()


async def _answered(call: Callable[[], Awaitable[T]]) -> T:
    """Make a call, and ask once more if its deadline passes.

    The server may have done the work, so that only the answer is late or lost. It then answers the repeated call at
    once. Without this, a hold would report a failure for a Pod that is bound.
    """
    try:
        return await call()
    except DeadlineExceededError:
        with suppress(TimeoutError):
            async with asyncio.timeout(_LAST_ASK_SECONDS):
                return await call()
        raise


def _may_have_worked(error: Exception) -> bool:
    """Whether a failed call may have had its effect. Only a final error says that it has not."""
    return isinstance(error, BerthError) and error.passing


def _as_loss(error: Exception | None) -> BerthError | None:
    """Return the error if it says that the place is gone for good, as when its Node was deleted."""
    if isinstance(error, NotFoundError) and error.cause not in ("", *_RECOVERABLE):
        return error
    return None


def _uid_of(item: pb.Item) -> str:
    return item.pod.uid or item.run.uid


def _places(reservations: Sequence[pb.Reservation]) -> dict[str, str]:
    return {reservation.item.uid: reservation.candidate.uid for reservation in reservations}


def _not_placed(why: str, message: str) -> NotPlacedError:
    return NotPlacedError(grpc.StatusCode.FAILED_PRECONDITION, message, reason="NOT_PLACED", metadata={"why": why})
