"""An in-memory Lease. It checks versions as the API server does, and its requests can be slow, time out or fail."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.election.election import LeaseRecord

Sleep = Callable[[float], Awaitable[None]]


class FakeLease:
    """The stored Lease. Each replica gets its own connection from `way`.

    If `refuses` is set, every write raises it. `writes` counts all attempted writes.
    """

    def __init__(self) -> None:
        self.record: LeaseRecord | None = None
        self.refuses: KubeError | None = None
        self.writes = 0
        self._version = 0

    def put(self, record: LeaseRecord, version: str) -> LeaseRecord:
        """Store the record if `version` is the current one."""
        self.writes += 1
        if self.refuses is not None:
            raise self.refuses
        if version and self.record is None:
            raise NotFoundError("deleted")
        if (self.record.version if self.record is not None else "") != version:
            raise ConflictError("not the newest version")
        self._version += 1
        self.record = replace(record, version=str(self._version))
        return self.record

    def way(self, sleep: Sleep) -> "LeaseWay":
        """Return a connection to the Lease that uses `sleep` for its delays."""
        return LeaseWay(self, sleep)


class LeaseWay:
    """Implements elector.Lease. `there` and `back` are the request and response latencies, in seconds.

    While `refusing`, every request fails. A request is applied even if the caller has stopped waiting.
    """

    def __init__(self, lease: FakeLease, sleep: Sleep) -> None:
        self._lease = lease
        self._sleep = sleep
        self._landing: set[asyncio.Task[LeaseRecord | None]] = set()
        self.there = 0.0
        self.back = 0.0
        self.refusing = False

    async def read(self, seconds: float) -> LeaseRecord | None:
        return await self._carry(lambda: self._lease.record, seconds)

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        written = await self._carry(lambda: self._lease.put(record, version), seconds)
        assert written is not None
        return written

    async def _carry(self, land: Callable[[], LeaseRecord | None], seconds: float) -> LeaseRecord | None:
        if self.refusing:
            raise UnavailableError("refused")
        landing = asyncio.create_task(self._land(land))
        self._landing.add(landing)
        landing.add_done_callback(self._landing.discard)
        patience = asyncio.ensure_future(self._sleep(seconds))
        try:
            await asyncio.wait((landing, patience), return_when=asyncio.FIRST_COMPLETED)
        finally:
            patience.cancel()
        if not landing.done():
            landing.add_done_callback(lambda task: task.cancelled() or task.exception())
            raise UnavailableError("no answer in time")
        return landing.result()

    async def _land(self, land: Callable[[], LeaseRecord | None]) -> LeaseRecord | None:
        if self.there:
            await self._sleep(self.there)
        answer = land()
        if self.back:
            await self._sleep(self.back)
        return answer
