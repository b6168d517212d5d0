"""The methods of `berth.Client` for GroupService. They build requests; `transport` sends them.

Each call acts on a whole tree: a root group and its descendants. The members of a group are Runs or Pods.
"""

from typing import Any

from berth.client.transport import Transport, read_options, set_duration
from berth.durations import DurationLike
from berth.items import GroupLike, to_group
from berth.v1 import group_service_pb2 as group_pb


class GroupCalls(Transport):
    """One method for each RPC of GroupService."""

    async def plan_group(
        self,
        group: GroupLike,
        *,
        profile: str = "",
        max_view_age: DurationLike | None = None,
        any_replica: bool = False,
    ) -> group_pb.PlanGroupResponse:
        """Return where each member of a tree of groups would go, or why the tree does not fit. Changes nothing.

        `group` is the name or namespace/name of a PodGroup, a member, a row of `list_groups`, or the result of
        `berth.pod_group`, `berth.composite_pod_group` or `berth.inline_group`.
        """
        request = to_group(group)
        request.read.CopyFrom(read_options(profile, max_view_age, any_replica=any_replica))
        return await self._call(lambda to: to.groups.PlanGroup, request)

    async def reserve_group(
        self,
        group: GroupLike,
        *,
        hold: DurationLike | None = None,
        attempt_id: str = "",
        owner_token: str = "",
        profile: str = "",
        brief: bool = False,
    ) -> group_pb.ReserveGroupResponse:
        """Reserve capacity for a whole tree for `hold` seconds (default 30). Repeating the call restarts that time.

        `group` must include its uid. If the tree does not fit, the response's `held` is 0 and its `plan` has the
        reason. `brief` omits the tree and the reservations from the response.
        """
        request = group_pb.ReserveGroupRequest(
            **_named(group), attempt_id=attempt_id, owner_token=owner_token, brief=brief
        )
        request.read.profile = profile
        if hold is not None:
            set_duration(request, "hold", hold)
        return await self._call(lambda to: to.groups.ReserveGroup, request)

    async def bind_group(
        self, group: GroupLike, *, attempt_id: str = "", owner_token: str = ""
    ) -> group_pb.BindGroupResponse:
        """Assign the members that `reserve_group` reserved. A failed write does not raise, so check `failed`.

        The server continues the writes after the call's deadline, and a repeated call waits for the same writes.
        """
        request = group_pb.BindGroupRequest(**_named(group), attempt_id=attempt_id, owner_token=owner_token)
        return await self._call(lambda to: to.groups.BindGroup, request)

    async def release_group(self, group: GroupLike, *, owner_token: str = "") -> int:
        """Release the reservations held for a tree, and return how many there were."""
        request = group_pb.ReleaseGroupRequest(**_named(group), owner_token=owner_token)
        return (await self._call(lambda to: to.groups.ReleaseGroup, request)).released


def _named(group: GroupLike) -> dict[str, Any]:
    """Return the request field that names an existing group. Raises ValueError for an inline group."""
    request = to_group(group)
    field = request.WhichOneof("what")
    if field == "inline_group":
        raise ValueError("an inline group can only be planned: create its objects, then pass the group's name")
    return {field: getattr(request, field)} if field else {}
