"""Runs the election loop: reads, acquires, renews and releases the Lease.

Every request has a timeout, so that a hanging request cannot stop a leader from giving up. The state machine in the
`election` module interprets the results.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Final, Protocol, TypeVar

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.kube.client.api_errors import UnavailableError, is_outage
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.objects.clock import Clock
from berth_server.objects.timestamps import instant
from berth_server.observability.logging import Log
from berth_server.observability.outage_log import OutageLog

RELEASED_SECONDS: Final = 1.0
"""The duration of a released Lease. The API server requires at least one second."""
_RELEASE_TRIES: Final = 3
_MICROSECOND: Final = timedelta(microseconds=1)
T = TypeVar("T")
Sleep = Callable[[float], Awaitable[None]]


class Lease(Protocol):
    """Reads and writes the Lease of an election. `lease.LeaseClient` implements it."""

    async def read(self, seconds: float) -> LeaseRecord | None:
        """Return the current Lease, or None if it does not exist."""
        ...

    async def write(self, record: LeaseRecord, version: str, seconds: float) -> LeaseRecord:
        """Update the Lease at `version`, or create it if `version` is empty. Return the stored Lease."""
        ...


class Elector:
    """Runs one replica's election. It publishes its addresses in the Lease."""

    def __init__(
        self,
        lease: Lease,
        election: Election,
        clock: Clock,
        log: Log,
        *,
        sleep: Sleep = asyncio.sleep,
        wanted_extra: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.election = election
        self.address = self.extender = self.tls_name = ""
        """What this replica publishes in the Lease while it leads. `LeaseRecord` describes the three fields."""
        self._wanted_extra = wanted_extra
        """Returns the extra seconds that writes should get."""
        self._pause: asyncio.Future[None] | None = None
        """The sleep between two steps. Cancelling it starts the next step at once."""
        self._lease = lease
        self._clock = clock
        self._log = OutageLog.of(log)
        """Logs an outage of the API server once for the whole process. Each answer must go to `answered`."""
        self._sleep = sleep
        self._has_current_lease = False
        """False after a failure, so that even a leader reads the Lease before its next renewal."""
        self._had_conflict = False
        """Whether a step has ended with a conflict or a missing Lease since the last successful step."""
        self._last_stamp = datetime.min.replace(tzinfo=UTC)
        self._logged_error = ""
        self._logged_leader = ""
        self._was_free = False
        """Whether `look` found the Lease missing or released."""
        self._lease_at_look: LeaseRecord | None = None

    async def look(self) -> None:
        """Read the Lease before `run`, for `is_first`. A failure is left to `run` to report."""
        with suppress(KubeError):
            self._lease_at_look = record = await self._in_time(self._lease.read)
            self._was_free = record is None or not record.holder

    @property
    def is_first(self) -> bool:
        """For the leader: whether the Lease was missing or released at `look`, and nobody else has held it since.

        If so, the new leader need not wait for its watches to show the last writes of a previous leader.
        """
        # `foreign` is the last Lease that another replica wrote, or None if this replica has seen none.
        return self._was_free and self.election.foreign == self._lease_at_look

    async def run(self, changed: Callable[[], None] = lambda: None) -> None:
        """Call `changed` after each step, until leadership is lost. On a standby replica, this never returns."""
        election = self.election
        while True:
            pause = await self._step()
            # `passes` tells the state machine the time, so that a leader gives up at its renew deadline.
            election.passes(self._clock.monotonic())
            self._log_leader()
            changed()
            if election.state is LeaderState.LOST:
                return
            self._pause = asyncio.ensure_future(self._sleep(pause))
            try:
                await asyncio.wait([self._pause])
            finally:
                self._pause.cancel()

    def leads(self) -> bool:
        """Whether this replica holds the Lease at this moment.

        If the replica has missed its renew deadline, this call also wakes `run`, which then returns.
        """
        self.election.passes(self._clock.monotonic())
        if self.election.state is LeaderState.LOST:
            self.renew_now()
        return self.election.state is LeaderState.LEADING

    def renew_now(self) -> None:
        """End the pause before the next step, such as when writes want more time."""
        if self._pause is not None:
            self._pause.cancel()

    async def release(self) -> None:
        """Release the Lease so that another replica can lead at once. Call it only when no write is in flight.

        Failures are logged, not raised.
        """
        election = self.election
        for _ in range(_RELEASE_TRIES):
            try:
                record = await self._in_time(self._lease.read)
                if record is None or record.holder != election.identity:
                    break
                released = replace(
                    record,
                    holder="",
                    duration=RELEASED_SECONDS,
                    renewed=self._stamp(),
                    address="",
                    extender="",
                    tls_name="",
                )
                await self._write(released, record.version)
                break
            except ConflictError:
                # Our own last renewal was applied after we stopped waiting for it.
                continue
            except KubeError as error:
                self._log.warning("cannot release the lease: it will expire", lease=str(self._lease), reason=str(error))
                break
        election.state = LeaderState.LOST

    async def _step(self) -> float:
        """Read or write the Lease as needed, and return the seconds until the next step."""
        election = self.election
        if election.state is LeaderState.LOST:
            return 0.0
        try:
            if election.state is LeaderState.WAITING or not self._has_current_lease:
                election.sees(await self._in_time(self._lease.read), self._clock.monotonic())
                self._has_current_lease = True
            election.passes(self._clock.monotonic())
            stamp = self._stamp()
            proposal = election.proposal(self._clock.monotonic(), stamp, self.address, self._wanted_extra())
            if proposal is not None:
                # Without a version, the write creates the Lease.
                version = "" if election.absent or election.record is None else election.record.version
                election.sends(proposal, self._clock.monotonic())
                published = replace(proposal, extender=self.extender, tls_name=self.tls_name)
                election.sees(await self._write(published, version), self._clock.monotonic())
        except (ConflictError, NotFoundError) as error:
            # Another replica changed the Lease, or one of our renewals was applied late, so read the Lease again at
            # once. A second failure in a row is logged and retried after a delay, because its cause may be permanent,
            # such as a missing namespace or a webhook.
            is_repeated = self._had_conflict
            self._had_conflict = True
            return self._failed(error) if is_repeated else self._look_again()
        except KubeError as error:
            return self._failed(error)
        self._logged_error = ""
        self._had_conflict = False
        self._log.answered("Lease")
        return election.wait(self._clock.monotonic())

    def _look_again(self) -> float:
        """Make the next step read the Lease first. Return 0, the delay for doing that at once."""
        self._has_current_lease = False
        return 0.0

    def _failed(self, error: KubeError) -> float:
        """Log the error unless it repeats, and return the retry delay, which never passes the renew deadline."""
        self._look_again()
        self._log_error(error)
        election = self.election
        retry_delay = election.timing.again
        seconds_left = election.left(self._clock.monotonic())
        return min(retry_delay, seconds_left)

    async def _write(self, record: LeaseRecord, version: str) -> LeaseRecord:
        return await self._in_time(lambda seconds: self._lease.write(record, version, seconds))

    async def _in_time(self, ask: Callable[[float], Awaitable[T]]) -> T:
        """Run a request with an outer timeout. Its own timeout does not cover a hang before the request is sent."""
        seconds = self.election.left(self._clock.monotonic())
        try:
            async with asyncio.timeout(seconds):
                return await ask(seconds)
        except TimeoutError:
            raise UnavailableError("no answer from the API server in time") from None

    def _stamp(self) -> str:
        """Return a strictly increasing wall time, which identifies each renewal of this process."""
        now = max(instant(self._clock.wall()), self._last_stamp + _MICROSECOND)
        self._last_stamp = now
        return now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")

    def _log_error(self, error: KubeError) -> None:
        reason = str(error)
        if is_outage(error):
            self._log.unanswered("Lease", reason)
            return
        self._log.answered("Lease")
        if reason != self._logged_error and not self._log.in_outage:
            self._logged_error = reason
            self._log.warning("cannot read or write the lease", lease=str(self._lease), reason=reason)

    def _log_leader(self) -> None:
        leader = self.election.leader(self._clock.monotonic())
        holder = "" if leader is None else leader.holder
        if holder and holder != self._logged_leader and self.election.state is LeaderState.WAITING:
            self._log.info("another replica leads", lease=str(self._lease), holder=holder)
        self._logged_leader = holder
