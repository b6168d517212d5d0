"""The methods of `berth.Client` for GroupService. They build requests; `transport` sends them.

Each call acts on a whole tree: a root group and its descendants. The members of a group are Runs or Pods.

Only `bind_group` takes more than one call. Its response has a result for each member, and the server may keep the
reservation of a member whose write has failed. BindGroup is then repeated until no such member is left, the deadline is
near, or the reservations turn out to have ended. The caller gets the latest result of each member.
"""

import time
from collections.abc import Iterable
from itertools import count
from typing import Any, Final

import grpc

from berth.client.transport import KEPT, Transport, pause_before_retry, read_options, set_duration
from berth.durations import DurationLike
from berth.errors import AbortedError, BerthError, NotFoundError
from berth.items import GroupLike, to_group
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb

NEW_LEADER: Final = "NewLeader"
"""The `cause` of an error for a reservation that the current leader has not inherited from the previous one."""
_NOT_RESERVED: Final = placement_pb.Failure(
    code=grpc.StatusCode.NOT_FOUND.value[0],  # the value is (number, name)
    reason="UNKNOWN_RESERVATION",
    message="it is not bound, and its reservation has ended: if it still exists, reserve the group again.",
)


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
        return await self._call(lambda stubs: stubs.groups.PlanGroup, request)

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
        """Reserve capacity for the members of a tree of groups. Repeating the call restarts the time of `hold`.

        `group` must include its uid. If the tree does not fit, nothing is reserved: the response's `held` is 0, and its
        `plan` has the reason. `brief` omits the tree and the reservations from the response.
        """
        request = group_pb.ReserveGroupRequest(
            **named_group(group), attempt_id=attempt_id, owner_token=owner_token, brief=brief
        )
        request.read.profile = profile
        if hold is not None:
            set_duration(request, "hold", hold)
        return await self._write(lambda stubs: stubs.groups.ReserveGroup, request)

    async def bind_group(
        self, group: GroupLike, *, attempt_id: str = "", owner_token: str = ""
    ) -> group_pb.BindGroupResponse:
        """Assign the members that `reserve_group` reserved. A failed write does not raise, so check `failed`.

        The server continues the writes after the call's deadline, and a repeated call waits for the same writes. If the
        write of a member fails but its reservation stays, the member is tried again within the deadline.
        """
        request = group_pb.BindGroupRequest(**named_group(group), attempt_id=attempt_id, owner_token=owner_token)
        until = time.monotonic() + self._deadline
        response = await self._write(lambda stubs: stubs.groups.BindGroup, request)
        return latest_of(await self._retry_kept_members(request, response, until))

    async def _retry_kept_members(
        self, request: group_pb.BindGroupRequest, first_response: group_pb.BindGroupResponse, until: float
    ) -> Iterable[group_pb.MemberBinding]:
        """Repeat BindGroup while a member is kept, and return the latest result of each member.

        A failed call raises nothing, because the caller must still learn which members are bound.
        """
        members_by_uid = {member.item.uid: member for member in first_response.members}
        for tries in count(1):
            if not any(is_kept(member) for member in members_by_uid.values()):
                break
            if not await pause_before_retry(until, tries, self._closed):
                break  # the deadline leaves no time, or the client is closed

            try:
                response = await self._send(lambda stubs: stubs.groups.BindGroup, request, until)
            except BerthError as error:
                if self._is_worth_repeating(error):
                    continue
                if isinstance(error, AbortedError | NotFoundError):  # the hold has ended
                    _fail_kept_members(members_by_uid.values(), _failure_of(error))
                break

            for member in response.members:
                members_by_uid[member.item.uid] = member
            if all(member.bound.outcome == placement_pb.BIND_OUTCOME_ALREADY_BOUND for member in response.members):
                # The response omits the members that were still reserved, so their reservations have ended.
                _fail_kept_members(members_by_uid.values(), _NOT_RESERVED)
                break
        return members_by_uid.values()

    async def release_group(self, group: GroupLike, *, owner_token: str = "", only_own: bool = False) -> int:
        """Release the reservations held for a tree, and return how many there were.

        A caller with the right to delete reservations also releases another owner's, unless `only_own` is set.
        """
        request = group_pb.ReleaseGroupRequest(**named_group(group), owner_token=owner_token, only_own=only_own)
        return (await self._write(lambda stubs: stubs.groups.ReleaseGroup, request)).released


def is_kept(member: group_pb.MemberBinding) -> bool:
    """Return True if the bind of a member has failed, but the server has kept its reservation for another try."""
    return KEPT in member.failure.metadata


def latest_of(members: Iterable[group_pb.MemberBinding]) -> group_pb.BindGroupResponse:
    """Return a response with the last result of each member."""
    latest_by_uid = {member.item.uid: member for member in members}
    failed = [member for member in latest_by_uid.values() if member.HasField("failure")]
    return group_pb.BindGroupResponse(members=latest_by_uid.values(), failed=len(failed))


def _fail_kept_members(members: Iterable[group_pb.MemberBinding], failure: placement_pb.Failure) -> None:
    """Give a final failure to each member that was marked as still reserved. Changes the members in place."""
    for member in filter(is_kept, members):
        member.failure.CopyFrom(failure)


def _failure_of(error: BerthError) -> placement_pb.Failure:
    """Convert the error of a whole BindGroup call to the failure of one member."""
    metadata = dict(error.metadata)
    if error.reason == "UNKNOWN_RESERVATION":
        metadata.setdefault("cause", NEW_LEADER)  # the leader that had the hold would know how it ended
    number, _name = error.code.value
    return placement_pb.Failure(code=number, reason=error.reason, message=error.message, metadata=metadata)


def named_group(group: GroupLike) -> dict[str, Any]:
    """Return the keyword argument that names an existing group in a request, such as `{"member": item}`.

    Raises ValueError for an inline group, which is only described in a request and does not exist in the cluster.
    """
    request = to_group(group)
    field = request.WhichOneof("what")
    if field == "inline_group":
        raise ValueError("an inline group can only be planned: create its objects, then pass the group's name")
    return {field: getattr(request, field)} if field else {}
