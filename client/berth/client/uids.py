"""Looks up the UID of an item or a group that the caller has only named, as in `client.hold("team-a/train-7")`.

Every call that reserves needs the UID. To learn it, this module sends a dry run with a wrong UID. The server refuses
that before it evaluates anything, and its error contains the right UID. This needs no right to list.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from berth.client.groups import GroupCalls, named_group
from berth.client.placement import PlacementCalls
from berth.client.transport import Transport
from berth.errors import AbortedError, BerthError
from berth.items import GroupLike, ItemLike, to_group, to_item
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import resources_pb2 as pb

_WATCH_LAG_SECONDS: Final = 1.0
"""How long "not found" is retried. The server's watch may not have shown an object that was created a moment ago."""


async def item_with_uid(client: PlacementCalls, item: ItemLike) -> pb.Item:
    """Return a copy of `item` with the UID that its name has now. A manifest, or an item with a UID, is unchanged."""
    named = pb.Item()
    named.CopyFrom(to_item(item))
    await _fill_in_uid(client, _key_of(named), lambda: client.plan(named, dry_run=True))
    return named


async def group_with_uid(client: GroupCalls, group: GroupLike) -> group_pb.PlanGroupRequest:
    """Like `item_with_uid`, for a group or a member. Raises ValueError for an inline group."""
    named = to_group(group)
    for field in named_group(named):  # at most one field
        key = _key_of(named.member) if field == "member" else getattr(named, field)
        await _fill_in_uid(client, key, lambda: client.plan_group(named))
    return named


def _key_of(item: pb.Item) -> pb.ObjectKey:
    return item.pod if item.HasField("pod") else item.run


async def _fill_in_uid(client: Transport, key: pb.ObjectKey, dry_run: Callable[[], Awaitable[object]]) -> None:
    """Fill in `key.uid` if it is missing. `dry_run` must send the request that contains `key`."""
    if key.uid or not key.name:
        return
    key.uid = "unknown"  # wrong on purpose

    async def read_uid() -> None:
        try:
            await client._repeat(dry_run)  # noqa: SLF001 - this read is a part of a call that reserves
        except AbortedError as error:  # the expected refusal
            key.uid = error.metadata["uid"]

    await repeat_until_seen(read_uid)


async def repeat_until_seen(call: Callable[[], Awaitable[None]]) -> None:
    """Repeat a call for a moment while the server knows no object of that name, or only an earlier one."""
    until = time.monotonic() + _WATCH_LAG_SECONDS
    while True:
        try:
            return await call()
        except BerthError as error:
            if error.reason not in ("UNKNOWN_ITEM", "STALE_ITEM") or time.monotonic() > until:
                raise
        await asyncio.sleep(_WATCH_LAG_SECONDS / 10)


def name_of(named: pb.Item | group_pb.PlanGroupRequest) -> str:
    """Return NAMESPACE/NAME for an item, a group or a member."""
    if isinstance(named, pb.Item):
        key = _key_of(named)
    elif named.HasField("member"):
        key = _key_of(named.member)
    else:
        key = named.pod_group if named.HasField("pod_group") else named.composite_pod_group
    return f"{key.namespace or 'default'}/{key.name}"
