"""The part of placement that a driver needs, over a channel: the same driver, with no access to the cluster.

Items are named as the server named them, and what comes back is what the driver looks at. While nobody answers, `pop`
waits and tries again: whatever this process had taken is given back by the server when its leases end.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import grpc

import berth
from berth.items import GroupLike
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1 import resources_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import GroupDecided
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
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.observability.logging import Log
from berth_server.rpc.codec.manifest import POD, RUN

PAUSES: Final = (1.0, 2.0, 5.0, 10.0)
"""Seconds between tries while nobody answers; the last one goes on."""
_KNOWN: Final = {reason.value: reason for reason in Reason}
_WRONG: Final = {Reason.UNAUTHENTICATED, Reason.PERMISSION_DENIED, Reason.INVALID_FIELD}
"""What no waiting mends."""


@dataclass(frozen=True, slots=True)
class _Decided:
    """Implements `ports.Decided`."""

    reservation_id: str


class RemotePlacing:
    """Implements `ports.Placing` over an open client. Belongs to one event loop."""

    def __init__(self, client: berth.Client, clock: Clock, log: Log, *, lease: float) -> None:
        """`lease`: seconds after which the server gives an attempt to somebody else."""
        self._client = client
        self._clock = clock
        self._log = log
        self._lease = lease

    async def pop(self, *, max_items: int, wait: float) -> Sequence[PoppedItem]:
        """See ports.Placing. Tries for as long as nobody answers; raises PlacementError for what that does not mend."""
        tries = 0
        while True:
            try:
                popped = await self._client.pop(max_items=max_items, wait=wait, lease=self._lease)
            except berth.BerthError as error:
                failure = _failure(error)
                if failure.reason in _WRONG:
                    raise failure from None
                if not tries:
                    self._log.warning("waiting for a server that hands out work", reason=str(error))
                await asyncio.sleep(PAUSES[min(tries, len(PAUSES) - 1)])
                tries += 1
            else:
                until = self._clock.monotonic() + self._lease
                return [_popped(each, until) for each in popped]

    async def plan(self, request: PlanRequest) -> _Decided:
        """See ports.Placing."""
        try:
            answer = await self._client.plan(
                _item(existing(request.item)), attempt_id=request.attempt_id, owner_token=request.owner
            )
        except berth.BerthError as error:
            raise _failure(error) from None
        return _Decided(answer.reserved.id or answer.already_reserved.id)

    async def bind(self, request: BindRequest) -> object:
        """See ports.Placing. By reservation alone, as a driver does."""
        assert isinstance(request.what, str)
        try:
            return await self._client.bind(request.what, attempt_id=request.attempt_id, owner_token=request.owner)
        except berth.BerthError as error:
            raise _failure(error) from None

    async def reserve_group(self, request: ReserveGroupRequest) -> GroupDecided:
        """See ports.Placing."""
        try:
            return await self._client.reserve_group(
                _group(request.what), attempt_id=request.attempt_id, owner_token=request.owner, brief=True
            )
        except berth.BerthError as error:
            raise _failure(error) from None

    async def bind_group(self, request: BindGroupRequest) -> object:
        """See ports.Placing. Asks again until the attempt is over: Done would give back what is not yet written."""
        while True:
            try:
                return await self._client.bind_group(
                    _group(request.what), attempt_id=request.attempt_id, owner_token=request.owner
                )
            except berth.BerthError as error:
                if error.code is not grpc.StatusCode.DEADLINE_EXCEEDED:
                    raise _failure(error) from None

    async def done(self, attempt_id: str) -> None:
        """See ports.Placing."""
        try:
            await self._client.done(attempt_id)
        except berth.BerthError as error:
            raise _failure(error) from None


def _popped(item: queue_pb.PoppedItem, until: float) -> PoppedItem:
    for kind, root in ((POD_GROUP, item.pod_group), (COMPOSITE_POD_GROUP, item.composite_pod_group)):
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
    """Return what the server said; of the way to it: that nobody leads there, as far as can be seen from here."""
    reason = _KNOWN.get(error.reason, Reason.NO_LEADER)
    return PlacementError(reason, error.message, metadata=error.metadata)
