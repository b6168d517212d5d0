"""`Client.hold` and `Client.hold_group`: a reservation that is renewed in the background, and released on exit."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, Generic, TypeVar

import grpc

from berth.client.groups import GroupCalls
from berth.client.placement import CandidateLike, PlacementCalls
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
_NEW_LEADER: Final = "NewLeader"
_PASSING: Final = (UnavailableError, DeadlineExceededError, ResourceExhaustedError)
Bound = TypeVar("Bound")


class HoldingCalls(PlacementCalls, GroupCalls):
    """The calls that keep a reservation for the time of a block."""

    def hold(
        self,
        item: ItemLike,
        candidate: CandidateLike | None = None,
        *,
        hold: DurationLike | None = None,
        owner_token: str = "",
        profile: str = "",
    ) -> AbstractAsyncContextManager["Held[placement_pb.BindResponse]"]:
        """Reserve a candidate, or else the best one, until the end of an `async with` block. Bind inside the block.

        If the reservation is lost, the block is cancelled, and BerthError is raised with the `cause`. `hold` is how
        long the reservation outlasts this process (default 30 s). Raises NotPlacedError if no candidate is chosen.
        """
        return _interrupting(HeldItem(self, hold, owner_token, profile, item, candidate))

    def hold_group(
        self, group: GroupLike, *, hold: DurationLike | None = None, owner_token: str = "", profile: str = ""
    ) -> AbstractAsyncContextManager["Held[group_pb.BindGroupResponse]"]:
        """Like `hold`, for the whole tree of a group or member. Raises NotPlacedError if it does not fit."""
        return _interrupting(HeldGroup(self, hold, owner_token, profile, group))


@dataclass(eq=False)
class Held(ABC, Generic[Bound]):
    """The reservation of an item, or those of a group's members."""

    _client: HoldingCalls
    _hold: DurationLike | None
    _owner_token: str
    _profile: str
    reservations: Sequence[pb.Reservation] = field(default=(), init=False)
    lost: BerthError | None = field(default=None, init=False)
    """The error with which the reservation has ended before its bind."""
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
        async with self._turn:
            if self.lost is not None:
                raise self.lost
            try:
                bound = await self._bind()
            except NotFoundError:
                await self._renew()  # this raises the cause, or gets the place from a new leader
                bound = await self._bind()
            self._is_bound = True
            return bound

    async def acquire(self, on_loss: Callable[[], None] = lambda: None) -> None:
        """Reserve, and start renewing. The start of the block does this."""
        seconds = (self._hold and to_seconds(self._hold, "hold")) or _DEFAULT_HOLD
        self.reservations = await self._reserve()
        keeping = self._keep(seconds, on_loss)
        self._renewing = asyncio.create_task(keeping, name="renew a reservation")

    async def release(self) -> None:
        """Stop renewing, and release what is not bound. The end of the block does this."""
        renewing, self._renewing = self._renewing, None
        if renewing is None:
            return
        renewing.cancel()
        if not self._is_bound and not isinstance(self.lost, NotFoundError):
            with suppress(BerthError):  # then it expires, or its bind is under way
                await self._release()

    async def _keep(self, term: float, on_loss: Callable[[], None]) -> None:
        renewed_at = time.monotonic()
        while not self._is_bound and self.lost is None:
            await asyncio.sleep(min(RENEW_SECONDS, term / 3))
            async with self._turn:
                try:
                    if not self._is_bound:
                        await self._renew()
                    renewed_at = time.monotonic()
                except BerthError as error:
                    if error.cause == "Bound":  # after a bind that outlasted its deadline
                        self._is_bound = True
                    elif isinstance(error, NotFoundError) or time.monotonic() > renewed_at + term + FAILOVER_SECONDS:
                        self.lost = error
        if self.lost is not None:
            on_loss()

    async def _renew(self) -> None:
        try:
            await self._client.renew_reservation(self.reservation, hold=self._hold, owner_token=self._owner_token)
        except BerthError as error:
            is_older_server = error.code is grpc.StatusCode.UNIMPLEMENTED  # it renews on a repeated Reserve
            if not ((is_older_server or error.cause == _NEW_LEADER) and await self._reserve_again()):
                raise

    async def _reserve_again(self) -> bool:
        """Ask a new leader for the same places. No other is of use, because the holder has prepared these."""
        try:
            again = await self._reserve()
        except _PASSING:
            raise
        except BerthError:
            return False
        if _places(again) != _places(self.reservations):
            await self._release()
            return False
        self.reservations = again
        return True

    @property
    def _terms(self) -> dict[str, Any]:
        return {"hold": self._hold, "owner_token": self._owner_token, "profile": self._profile}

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

    async def _reserve(self) -> Sequence[pb.Reservation]:
        wanted = self.candidate if self.reservations else self._wanted
        if wanted is not None:
            return [(await self._client.reserve(self._item, wanted, **self._terms)).reservation]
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
        return bound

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


def _not_placed(why: str, message: str) -> NotPlacedError:
    return NotPlacedError(grpc.StatusCode.FAILED_PRECONDITION, message, reason="NOT_PLACED", metadata={"why": why})
