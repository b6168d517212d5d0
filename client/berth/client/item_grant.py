"""The RPCs with which a hold reserves, binds and releases one Pod or Run. `grants` decides when to send them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from berth.client.grants import Grant
from berth.client.placement import CandidateLike, item_of, not_placed_error
from berth.client.uids import item_with_uid, name_of
from berth.items import ItemLike
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb


@dataclass(eq=False)
class ItemGrant(Grant[placement_pb.BindResponse]):
    """The reservation of one Pod or Run."""

    named: ItemLike
    """The item as the caller has named it, possibly without a UID."""
    candidate: CandidateLike | None
    """The candidate to reserve, or None to let the server choose.

    Once a candidate is granted, it is stored here, so that a new leader is asked for the same.
    """
    _item: pb.Item = field(init=False)
    """The item that has the place, with its UID."""

    async def _identify(self, *, will_wait: bool) -> None:
        if will_wait and self.candidate is not None:
            raise ValueError("`wait` cannot be used with a candidate: give the Pod a nodeSelector instead")
        self._item = await item_with_uid(self.client, self.named)
        self._name = name_of(self._item)

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        super()._accept(reservations)
        self._item = item_of(reservations[0])  # a transfer changes it
        self.candidate = reservations[0].candidate

    async def _reserve(self) -> Sequence[pb.Reservation]:
        if self.candidate is None:
            return [await self._reserve_best_candidate()]
        return [await self._reserve_candidate(self.candidate)]

    async def _reserve_best_candidate(self) -> pb.Reservation:
        plan = await self.client.plan(self._item, **self._reserve_options)
        if plan.reserved.id:
            return plan.reserved
        if plan.already_reserved.id:
            # Plan does not renew a reservation that exists, and it may be about to expire. Reserve does.
            return await self._reserve_candidate(plan.already_reserved.candidate)
        raise not_placed_error(plan.verdict.reason, plan.verdict.message)

    async def _reserve_candidate(self, candidate: CandidateLike) -> pb.Reservation:
        response = await self.client.reserve(self._item, candidate, **self._reserve_options)
        return response.reservation

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._item,
            wait=seconds,
            hold=self.hold,
            owner_token=self.owner_token,
            scope=placement_pb.WAIT_SCOPE_ITEM,
            known_reason=self._wait_reason,
        )

    async def _bind(self) -> placement_pb.BindResponse:
        return await self.client.bind(self.reservations[0], owner_token=self.owner_token)

    async def _release(self) -> None:
        await self.client.release(self.reservations[0], owner_token=self.owner_token)

    async def _release_by_name(self) -> None:
        await self.client.release(self._item, owner_token=self.owner_token)
