"""An empty store, for tests that pass listings and events to the ingest themselves."""

from collections.abc import AsyncIterator, Mapping
from typing import Any

from berth_server.api.ports import Listing, NotFoundError, ObjectRef, WatchEvent
from berth_server.objects.resources import Identity, Resource
from berth_server.objects.writes import ObjectWrite


class DeafStore:
    """Empty, silent and read-only."""

    async def list(self, kind: str) -> AsyncIterator[Listing]:
        yield Listing(kind, 0, ())

    async def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        events: tuple[WatchEvent, ...] = ()
        for event in events:
            yield event

    def age(self, kind: str) -> float:
        return 0.0

    async def read(self, ref: ObjectRef) -> Resource:
        raise NotFoundError(f"{ref} is not there")

    async def patch_status(self, ref: ObjectRef, status: Mapping[str, Any], *, version: int) -> Resource:
        raise AssertionError(f"nobody writes {ref} in this test")

    async def apply(self, write: ObjectWrite) -> Identity:
        raise AssertionError(f"nobody writes {write.title} in this test")

    async def minor_version(self) -> int:
        return 38

    async def dry_run_bind(self, ref: ObjectRef, target: str) -> None:
        raise AssertionError(f"nobody binds {ref} to {target} in this test")

    async def bind(self, ref: ObjectRef, target: str, *, version: int) -> None:
        raise AssertionError(f"nobody binds {ref} to {target} in this test")
