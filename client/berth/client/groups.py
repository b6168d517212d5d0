"""The methods of `berth.Client` for GroupService. They build requests; `transport` sends them."""

from typing import Any

from berth.client.transport import NANO, Transport, read_options
from berth.items import GroupLike, to_group
from berth.v1 import group_service_pb2 as group_pb


class GroupCalls(Transport):
    """One method for each RPC of GroupService."""

    async def plan_group(
        self, group: GroupLike, *, profile: str = "", max_view_age: float | None = None, any_replica: bool = False
    ) -> group_pb.PlanGroupResponse:
        """Say where every member of a whole tree of groups would go, and what is in its way. Changes nothing.

        `group`: name or namespace/name of a PodGroup, a member, a row of `list_groups`, or what `berth.pod_group`,
        `berth.composite_pod_group` or `berth.inline_group` gives.
        """
        request = to_group(group)
        request.read.CopyFrom(read_options(profile, max_view_age, any_replica=any_replica))
        return await self._call(lambda to: to.groups.PlanGroup, request)

    async def reserve_group(
        self,
        group: GroupLike,
        *,
        hold: float | None = None,
        attempt_id: str = "",
        owner_token: str = "",
        profile: str = "",
        brief: bool = False,
    ) -> group_pb.ReserveGroupResponse:
        """Hold room for a whole tree for `hold` seconds (30); the same call again renews it. The group needs its uid.

        `held` is 0 if it does not fit, and `plan` says why. `brief`: leave out the tree and the reservations.
        """
        request = group_pb.ReserveGroupRequest(
            **_named(group), attempt_id=attempt_id, owner_token=owner_token, brief=brief
        )
        request.read.profile = profile
        if hold is not None:
            request.hold.FromNanoseconds(round(hold * NANO))
        return await self._call(lambda to: to.groups.ReserveGroup, request)

    async def bind_group(
        self, group: GroupLike, *, attempt_id: str = "", owner_token: str = ""
    ) -> group_pb.BindGroupResponse:
        """Assign the members that `reserve_group` holds room for. Check `failed`: a failed write raises nothing.

        The writes go on past the deadline; calling again joins them.
        """
        request = group_pb.BindGroupRequest(**_named(group), attempt_id=attempt_id, owner_token=owner_token)
        return await self._call(lambda to: to.groups.BindGroup, request)

    async def release_group(self, group: GroupLike, *, owner_token: str = "") -> int:
        """Give the hold of a tree back; return how many members it had, 0 if there was none."""
        request = group_pb.ReleaseGroupRequest(**_named(group), owner_token=owner_token)
        return (await self._call(lambda to: to.groups.ReleaseGroup, request)).released


def _named(group: GroupLike) -> dict[str, Any]:
    """Return the field of a request that names a group of the cluster. Raises ValueError for an inline group."""
    request = to_group(group)
    field = request.WhichOneof("what")
    if field == "inline_group":
        raise ValueError("an inline group can only be planned: create its objects, and name it")
    return {field: getattr(request, field)} if field else {}
