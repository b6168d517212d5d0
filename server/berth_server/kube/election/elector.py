"""Keeps a replica in the election: looks at the Lease, proposes, renews, and releases it at the end.

Time limits hold whatever the API server does: a request that hangs must not keep a leader from giving up. What the
outcomes mean is for `election` to say.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Final, Protocol, TypeVar

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.kube.client.api_errors import UnavailableError
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.objects.clock import Clock
from berth_server.objects.timestamps import instant
from berth_server.observability.logging import Log

RELEASED_SECONDS: Final = 1.0
"""The API server wants a duration of at least that in any Lease."""
_RELEASE_TRIES: Final = 3
_MICROSECOND: Final = timedelta(microseconds=1)
T = TypeVar("T")
Sleep = Callable[[float], Awaitable[None]]


class Lease(Protocol):
    """See lease.LeaseClient."""

    async def read(self, seconds: float) -> LeaseRecord | None:
        """Return the Lease as it is; None: there is none."""
        ...

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        """Write it if `version` is still the newest, or create it if that is empty; return it as stored."""
        ...


class Elector:
    """Runs one replica's election. `changed` is called after each step; `address`: where this replica is called."""

    def __init__(
        self,
        lease: Lease,
        election: Election,
        clock: Clock,
        log: Log,
        *,
        sleep: Sleep = asyncio.sleep,
    ) -> None:
        self.election = election
        self.address = ""
        self.changed: Callable[[], None] = _nothing
        self._lease = lease
        self._clock = clock
        self._log = log
        self._sleep = sleep
        self._looked = False
        self._beaten = False
        self._stamped = datetime.min.replace(tzinfo=UTC)
        self._said = ""
        self._waits_for = ""

    async def run(self) -> None:
        """Take part until leadership is lost; for a replica that waits that is never."""
        election = self.election
        while True:
            pause = await self._step()
            election.passes(self._clock.monotonic())
            self._tell()
            self.changed()
            if election.state is LeaderState.LOST:
                return
            await self._sleep(pause)

    async def release(self) -> None:
        """Let the next one lead at once. Only for a leader of whom no write can land any more. Never raises."""
        election = self.election
        for _ in range(_RELEASE_TRIES):
            try:
                found = await self._in_time(self._lease.read)
                if found is None or found.holder != election.identity:
                    break
                nobody = replace(found, holder="", duration=RELEASED_SECONDS, renewed=self._stamp(), address="")
                await self._write(nobody, found.version)
                break
            except ConflictError:
                # Our own last renewal, whose answer nobody waited for.
                continue
            except KubeError as error:
                self._log.warning("cannot release the lease: it will expire", lease=str(self._lease), reason=str(error))
                break
        election.state = LeaderState.LOST

    async def _step(self) -> float:
        """Look or propose, whatever is next; return the seconds until the next step."""
        election = self.election
        try:
            if election.state is LeaderState.WAITING or not self._looked:
                election.sees(await self._in_time(self._lease.read), self._clock.monotonic())
                self._looked = True
            election.passes(self._clock.monotonic())
            stamp = self._stamp()
            proposal = election.proposal(self._clock.monotonic(), stamp, self.address)
            if proposal is not None:
                version = "" if election.absent or election.record is None else election.record.version
                election.sends(stamp, self._clock.monotonic())
                election.sees(await self._write(proposal, version), self._clock.monotonic())
        except (ConflictError, NotFoundError) as error:
            # Somebody wrote, deleted or created it, or a renewal of ours did land: look again at once. That explains
            # it once: a namespace that does not exist, or a webhook, says the same for ever.
            again, self._beaten = self._beaten, True
            return self._failed(error) if again else self._look_again()
        except KubeError as error:
            return self._failed(error)
        self._said, self._beaten = "", False
        return election.wait(self._clock.monotonic())

    def _look_again(self) -> float:
        self._looked = False
        return 0.0

    def _failed(self, error: KubeError) -> float:
        """Say it once, and return the pause: a leader tries again before it has to give up."""
        self._look_again()
        self._say(str(error))
        election = self.election
        return min(election.timing.again, election.left(self._clock.monotonic()))

    async def _write(self, record: LeaseRecord, version: str) -> LeaseRecord:
        return await self._in_time(lambda seconds: self._lease.write(record, version, seconds))

    async def _in_time(self, ask: Callable[[float], Awaitable[T]]) -> T:
        """Ask within the time that is left. The way may hang before it is sent, where its own limit does not count."""
        seconds = self.election.left(self._clock.monotonic())
        try:
            async with asyncio.timeout(seconds):
                return await ask(seconds)
        except TimeoutError:
            raise UnavailableError("no answer from the API server in time") from None

    def _stamp(self) -> str:
        """Return the wall time, and never the same twice: it tells renewals of one process apart."""
        now = max(instant(self._clock.wall()), self._stamped + _MICROSECOND)
        self._stamped = now
        return now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")

    def _say(self, why: str) -> None:
        if why != self._said:
            self._said = why
            self._log.warning("cannot read or write the lease", lease=str(self._lease), reason=why)

    def _tell(self) -> None:
        leader = self.election.leader(self._clock.monotonic())
        holder = "" if leader is None else leader.holder
        if holder and holder != self._waits_for and self.election.state is LeaderState.WAITING:
            self._log.info("another replica leads", lease=str(self._lease), holder=holder)
        self._waits_for = holder


def _nothing() -> None:
    """Do nothing about a change."""
