"""The methods of `berth.Client` for PlacementService. They build requests; `transport` sends them.

An item is a Run or a Pod. A candidate is where an item can go: a Runtime Pod for a Run, a Node for a Pod.
"""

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
        """Report whether each candidate can take the item and, if not, why. Changes nothing."""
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
        """Rank the feasible or named candidates, and report which one `plan` would choose. Changes nothing."""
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
        """Choose a candidate for the item and reserve capacity for `hold` seconds (default 30).

        Read the result with `berth.outcome`; "nothing fits" is a result, not an error. The item needs its uid, except
        in a dry run, which changes nothing.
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
        """Run plans in order and return one result for each. A failed plan does not stop the others.

        A dry run sees the placements of earlier dry runs in the batch, unless `independent` is set.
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
        """Reserve capacity on a candidate for `hold` seconds (default 30). Repeating the call restarts that time.

        Both the item and the candidate must include their uid. `score` and `filter` return the candidate's uid.
        """
        request = placement_pb.ReserveRequest(
            item=to_item(item), candidate=candidate, owner_token=owner_token, profile=profile
        )
        if hold is not None:
            request.hold.FromNanoseconds(round(hold * NANO))
        return await self._call(lambda to: to.placement.Reserve, request)

    async def release(self, reservation_id: str, *, owner_token: str = "") -> bool:
        """Release a held reservation. Return False if it did not exist."""
        request = placement_pb.ReleaseRequest(reservation_id=reservation_id, owner_token=owner_token)
        return (await self._call(lambda to: to.placement.Release, request)).released

    async def bind(
        self,
        what: "str | tuple[ItemLike, pb.CandidateRef]",
        *,
        attempt_id: str = "",
        owner_token: str = "",
    ) -> placement_pb.BindResponse:
        """Assign an item. `what` is a reservation ID, or an (item, candidate) pair to reserve and then bind.

        Returns when the outcome is known. The server continues the write after the deadline, and a repeated call waits
        for the same write.
        """
        request = placement_pb.BindRequest(attempt_id=attempt_id, owner_token=owner_token)
        if isinstance(what, str):
            request.reservation_id = what
        else:
            item, candidate = what
            request.target.CopyFrom(placement_pb.BindTarget(item=to_item(item), candidate=candidate))
        return await self._call(lambda to: to.placement.Bind, request)
