"""Lets a caller reserve for a Pod right after it has created it.

Kubernetes makes the claims of a Pod's templates a moment after the Pod, and until then no Node fits. The queue tries
the driver's Pods again when the claims arrive. A caller's own call has only one try, so it waits for them first.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ExistingItem, GroupRef, ItemRef, ReadOptions
from berth_server.kinds.pod.unmade_claims import unmade_claims
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees

MAX_WAIT_SECONDS: Final = 2.0
"""The longest wait. `Reader.wait_limit` shortens it to half of the time that the call has left."""


class ClaimCreationWaiter:
    """Waits briefly for claims that are still being made."""

    def __init__(self, reader: Reader, holds: GroupHolds) -> None:
        self._reader = reader
        self._holds = holds
        self._trees = Trees(reader)
        self._changed = asyncio.Event()

    def updated(self, _change: Update) -> None:
        """Wake the waiting calls, so that they look for their claims again. Subscribe this to `Ingest`."""
        self._changed.set()

    async def wait_for_item(self, ref: ItemRef, read: ReadOptions) -> None:
        """Wait for the claims of one item. Raises the PlacementErrors of `Reader.locate`."""
        # Nothing is reserved for a manifest, or for an item that is named without its UID.
        if isinstance(ref, ExistingItem) and ref.uid:
            item = await self._reader.locate(ref, read)
            await self._wait_for_claims([item], read)

    async def wait_for_tree(self, what: GroupRef | ExistingItem, read: ReadOptions) -> None:
        """Wait for the claims of all members of a tree. Raises the PlacementErrors of `Trees.find`."""
        group = await self._trees.find(what, read)
        root = self._trees.root(group)
        if root is not None:
            await self._wait_for_claims(self._holds.members(root), read)

    @contextmanager
    def transient_while_claims_are_missing(self, ref: ExistingItem) -> Iterator[None]:
        """Mark a filter's rejection as temporary if the item still lacks a claim. The SDK then repeats the call."""
        try:
            yield
        except PlacementError as error:
            # Only the error of a filter names a plugin.
            is_rejection = error.reason is Reason.RESERVATION_CONFLICT and "plugin" in error.metadata
            if is_rejection and self._lacks_claim(ref.uid):
                error.mark_passing()
            raise

    async def _wait_for_claims(self, items: list[Item], read: ReadOptions) -> None:
        """Wait until no item lacks a claim. If the time is up first, return without an error."""
        uids_lacking_claims = [item.uid for item in items if self._lacks_claim(item.uid)]
        if not uids_lacking_claims:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(self._reader.wait_limit(read, MAX_WAIT_SECONDS)):
                for uid in uids_lacking_claims:
                    await self._wait_until_claims_exist(uid)

    async def _wait_until_claims_exist(self, uid: str) -> None:
        while self._lacks_claim(uid):
            self._changed.clear()
            await self._changed.wait()

    def _lacks_claim(self, uid: str) -> bool:
        """Whether a waiting item lacks a claim that Kubernetes has yet to make, of a kind that Berth watches."""
        state = self._reader.state
        item = state.items.get(uid)
        if item is None or not is_waiting(item) or uid in state.reserved:
            return False
        return any(kind in self._reader.kinds.followed for kind in unmade_claims(state, item))
