"""What the pages read from: an open client, behind a cache that limits the load on the server.

Open pages refresh themselves, and each read takes the server's time from scheduling. So all requests for the same data
share one call, and a slow call is repeated less often. For example, a list of a large cluster that took 0.5 s is reused
for 15 s.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import PurePath
from typing import Any, Final, Generic, TypeVar

from berth.cli.session import Session
from berth.cli.terminal import Progress
from berth.client import Client
from berth.v1.inspection_service_pb2 import GetServerInfoResponse

T = TypeVar("T")
MIN_SECONDS: Final = 2.0
"""The shortest time between two reads of one page."""
_REST: Final = 30
"""A result is reused for this many times the duration of its read, so a page keeps the server busy 3 % of the time."""
_OBJECTS_PER_SECOND: Final = 500
"""Caps that pause at a second for this many objects, because a slow read of a small cluster is due to the network."""
_INFO_SECONDS: Final = 60.0
_MAX_RESULTS: Final = 32


@dataclass(frozen=True, slots=True)
class Reading(Generic[T]):
    """The result of a read. `at` and `until` are the monotonic times of its end and of its expiry."""

    value: T
    at: float
    until: float


class Source:
    """The cluster that the pages show.

    Attributes:
        namespace: The namespace that pages show unless the URL selects one; empty for all.
        warnings: What a direct read of Kubernetes could not list.
    """

    def __init__(
        self,
        session: Session,
        client: Client,
        *,
        namespace: str = "",
        warnings: list[str] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.session = session
        self.client = client
        self.namespace = namespace
        self.warnings = [] if warnings is None else warnings
        self.clock = clock
        self.name = ""
        """What the page header calls the cluster. Empty until `info` has been called."""
        self.read_at = clock()
        """When a snapshot was read."""
        self._reloaded = AsyncExitStack()
        """Closes the client of the latest reload."""
        self._reloading = asyncio.Lock()
        self._objects = 0
        """The number of objects in the cluster, as of the last call of `info`."""
        self._reads: OrderedDict[Hashable, asyncio.Task[Reading[Any]]] = OrderedDict()
        """The latest read of each key, running or finished. The least recently used comes first."""

    @property
    def is_live(self) -> bool:
        """Whether the cluster can change. Files and `--cluster kubernetes` are snapshots."""
        return not self.session.cluster

    @property
    def can_reload(self) -> bool:
        """Whether this is a snapshot that can be read again. Standard input (`-`) can be read only once."""
        return not self.is_live and "-" not in (self.session.cluster, *self.session.more_clusters)

    async def reload(self) -> None:
        """Read the snapshot again. If that raises EmbeddedError or BerthError, the earlier one stays."""
        async with self._reloading, AsyncExitStack() as stack:
            earlier = len(self.warnings)
            with Progress(f"reading {self.session.cluster}") as progress:
                self.client = await self.session.connect(stack, progress)
            # Keep only the warnings that the new read has appended.
            del self.warnings[:earlier]
            self._reads.clear()
            self.read_at = self.clock()
            await self.close()
            self._reloaded = stack.pop_all()

    async def close(self) -> None:
        """Close what `reload` has opened."""
        await self._reloaded.aclose()

    def session_in(self, namespace: str) -> Session:
        """Return the session with another namespace."""
        return replace(self.session, settings=replace(self.session.settings, namespace=namespace))

    async def info(self) -> GetServerInfoResponse:
        """Return the server's description. It is read rarely, because the server counts all its objects."""
        info = (await self.read("info", self.client.server_info, at_least=_INFO_SECONDS, rest=300)).value
        self._objects = sum(view.objects for view in info.views)
        is_files = self.session.cluster and self.session.kubernetes is None
        self.name = PurePath(self.session.source(info)).name if is_files else self.session.source(info)
        return info

    async def now(self) -> datetime:
        """Return the time from which ages are computed."""
        info = await self.info()
        return info.as_of.ToDatetime(UTC) if info.HasField("as_of") else datetime.now(UTC)

    async def read(
        self, key: Hashable, ask: Callable[[], Awaitable[T]], *, at_least: float = MIN_SECONDS, rest: int = _REST
    ) -> Reading[T]:
        """Return the result of `ask`. Requests with the same key share one call, and its result until it expires.

        `key` identifies the data, such as `("groups", namespace)`. The result is reused for `rest` times the duration
        of the call, and for `at_least` seconds. A failure is not reused.
        """
        task = self._reads.get(key)
        if task is None or self._has_failed_or_expired(task):
            task = asyncio.create_task(self._timed(ask, at_least, rest))
            self._reads[key] = task
            # Retrieve any exception, or asyncio would log it if every request has gone away meanwhile.
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        self._reads.move_to_end(key)
        if len(self._reads) > _MAX_RESULTS:
            self._reads.popitem(last=False)
        # A request that is cancelled must not cancel the call that other requests share.
        return await asyncio.shield(task)

    def _has_failed_or_expired(self, task: asyncio.Task[Reading[Any]]) -> bool:
        if not task.done():
            return False
        return task.exception() is not None or task.result().until <= self.clock()

    def pause_after(self, seconds: float, rest: int = _REST) -> float:
        """Return how long to wait after a read that took `seconds`."""
        # With the usual `rest`, a read of this length gives a pause of 1 s for every _OBJECTS_PER_SECOND objects.
        longest_counted_read = self._objects / _OBJECTS_PER_SECOND / _REST
        return max(rest * min(seconds, longest_counted_read), MIN_SECONDS)

    def forget(self, key: Hashable) -> None:
        """Drop a result before it expires."""
        self._reads.pop(key, None)

    async def _timed(self, ask: Callable[[], Awaitable[T]], at_least: float, rest: int) -> Reading[T]:
        began = self.clock()
        value = await ask()
        ended = self.clock()
        return Reading(value, ended, ended + max(self.pause_after(ended - began, rest), at_least))
