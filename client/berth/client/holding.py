"""`Client.hold` and `Client.hold_group`: a reservation that is renewed in the background, and released on exit."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, Generic, TypeVar

import grpc

from berth.client.groups import NEW_LEADER, GroupCalls, is_kept, latest_of
from berth.client.placement import CandidateLike, PlacementCalls, item_of
from berth.client.renewing import Renewer, Term
from berth.client.uids import group_with_uid, item_with_uid
from berth.durations import DurationLike, to_seconds
from berth.errors import (
    BerthError,
    DeadlineExceededError,
    NotFoundError,
    NotPlacedError,
    ResourceExhaustedError,
    UnavailableError,
)
from berth.items import GroupLike, ItemLike
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb

RENEW_SECONDS: Final = 1.0
"""Each renewal also checks the reservation, so a holder learns of a loss this soon."""
FAILOVER_SECONDS: Final = 30.0
"""A new leader grants a new term. So a holder that cannot renew gives up only this long after the end of its term."""
_DEFAULT_HOLD: Final = 30.0
_POLL_SECONDS: Final = 1.0
"""Where a caller cannot wait in line, it asks this often."""
_LAST_RELEASE_SECONDS: Final = 0.5
"""A holder that could not renew will hardly reach the server now, and must not wait for it again."""
_PASSING: Final = (UnavailableError, DeadlineExceededError, ResourceExhaustedError)
Bound = TypeVar("Bound")
T = TypeVar("T")
_Named = pb.Item | group_pb.PlanGroupRequest


class HoldingCalls(PlacementCalls, GroupCalls):
    """The calls that keep a reservation for the time of a block."""

    @cached_property
    def renewer(self) -> Renewer:
        """Renews the holds of this client."""
        return Renewer(self)

    def hold(
        self,
        item: ItemLike,
        candidate: CandidateLike | None = None,
        *,
        hold: DurationLike | None = None,
        owner_token: str = "",
        profile: str = "",
        wait: DurationLike | None = None,
    ) -> AbstractAsyncContextManager["Held[placement_pb.BindResponse]"]:
        """Reserve a candidate, or else the best one, until the end of an `async with` block. Bind inside the block.

        If the reservation is lost, the block is cancelled, and BerthError is raised with the `cause`. `hold` is how
        long the reservation outlasts this process (default 30 s). With `wait`, the item waits that long in the queue,
        where it may preempt. Raises NotPlacedError if no candidate is chosen.
        """
        return _interrupting(HeldItem(self, hold, owner_token, profile, item, candidate, _wait=wait))

    def hold_group(
        self,
        group: GroupLike,
        *,
        hold: DurationLike | None = None,
        owner_token: str = "",
        profile: str = "",
        wait: DurationLike | None = None,
    ) -> AbstractAsyncContextManager["Held[group_pb.BindGroupResponse]"]:
        """Like `hold`, for the whole tree of a group or member. Raises NotPlacedError if it does not fit."""
        return _interrupting(HeldGroup(self, hold, owner_token, profile, group, _wait=wait))


@dataclass(eq=False)
class Held(ABC, Generic[Bound]):
    """The reservation of an item, or those of a group's members."""

    _client: HoldingCalls
    _hold: DurationLike | None
    _owner_token: str
    _profile: str
    _wait: DurationLike | None = field(default=None, kw_only=True)
    reservations: Sequence[pb.Reservation] = field(default=(), init=False)
    lost: BerthError | None = field(default=None, init=False)
    """The error with which the reservation has ended before its bind."""
    _has_tried_bind: bool = field(default=False, init=False)
    _term: Term = field(init=False)
    _is_bound: bool = field(default=False, init=False)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _renewing: asyncio.Task[None] | None = field(default=None, init=False)

    @property
    def reservation(self) -> pb.Reservation:
        """The item's reservation, or that of the group's first member."""
        return self.reservations[0]

    @property
    def candidate(self) -> pb.CandidateRef:
        """The candidate of `reservation`."""
        return self.reservation.candidate

    async def bind(self) -> Bound:
        """Assign the item, or every member. The result is that of `Client.bind` or `Client.bind_group`."""
        self._has_tried_bind = True
        bound = await self._use(self._bind)
        # Members that are still reserved are renewed until the next `bind`, or released on exit.
        self._is_bound = not (isinstance(bound, group_pb.BindGroupResponse) and any(map(is_kept, bound.members)))
        if self._is_bound:
            self._client.renewer.discard(self._term)
        return bound

    async def transfer(self, item: ItemLike) -> None:
        """Give the place to another item, which `bind` then assigns. If it does not fit, the first one keeps it."""
        named = await item_with_uid(self._client, item)
        self.reservations = [
            await self._use(
                lambda: self._client.transfer_reservation(
                    self.reservation, named, hold=self._hold, owner_token=self._owner_token
                )
            )
        ]

    async def _use(self, call: Callable[[], Awaitable[T]]) -> T:
        """Make a call that ends the reservation. No loss is reported meanwhile."""
        async with self._turn:
            if self.lost is not None:
                raise self.lost
            try:
                return await call()
            except NotFoundError:
                await self._renew()  # this raises the cause, or gets the place from a new leader
                return await call()

    async def acquire(self, on_loss: Callable[[], None] = lambda: None) -> None:
        """Reserve, and start renewing. The start of the block does this."""
        seconds = (self._hold and to_seconds(self._hold, "hold")) or _DEFAULT_HOLD
        wait = to_seconds(self._wait or 0, "wait")
        if wait and self._profile:
            raise ValueError("`wait` cannot be used with `profile`: the queue uses the profile of the scheduler name")
        named = await self._identify()
        self.reservations = await (self._wait_for(named, wait) if wait else self._reserve())
        self._term = Term(lambda: self.reservation.id, seconds, self._owner_token, min(RENEW_SECONDS, seconds / 3))
        self._client.renewer.add(self._term)
        self._renewing = asyncio.create_task(self._watch(on_loss), name="watch a reservation")

    async def release(self) -> None:
        """Stop renewing, and release what is not bound. The end of the block does this."""
        renewing = self._renewing
        self._renewing = None
        if renewing is None:
            return
        renewing.cancel()
        self._client.renewer.discard(self._term)
        if not self._is_bound and not isinstance(self.lost, NotFoundError):
            with suppress(BerthError, TimeoutError):  # then it expires, or its bind is under way
                async with asyncio.timeout(None if self.lost is None else _LAST_RELEASE_SECONDS):
                    await self._release()

    async def _wait_for(self, named: _Named, seconds: float) -> Sequence[pb.Reservation]:
        until = time.monotonic() + seconds
        while True:
            try:
                return await self._wait_in_line(named, max(until - time.monotonic(), 0.0))
            except NotPlacedError:
                if time.monotonic() >= until:
                    raise
            await asyncio.sleep(min(_POLL_SECONDS, until - time.monotonic()))

    async def _wait_in_line(self, named: _Named, seconds: float) -> Sequence[pb.Reservation]:
        """An older server, or one without a driver, has no line. It is asked for what is free now."""
        try:
            answer = await self._client.wait_for_reservation(
                named, wait=seconds, hold=self._hold, owner_token=self._owner_token
            )
        except BerthError as error:
            if error.code is not grpc.StatusCode.UNIMPLEMENTED and error.metadata.get("why") != "NoDriver":
                raise
            return await self._reserve()
        if not answer.reservations:
            raise _not_placed(answer.reason, answer.message)
        return list(answer.reservations)

    async def _watch(self, on_loss: Callable[[], None]) -> None:
        """Wait until the client's renewer has a doubt, or has been silent for the term and the grace."""
        term = self._term
        while not self._is_bound and self.lost is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._time_left()):
                    await term.in_doubt.wait()
                    await self._renew_alone()
                    term.in_doubt.clear()
            async with self._turn:  # a bind in progress may still succeed
                if self._time_left() <= 0 and not self._is_bound:
                    self.lost = self.lost or _not_renewed(term)
        self._client.renewer.discard(term)
        if self.lost is not None:
            on_loss()

    def _time_left(self) -> float:
        return self._term.renewed_at + self._term.seconds + FAILOVER_SECONDS - time.monotonic()

    async def _renew_alone(self) -> None:
        async with self._turn:
            try:
                if not self._is_bound:
                    await self._renew()
                self._term.renewed()
            except BerthError as error:
                self._term.error = error
                if error.cause == "Bound":  # after a bind that outlasted its deadline
                    self._is_bound = True
                elif isinstance(error, NotFoundError):
                    self.lost = error

    async def _renew(self) -> None:
        try:
            await self._client.renew_reservation(self.reservation, hold=self._hold, owner_token=self._owner_token)
        except BerthError as error:
            is_older_server = error.code is grpc.StatusCode.UNIMPLEMENTED  # it renews on a repeated Reserve
            if not ((is_older_server or error.cause == NEW_LEADER) and await self._reserve_again()):
                raise

    async def _reserve_again(self) -> bool:
        """Ask a new leader for the same places. No other is of use, because the holder has prepared these."""
        try:
            again = await self._reserve()
        except _PASSING:
            raise
        except BerthError:
            return False
        places = _places(again).items()
        before = _places(self.reservations).items()
        is_the_rest = self._has_tried_bind and places <= before  # the previous leader has bound the others
        if places != before and not is_the_rest:
            await self._release()
            return False
        self.reservations = again
        return True

    @property
    def _terms(self) -> dict[str, Any]:
        return {"hold": self._hold, "owner_token": self._owner_token, "profile": self._profile}

    @abstractmethod
    async def _identify(self) -> _Named:
        """Read the UID if it is missing, so that all later calls mean the same object."""

    @abstractmethod
    async def _reserve(self) -> Sequence[pb.Reservation]: ...

    @abstractmethod
    async def _bind(self) -> Bound: ...

    @abstractmethod
    async def _release(self) -> object: ...


@dataclass(eq=False)
class HeldItem(Held[placement_pb.BindResponse]):
    """The reservation of one Pod or Run."""

    _item: ItemLike
    _wanted: CandidateLike | None

    async def _identify(self) -> _Named:
        if self._wait and self._wanted is not None:
            raise ValueError("`wait` cannot be used with a candidate: give the Pod a nodeSelector instead")
        self._item = await item_with_uid(self._client, self._item)
        return self._item

    async def _reserve(self) -> Sequence[pb.Reservation]:
        if self.reservations:
            return [(await self._client.reserve(item_of(self.reservation), self.candidate, **self._terms)).reservation]
        if self._wanted is not None:
            return [(await self._client.reserve(self._item, self._wanted, **self._terms)).reservation]
        plan = await self._client.plan(self._item, **self._terms)
        if plan.already_reserved.id:  # Plan does not renew it, and it may be about to expire
            return [
                (await self._client.reserve(self._item, plan.already_reserved.candidate, **self._terms)).reservation
            ]
        if not plan.reserved.id:
            raise _not_placed(plan.verdict.reason, plan.verdict.message)
        return [plan.reserved]

    async def _bind(self) -> placement_pb.BindResponse:
        return await self._client.bind(self.reservation, owner_token=self._owner_token)

    async def _release(self) -> object:
        return await self._client.release(self.reservation, owner_token=self._owner_token)


@dataclass(eq=False)
class HeldGroup(Held[group_pb.BindGroupResponse]):
    """The reservations of one tree."""

    _group: GroupLike

    async def _identify(self) -> _Named:
        self._group = await group_with_uid(self._client, self._group)
        return self._group

    async def _reserve(self) -> Sequence[pb.Reservation]:
        answer = await self._client.reserve_group(self._group, **self._terms)
        if not answer.held:
            raise _not_placed(answer.plan.verdict.reason, answer.plan.message)
        return list(answer.reservations)

    async def _bind(self) -> group_pb.BindGroupResponse:
        bound = await self._client.bind_group(self._group, owner_token=self._owner_token)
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
        except _PASSING:
            return bound  # the caller must still learn which members are bound
        rest = await self._client.bind_group(self._group, owner_token=self._owner_token)
        return latest_of([*bound.members, *rest.members])

    async def _release(self) -> object:
        return await self._client.release_group(self._group, owner_token=self._owner_token)


@asynccontextmanager
async def _interrupting(held: Held[Bound]) -> AsyncIterator[Held[Bound]]:
    """Cancel the block when the reservation is lost, in the way in which a timeout does."""
    scope = asyncio.timeout(None)
    try:
        async with scope:
            await held.acquire(on_loss=lambda: scope.reschedule(0))
            yield held
    except TimeoutError:
        if held.lost is None or not scope.expired():
            raise
        raise held.lost from None
    finally:
        await held.release()


def _places(reservations: Sequence[pb.Reservation]) -> dict[str, str]:
    return {reservation.item.uid: reservation.candidate.uid for reservation in reservations}


def _not_renewed(term: Term) -> BerthError:
    last = term.error or BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "the server does not answer")
    message = f"the reservation could not be renewed for {time.monotonic() - term.renewed_at:.0f} s: {last}"
    return BerthError(last.code, message, reason=last.reason, metadata={**last.metadata, "cause": "Expired"})


def _not_placed(why: str, message: str) -> NotPlacedError:
    return NotPlacedError(grpc.StatusCode.FAILED_PRECONDITION, message, reason="NOT_PLACED", metadata={"why": why})
