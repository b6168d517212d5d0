"""Implements the `Placing` interface over gRPC, so that the driver can run without access to the cluster.

The driver is the loop that pops, plans and binds items. Results contain only the fields that the driver reads. While no
server responds, `pop` waits and retries. If this process does not finish an item that it popped, the server requeues
the item when its lease expires.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import grpc
from typing_extensions import override

import berth
from berth.items import GroupLike
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1 import resources_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import GroupDecided, Placing
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    ExistingItem,
    GroupRef,
    PlanRequest,
    ReserveGroupRequest,
    existing,
)
from berth_server.api.results import PoppedItem
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.observability.logging import Log
from berth_server.rpc.codec.manifest import POD, RUN

PAUSES: Final = (1.0, 2.0, 5.0, 10.0)
"""The seconds between retries while no server responds. The last value repeats."""
_REASONS_BY_NAME: Final = {reason.value: reason for reason in Reason}
_PERMANENT: Final = {Reason.UNAUTHENTICATED, Reason.PERMISSION_DENIED, Reason.INVALID_FIELD}
"""Errors that a retry cannot fix."""


class _Decided(Frozen):
    """The part of a Plan's result that the driver reads. Implements `ports.Decided`."""

    reservation_id: str


class RemotePlacing(Placing):
    """Implements `ports.Placing` over an open client. Belongs to one event loop."""

    def __init__(self, client: berth.Client, clock: Clock, log: Log, *, lease: float) -> None:
        """`lease` is the number of seconds after which the server requeues an item that was popped but not finished."""
        self._client = client
        self._clock = clock
        self._log = log
        self._lease = lease

    @override
    async def pop(self, *, max_items: int, wait: float) -> Sequence[PoppedItem]:
        """Retries until a server responds. Raises PlacementError if a retry cannot help."""
        tries = 0
        while True:
            try:
                popped = await self._client.pop(max_items=max_items, wait=wait, lease=self._lease)
            except berth.BerthError as error:
                failure = _failure(error)
                if failure.reason in _PERMANENT:
                    raise failure from None
                if not tries:
                    self._log.info("cannot pop from the server; retrying", reason=str(error))
                elif tries == len(PAUSES):  # a change of leader would be over by now
                    self._log.warning("still cannot pop from the server; retrying", reason=str(error))
                await asyncio.sleep(PAUSES[min(tries, len(PAUSES) - 1)])
                tries += 1
            else:
                until = self._clock.monotonic() + self._lease
                return [_popped(item, until) for item in popped]

    @override
    async def plan(self, request: PlanRequest) -> _Decided:
        try:
            answer = await self._client.plan(
                # A driver plans only items of the cluster, never manifests.
                _item(existing(request.item)),
                attempt_id=request.attempt_id,
                owner_token=request.owner,
            )
        except berth.BerthError as error:
            raise _failure(error) from None
        # At most one of the two is set. The ID is empty if the item does not fit.
        return _Decided(answer.reserved.id or answer.already_reserved.id)

    @override
    async def bind(self, request: BindRequest) -> object:
        """Supports only binding by reservation ID, which is all that a driver uses."""
        assert isinstance(request.what, str)
        return await _bind_until_answered(
            partial(self._client.bind, request.what, attempt_id=request.attempt_id, owner_token=request.owner)
        )

    @override
    async def reserve_group(self, request: ReserveGroupRequest) -> GroupDecided:
        try:
            # `brief` leaves out the explanation, which the driver does not read.
            return await self._client.reserve_group(
                _group(request.what), attempt_id=request.attempt_id, owner_token=request.owner, brief=True
            )
        except berth.BerthError as error:
            raise _failure(error) from None

    @override
    async def bind_group(self, request: BindGroupRequest) -> object:
        group = _group(request.what)
        return await _bind_until_answered(
            partial(self._client.bind_group, group, attempt_id=request.attempt_id, owner_token=request.owner)
        )

    @override
    async def done(self, attempt_id: str) -> None:
        try:
            await self._client.done(attempt_id)
        except berth.BerthError as error:
            raise _failure(error) from None


async def _bind_until_answered(bind: Callable[[], Awaitable[object]]) -> object:
    """Call `bind` again each time that its deadline expires. A repeated call waits for the same writes.

    Giving up would lead the driver to call Done, which loses the outcome, and releases the members not yet bound.
    """
    is_repeat = False
    while True:
        try:
            return await bind()
        except berth.BerthError as error:
            if is_repeat and error.reason == Reason.UNKNOWN_RESERVATION.value:
                return None  # the writes ended between the two calls, and the server has recorded how
            if error.code is not grpc.StatusCode.DEADLINE_EXCEEDED:
                raise _failure(error) from None
        is_repeat = True


def _popped(item: queue_pb.PoppedItem, until: float) -> PoppedItem:
    """Convert a popped item or root group from protobuf. `until` is the end of its lease, in monotonic seconds."""
    for kind, root in ((POD_GROUP, item.pod_group), (COMPOSITE_POD_GROUP, item.composite_pod_group)):
        # Protobuf returns an empty message for a field that is not set.
        if root.uid:
            named = ExistingItem(kind, root.namespace, root.name, root.uid)
            return PoppedItem(item.attempt_id, named, item.attempt, until, is_group=True)
    kind = RUN if item.item.WhichOneof("item") == "run" else POD
    key = item.item.run if kind == RUN else item.item.pod
    named = ExistingItem(kind, key.namespace, key.name, key.uid)
    return PoppedItem(item.attempt_id, named, item.attempt, until, is_independent=item.independent)


def _item(item: ExistingItem) -> pb.Item:
    key = pb.ObjectKey(namespace=item.namespace, name=item.name, uid=item.uid)
    return pb.Item(run=key) if item.kind == RUN else pb.Item(pod=key)


def _group(root: GroupRef | ExistingItem) -> GroupLike:
    named = berth.pod_group if root.kind == POD_GROUP else berth.composite_pod_group
    return named(root.name, namespace=root.namespace, uid=root.uid)


def _failure(error: berth.BerthError) -> PlacementError:
    """Convert an SDK error to a PlacementError. A transport error, which has no known reason, becomes NO_LEADER."""
    reason = _REASONS_BY_NAME.get(error.reason, Reason.NO_LEADER)
    return PlacementError(reason, error.message, metadata=error.metadata)
