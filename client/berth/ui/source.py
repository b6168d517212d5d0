"""What the pages read from: an open client, behind a cache that limits the load on the server.

Open pages refresh themselves, and each read takes the server's time from scheduling. So all requests for the same data
share one call, and a slow call is repeated less often. For example, a list of a large cluster that took 0.5 s is reused
for 15 s. That time is the *pause*. A small cluster gets a shorter one: see `Source.pause_after`.

The cluster is either read live from a running server, or is a *snapshot* that was read once from files or from
Kubernetes. A snapshot changes only when the user reloads it, which replaces the client and empties the cache.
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

from berth.cli.connection.session import Session
from berth.cli.output.terminal import Progress
from berth.client import Client
from berth.v1.inspection_service_pb2 import GetServerInfoResponse

T = TypeVar("T")
MIN_SECONDS: Final = 2.0
"""The shortest time between two reads of one page."""
_PAUSE_FACTOR: Final = 30
"""A result is reused for this many times the duration of its read, so a page keeps the server busy 3 % of the time."""
_OBJECTS_READ_PER_SECOND: Final = 15_000
"""The slowest rate of a read that is put down to the server's work. Any further time is put down to the network."""
# The server's description (`Source.info`) is reused for longer than other results: at least this long, by this factor.
_INFO_SECONDS: Final = 60.0
_INFO_PAUSE_FACTOR: Final = 300
_MAX_RESULTS: Final = 32


@dataclass(frozen=True, slots=True)
class Reading(Generic[T]):
    """The result of a read. The times are monotonic seconds."""

    value: T
    ended_at: float
    expires_at: float


class _SharedReads:
    """The latest read of each key, running or finished. Beyond _MAX_RESULTS keys, the least recently used one goes."""

    def __init__(self) -> None:
        self._tasks: OrderedDict[Hashable, asyncio.Task[Reading[Any]]] = OrderedDict()

    def reusable_task(self, key: Hashable, now: float) -> asyncio.Task[Reading[Any]] | None:
        """Return the key's read if it still runs, or if it has a result that has not expired."""
        task = self._tasks.get(key)
        if task is None or not task.done():
            return task
        if task.exception() is not None or task.result().expires_at <= now:
            return None
        return task

    def keep(self, key: Hashable, task: asyncio.Task[Reading[Any]]) -> None:
        """Store a read as the most recently used one."""
        self._tasks[key] = task
        self._tasks.move_to_end(key)
        if len(self._tasks) > _MAX_RESULTS:
            self._tasks.popitem(last=False)

    def forget(self, key: Hashable) -> None:
        self._tasks.pop(key, None)

    def clear(self) -> None:
        self._tasks.clear()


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
        self.snapshot_read_at = clock()
        self._reloaded_client_stack = AsyncExitStack()
        """Closes the client of the latest reload."""
        self._reload_lock = asyncio.Lock()
        self._object_count = 0
        """The number of objects in the cluster, as of the last call of `info`."""
        self._reads = _SharedReads()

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
        async with self._reload_lock, AsyncExitStack() as stack:
            earlier_warning_count = len(self.warnings)
            with Progress(f"reading {self.session.cluster}") as progress:
                self.client = await self.session.connect(stack, progress)
            # Keep only the warnings that the new read has appended.
            del self.warnings[:earlier_warning_count]
            self._reads.clear()
            self.snapshot_read_at = self.clock()
            await self.close()  # the client of the previous reload, if there was one
            self._reloaded_client_stack = stack.pop_all()

    async def close(self) -> None:
        """Close what `reload` has opened."""
        await self._reloaded_client_stack.aclose()

    def session_in(self, namespace: str) -> Session:
        """Return the session with another namespace."""
        return replace(self.session, settings=replace(self.session.settings, namespace=namespace))

    async def info(self) -> GetServerInfoResponse:
        """Return the server's description, and update from it `name` and the count of objects that caps the pauses.

        The description is read rarely, because the server counts all its objects.
        """
        reading = await self.read(
            "info", self.client.server_info, at_least=_INFO_SECONDS, pause_factor=_INFO_PAUSE_FACTOR
        )
        info = reading.value
        self._object_count = sum(view.objects for view in info.views)
        self.name = self._display_name(info)
        return info

    def _display_name(self, info: GetServerInfoResponse) -> str:
        full_name = self.session.source(info)
        is_from_files = self.session.cluster and self.session.kubernetes is None
        return PurePath(full_name).name if is_from_files else full_name

    async def now(self) -> datetime:
        """Return the time from which ages are computed."""
        info = await self.info()
        return info.as_of.ToDatetime(UTC) if info.HasField("as_of") else datetime.now(UTC)

    async def read(
        self,
        key: Hashable,
        ask: Callable[[], Awaitable[T]],
        *,
        at_least: float = MIN_SECONDS,
        pause_factor: int = _PAUSE_FACTOR,
    ) -> Reading[T]:
        """Return the result of `ask`. Requests with the same key share one call, and its result until it expires.

        `key` identifies the data, such as `("groups", namespace)`. The result is reused for `pause_factor` times the
        duration of the call, and for `at_least` seconds. A failure is not reused.
        """
        task = self._reads.reusable_task(key, self.clock())
        if task is None:
            task = asyncio.create_task(self._read_with_expiry(ask, at_least, pause_factor))
            task.add_done_callback(_retrieve_exception)
        self._reads.keep(key, task)
        # A request that is cancelled must not cancel the call that other requests share.
        return await asyncio.shield(task)

    async def _read_with_expiry(
        self, ask: Callable[[], Awaitable[T]], at_least: float, pause_factor: int
    ) -> Reading[T]:
        began = self.clock()
        value = await ask()
        ended = self.clock()

        pause = max(self.pause_after(ended - began, pause_factor), at_least)
        return Reading(value, ended_at=ended, expires_at=ended + pause)

    def pause_after(self, seconds: float, pause_factor: int = _PAUSE_FACTOR) -> float:
        """Return how long to wait after a read that took `seconds`. The result is at least MIN_SECONDS.

        The pause is `pause_factor` times as long as the read kept the server busy. For example, 5,000 objects keep it
        busy for at most 1/3 s, however slow the network is, so a factor of 30 gives a pause of at most 10 s.
        """
        most_busy_seconds = self._object_count / _OBJECTS_READ_PER_SECOND
        busy_seconds = min(seconds, most_busy_seconds)
        return max(pause_factor * busy_seconds, MIN_SECONDS)

    def forget(self, key: Hashable) -> None:
        """Drop a result before it expires."""
        self._reads.forget(key)


def _retrieve_exception(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging the exception of a read whose requests have all gone away."""
    if not task.cancelled():
        task.exception()
