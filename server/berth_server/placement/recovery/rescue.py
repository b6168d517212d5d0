"""Takes back assignments to candidates that were gone before anybody began.

Whoever executes items claims them on the candidate that they were assigned to. When that is gone first, nobody will:
the item would stay assigned for ever. The write carries the version that was seen, so a claim that comes after all and
this write exclude each other. What others have begun is theirs to repair.
"""

import asyncio
from collections.abc import Iterator
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.objects.item import Item
from berth_server.placement.context.api_client import ApiClient
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry

PATIENCE_SECONDS: Final = 60.0
"""For a view of candidates that lags behind that of items, and for whoever repairs it by hand."""
MOST_AT_ONCE: Final = 16
"""Writes under way. A Node that goes may take hundreds of items with it, and assignments come first."""
REASON: Final = "CandidateGone"


def lost(reader: Reader) -> Iterator[Item]:
    """Yield the items that are assigned to a candidate which is gone, and that nobody has begun.

    Costs with the number of candidates, not of items.
    """
    state = reader.state
    for candidate in state.occupancy.ledger.candidates():
        if candidate in state.candidates:
            continue
        for uid in state.occupancy.ledger.items_on(candidate):
            item = state.items.get(uid)
            if item is not None and item.assigned_uid == candidate and reader.kind(item).is_unclaimed(item):
                yield item
    for uid in state.occupancy.unresolved():
        item = state.items[uid]
        if item.assigned_name and reader.kind(item).is_unclaimed(item) and reader.kind(item).unassigned(REASON, ""):
            yield item


class Rescuer:
    """Looks when it is told to, every few seconds. Belongs to one event loop; writes only where this process leads."""

    def __init__(self, reader: Reader, api: ApiClient, telemetry: Telemetry) -> None:
        self._reader = reader
        self._api = api
        self._telemetry = telemetry
        self._since: dict[str, float] = {}
        """Item UID -> when it was first seen to be lost, in monotonic seconds."""
        self._writes: dict[str, asyncio.Task[None]] = {}

    def look(self) -> None:
        """Take back what has been lost for long enough."""
        now = self._reader.clock.monotonic()
        found = list(lost(self._reader))
        self._since = {item.uid: self._since.get(item.uid, now) for item in found}
        if not self._reader.replica.leader:
            return
        complete_at = now - self._reader.view_age()
        for item in found:
            if len(self._writes) >= MOST_AT_ONCE:
                return
            since = self._since[item.uid]
            # Time alone proves nothing: while the API server is away, a candidate may be new and not yet in the view.
            if now >= since + PATIENCE_SECONDS and complete_at >= since and item.uid not in self._writes:
                self._writes[item.uid] = asyncio.create_task(self._take_back(item), name=f"rescue {item.uid}")

    async def drain(self) -> None:
        """Wait until no write is under way."""
        while self._writes:
            await asyncio.wait(list(self._writes.values()))

    async def _take_back(self, item: Item) -> None:
        kind = self._reader.kind(item)
        try:
            write = kind.unassigned(REASON, f"{item.assigned_name} was gone before it began")
            if write is None:
                return
            await self._api.write(item, write)
        except (ConflictError, NotFoundError):
            # It was claimed, moved or deleted. If it was something else, the next look finds it again.
            return
        except KubeError as error:
            self._telemetry.log.warning("a lost assignment was not taken back", run_uid=item.uid, reason=str(error))
        else:
            self._telemetry.log.warning("a lost assignment was taken back", run_uid=item.uid, namespace=item.namespace)
        finally:
            self._writes.pop(item.uid, None)
