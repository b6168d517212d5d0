"""The methods of `berth.Client` for GroupService. They build requests; `transport` sends them."""

from berth.client.transport import Transport, read_options
from berth.items import GroupLike, to_group
from berth.v1 import group_service_pb2 as group_pb


class GroupCalls(Transport):
    """One method for each RPC of GroupService."""

    async def plan_group(
        self, group: GroupLike, *, profile: str = "", max_view_age: float | None = None, any_replica: bool = False
    ) -> group_pb.PlanGroupResponse:
        """Say where every member of a whole tree of groups would go, and what is in its way. Changes nothing.

        `group`: name or namespace/name of a PodGroup, a member, or what `berth.composite_pod_group` gives.
        """
        request = to_group(group)
        request.read.CopyFrom(read_options(profile, max_view_age, any_replica=any_replica))
        return await self._call(lambda to: to.groups.PlanGroup, request)
