"""A Lease in memory: it judges versions as the API server does, and answers late, never, or not at all."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.kube.client.api_errors import UnavailableError
from berth_server.kube.election.election import LeaseRecord

Sleep = Callable[[float], Awaitable[None]]


class FakeLease:
    """What is stored. Each replica has its own way to it: see `way`.

    `refuses`: what each write comes to; None: it is judged. `writes`: how many there were.
    """

    def __init__(self) -> None:
        self.record: LeaseRecord | None = None
        self.refuses: KubeError | None = None
        self.writes = 0
        self._version = 0

    def put(self, record: LeaseRecord, version: str) -> LeaseRecord:
        """Store it if that is the version."""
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
        """Return a way to it, on which time is spent by `sleep`."""
        return LeaseWay(self, sleep)


class LeaseWay:
    """Implements elector.Lease. `there` and `back`: seconds that a request and its answer take; `refusing`: it fails.

    A request lands even if nobody waits for its answer any more.
    """

    def __init__(self, lease: FakeLease, sleep: Sleep) -> None:
        self._lease = lease
        self._sleep = sleep
        self._landing: set[asyncio.Task[LeaseRecord | None]] = set()
        self.there = 0.0
        self.back = 0.0
        self.refusing = False

    async def read(self, seconds: float) -> LeaseRecord | None:
        """See Lease."""
        return await self._carry(lambda: self._lease.record, seconds)

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        """See Lease."""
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
