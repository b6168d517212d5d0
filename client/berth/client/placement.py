"""The methods of `berth.Client` for PlacementService. They build requests; `transport` sends them."""

from collections.abc import Sequence

from berth.client.transport import NANO, Transport, read_options
from berth.items import ItemLike, to_item
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb


class PlacementCalls(Transport):
    """One method for each RPC of PlacementService."""

    async def filter(
        self,
        item: ItemLike,
        *,
        all_plugins: bool = False,
        page_size: int = 0,
        page_token: str = "",
        profile: str = "",
        max_view_age: float | None = None,
        any_replica: bool = False,
    ) -> placement_pb.FilterResponse:
        """Say for every candidate whether it could take the item, and if not, why. Changes nothing."""
        request = placement_pb.FilterRequest(
            item=to_item(item),
            read=read_options(profile, max_view_age, any_replica=any_replica),
            all_plugins=all_plugins,
            page_size=page_size,
            page_token=page_token,
        )
        return await self._call(lambda to: to.placement.Filter, request)

    async def score(
        self,
        item: ItemLike,
        *,
        limit: int = 0,
        candidates: Sequence[str] = (),
        profile: str = "",
        max_view_age: float | None = None,
        any_replica: bool = False,
    ) -> placement_pb.ScoreResponse:
        """Rank the feasible candidates, or those named, and name the one that would be taken. Changes nothing."""
        request = placement_pb.ScoreRequest(
            item=to_item(item),
            read=read_options(profile, max_view_age, any_replica=any_replica),
            limit=limit,
            candidates=candidates,
        )
        return await self._call(lambda to: to.placement.Score, request)

    async def plan(
        self,
        item: ItemLike,
        *,
        dry_run: bool = False,
        hold: float | None = None,
        attempt_id: str = "",
        owner_token: str = "",
        profile: str = "",
        max_view_age: float | None = None,
    ) -> placement_pb.PlanResponse:
        """Decide where the item goes and reserve the room for `hold` seconds (30); a dry run changes nothing.

        The outcome is the response's `result`: "nothing fits" is one of them, not an error. Needs the item's uid
        unless it is a dry run.
        """
        request = placement_pb.PlanRequest(
            item=to_item(item),
            read=read_options(profile, max_view_age, any_replica=False),
            dry_run=dry_run,
            attempt_id=attempt_id,
            owner_token=owner_token,
        )
        if hold is not None:
            request.hold.FromNanoseconds(round(hold * NANO))
        return await self._call(lambda to: to.placement.Plan, request)

    async def plan_batch(
        self, plans: Sequence[placement_pb.PlanRequest], *, independent: bool = False
    ) -> placement_pb.PlanBatchResponse:
        """Plan strictly one after another; one result each, in order. A failed one does not end the others.

        A dry run sees the dry runs before it in this batch, unless they are `independent`.
        """
        request = placement_pb.PlanBatchRequest(plans=plans, independent=independent)
        return await self._call(lambda to: to.placement.PlanBatch, request)

    async def reserve(
        self,
        item: ItemLike,
        candidate: pb.CandidateRef,
        *,
        hold: float | None = None,
        owner_token: str = "",
        profile: str = "",
    ) -> placement_pb.ReserveResponse:
        """Take room on that candidate for `hold` seconds (30); the same call again renews it.

        Item and candidate need their uid, as a score or filter gave them.
        """
        request = placement_pb.ReserveRequest(
            item=to_item(item), candidate=candidate, owner_token=owner_token, profile=profile
        )
        if hold is not None:
            request.hold.FromNanoseconds(round(hold * NANO))
        return await self._call(lambda to: to.placement.Reserve, request)

    async def release(self, reservation_id: str, *, owner_token: str = "") -> bool:
        """Give the room of a held reservation back; False if there was none."""
        request = placement_pb.ReleaseRequest(reservation_id=reservation_id, owner_token=owner_token)
        return (await self._call(lambda to: to.placement.Release, request)).released

    async def bind(
        self,
        what: "str | tuple[ItemLike, pb.CandidateRef]",
        *,
        attempt_id: str = "",
        owner_token: str = "",
    ) -> placement_pb.BindResponse:
        """Assign what a reservation (by id) names, or an item to a candidate, which is reserved first.

        Answers when the outcome is known. Past the deadline the write goes on being settled; calling again joins it.
        """
        request = placement_pb.BindRequest(attempt_id=attempt_id, owner_token=owner_token)
        if isinstance(what, str):
            request.reservation_id = what
        else:
            item, candidate = what
            request.target.CopyFrom(placement_pb.BindTarget(item=to_item(item), candidate=candidate))
        return await self._call(lambda to: to.placement.Bind, request)
