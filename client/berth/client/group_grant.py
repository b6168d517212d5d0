"""The RPCs with which a hold reserves, binds and releases a tree of groups. `grants` decides when to send them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import grpc
from typing_extensions import override

from berth.client.grants import Grant, candidates_by_item
from berth.client.groups import NEW_LEADER, latest_of
from berth.client.placement import item_of, not_placed_error
from berth.client.transport import KEPT
from berth.client.uids import group_with_uid, name_of
from berth.errors import BerthError
from berth.items import GroupLike
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb


@dataclass(eq=False)
class GroupGrant(Grant[group_pb.BindGroupResponse]):
    """The reservations of the members of one tree. `named` is the group or the member that the caller has named."""

    named: GroupLike
    _group: group_pb.PlanGroupRequest = field(init=False)
    """The same group or member with its UID, by which every call names the tree."""
    _results: group_pb.BindGroupResponse = field(init=False, default_factory=group_pb.BindGroupResponse)
    """The last result of each member in all binds. A later response omits a member that was refused for good."""

    @override
    async def bind(self) -> group_pb.BindGroupResponse:
        bound = await super().bind()
        self._results = latest_of([*self._results.members, *bound.members])
        return bound

    @override
    def raise_if_partly_bound(self) -> None:
        failures = [member.failure for member in self._results.members if member.HasField("failure")]
        if not failures:
            return
        error = BerthError.from_failure(failures[0])
        message = f"{len(failures)} of {len(self._results.members)} members are not bound: {error}"
        error.metadata.pop(KEPT, None)  # the hold has ended
        if not error.passing:
            error.metadata.setdefault("cause", "BindFailed")  # as for a single item
        raise BerthError(error.code, message, reason=error.reason, metadata=error.metadata)

    async def _identify(self, *, will_wait: bool) -> None:  # noqa: ARG002 - a group can always wait
        self._group = await group_with_uid(self.client, self.named)
        self._name = name_of(self._group)

    def _accept(self, reservations: Sequence[pb.Reservation]) -> None:
        super()._accept(reservations)
        if not self._group.HasField("member"):
            return
        # The caller has named the gang by one of its Pods, which a Job may have replaced during the wait. In that
        # case, name the gang by a Pod that has a place.
        members = [item_of(reservation) for reservation in reservations]
        member_uids = [_uid_of(member) for member in members]
        if _uid_of(self._group.member) not in member_uids:
            self._group = group_pb.PlanGroupRequest(member=members[0])

    async def _reserve(self) -> Sequence[pb.Reservation]:
        answer = await self.client.reserve_group(self._group, **self._reserve_options)
        if answer.held:  # the number of reserved members
            return list(answer.reservations)
        verdict = answer.plan.verdict
        if verdict.code == pb.VERDICT_CODE_PLACED:
            raise not_placed_error("AlreadyAssigned", f"the group of {self._name} is already placed.")
        error = not_placed_error(verdict.reason, answer.plan.message)
        if verdict.code == pb.VERDICT_CODE_INVALID and verdict.invalid_fields:
            # The reason only says that members are missing. The field tells `try_later` that they will not come.
            error.metadata["field"] = verdict.invalid_fields[0].field
        raise error

    async def _wait_for_reservation(self, seconds: float) -> placement_pb.WaitForReservationResponse:
        return await self.client.wait_for_reservation(
            self._group,
            wait=seconds,
            hold=self.hold,
            owner_token=self.owner_token,
            scope=placement_pb.WAIT_SCOPE_GROUP,
            known_reason=self._wait_reason,
        )

    async def _bind(self) -> group_pb.BindGroupResponse:
        bound = await self.client.bind_group(self._group, owner_token=self.owner_token)

        # A new leader that has not inherited the hold raises no error, but lists only the members that were already
        # running. Turn that into "not found", after which `Grant.bind` renews and tries again.
        reserved_uids = candidates_by_item(self.reservations).keys()
        if not any(member.item.uid in reserved_uids for member in bound.members):
            raise BerthError(grpc.StatusCode.NOT_FOUND, "the group has no hold.", reason="UNKNOWN_RESERVATION")

        if any(member.failure.metadata.get("cause") == NEW_LEADER for member in bound.members):
            return await self._bind_the_rest(bound)
        return bound

    async def _bind_the_rest(self, bound: group_pb.BindGroupResponse) -> group_pb.BindGroupResponse:
        """Reserve and bind the members whose reservations were lost in a failover between two tries of BindGroup.

        Return `bound`, the result so far, if their places are no longer free.
        """
        try:
            if not await self._reserve_again():
                return bound
        except BerthError:
            return bound  # the caller must still learn which members are bound
        rest = await self.client.bind_group(self._group, owner_token=self.owner_token)
        return latest_of([*bound.members, *rest.members])

    async def _release(self) -> None:
        await self.client.release_group(self._group, owner_token=self.owner_token, only_own=True)

    async def _release_by_name(self) -> None:
        await self._release()  # ReleaseGroup always names the group, and never needs an ID


def _uid_of(item: pb.Item) -> str:
    return item.pod.uid or item.run.uid  # only one of the two is set
