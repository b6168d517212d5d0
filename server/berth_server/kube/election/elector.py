"""Runs the election loop: reads, acquires, renews and releases the Lease.

Every request has a timeout, so that a hanging request cannot stop a leader from giving up. The state machine in the
`election` module interprets the results.

A replica uses its `Elector` in this order:

1. `read_before_listing`, so that it can tell later whether another leader may have written after the lists.
2. `run`, which works in steps with pauses between them. Each time, a standby reads the Lease, and acquires it if it is
   free. A leader renews the Lease, and reads it first only after a failure or a conflict.
3. `release`, so that the next leader need not wait for the Lease to expire.

A conflict means that the Lease has changed unseen, so the next step follows at once. A second conflict before a step
succeeds counts as a failure, which is logged and retried after a delay.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Final, Protocol, TypeVar

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, OutcomeUnknownError
from berth_server.kube.client.errors import UnavailableError, is_outage
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.objects.clock import Clock
from berth_server.objects.timestamps import instant
from berth_server.observability.logging import Log
from berth_server.observability.outage_log import OutageLog

RELEASED_SECONDS: Final = 1.0
"""The duration of a released Lease. The API server requires at least one second."""
_RELEASE_TRIES: Final = 3
_STEPS_TO_EXTEND: Final = 2
"""A renewal that is in flight still has the old duration, so only the one after it extends the Lease."""
_AT_ONCE: Final = 0.0
"""The delay before a step that must not wait."""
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


class _ElectionLog:
    """Logs the errors and the leaders that the election meets, each once until it changes."""

    def __init__(self, log: Log, lease: Lease) -> None:
        # All parts of the server share the OutageLog, so that an outage of the API server is logged only once.
        self._log = OutageLog.of(log)
        self._lease = lease
        self._last_error = ""
        self._last_holder = ""

    def record_success(self) -> None:
        self._last_error = ""
        self._log.answered("Lease")

    def record_error(self, error: KubeError, *, is_last_try: bool) -> None:
        reason = str(error)
        if is_outage(error):
            # The renew deadline cuts the last try short. After refusals, such as a 401, that is no sign of an outage.
            if not (is_last_try and self._last_error):
                self._log.unanswered("Lease", reason)
            return
        self._log.answered("Lease")
        if reason != self._last_error and not self._log.in_outage:
            self._last_error = reason
            self._log.warning("cannot read or write the lease", lease=str(self._lease), reason=reason)

    def record_leader(self, other_leader: LeaseRecord | None, own_state: LeaderState) -> None:
        holder = "" if other_leader is None else other_leader.holder
        if holder and holder != self._last_holder and own_state is LeaderState.WAITING:
            self._log.info("another replica leads", lease=str(self._lease), holder=holder)
        self._last_holder = holder

    def record_failed_release(self, error: KubeError) -> None:
        self._log.warning("cannot release the lease: it will expire", lease=str(self._lease), reason=str(error))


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
    ) -> None:
        self.election = election
        self.address = ""
        self.lacks_driver: Callable[[], bool] = lambda: False
        self.extender = ""
        self.tls_name = ""
        """What this replica publishes in the Lease while it leads. `LeaseRecord` describes the four fields."""
        self._step_ended = asyncio.Event()
        """Set when the current or next step ends. It stays set once `run` has ended."""
        self._pause: asyncio.Future[None] | None = None
        """The sleep between two steps. Cancelling it starts the next step at once."""
        self._lease = lease
        self._clock = clock
        self._log = _ElectionLog(log, lease)
        self._sleep = sleep
        self._has_current_lease = False
        """False after a failure, so that even a leader reads the Lease before its next renewal."""
        self._has_unresolved_conflict = False
        """Whether a step has ended with a conflict or a missing Lease since the last successful step."""
        self._last_stamp = datetime.min.replace(tzinfo=UTC)
        self._was_free_before_listing = False
        """Whether `read_before_listing` found the Lease missing or released."""
        self._lease_before_listing: LeaseRecord | None = None
        """The Lease as `read_before_listing` found it, or None if it found none."""

    async def read_before_listing(self) -> None:
        """Remember the Lease as it is before the cluster is listed. A failure is left to `run` to report."""
        with suppress(KubeError):
            record = await self._read()
            self._lease_before_listing = record
            self._was_free_before_listing = record is None or not record.holder

    @property
    def lists_have_all_earlier_writes(self) -> bool:
        """For the leader: whether the Lease was missing or released before the lists, and nobody else has held it.

        If so, no earlier leader has written since the lists, so the new leader need not wait for its watches.
        """
        # If nobody else has led since, the last foreign Lease is still the released one from before the lists. If the
        # Lease was missing then, both are None.
        return self._was_free_before_listing and self.election.last_foreign_lease == self._lease_before_listing

    async def run(self, changed: Callable[[], None] = lambda: None) -> None:
        """Call `changed` after each step, until leadership is lost. On a standby replica, this never returns."""
        election = self.election
        try:
            while True:
                delay = await self._step()
                election.check_renew_deadline(self._clock.monotonic())
                self._log.record_leader(election.leader(self._clock.monotonic()), election.state)
                changed()
                if election.state is LeaderState.LOST:
                    return
                self._step_ended.set()
                self._step_ended.clear()
                await self._pause_for(delay)
        finally:
            self._step_ended.set()

    async def _pause_for(self, seconds: float) -> None:
        """Sleep until the time is over, or until `_step_now` is called."""
        self._pause = asyncio.ensure_future(self._sleep(seconds))
        try:
            await asyncio.wait([self._pause])
        finally:
            self._pause.cancel()

    def leads(self) -> bool:
        """Whether this replica holds the Lease at this moment.

        If the replica has missed its renew deadline, this call also wakes `run`, which then returns.
        """
        self.election.check_renew_deadline(self._clock.monotonic())
        if self.election.state is LeaderState.LOST:
            self._step_now()
        return self.election.state is LeaderState.LEADING

    @asynccontextmanager
    async def extended_by(self, extra: int) -> AsyncIterator[int]:
        """Extend the Lease for the one write that the block sends. Yield how many of the `extra` seconds it covers."""
        election = self.election
        may_land = True  # for example, if the write is cancelled
        election.begin_long_write(extra)
        try:
            await self._wait_until_covered(extra)
            yield min(extra, int(election.covered_extra_seconds()))
            may_land = False
        except KubeError as error:
            may_land = isinstance(error, OutcomeUnknownError) and error.may_land_later
            raise
        finally:
            election.end_long_write(extra, may_land=may_land)

    async def _wait_until_covered(self, extra: int) -> None:
        election = self.election
        for _ in range(_STEPS_TO_EXTEND):
            if not self.leads() or election.is_resigning or election.covered_extra_seconds() >= extra:
                return
            if election.may_renew_early and self._has_current_lease:  # a failed request keeps its delay
                self._step_now()
            await self._step_ended.wait()

    def _step_now(self) -> None:
        """End the pause before the next step."""
        if self._pause is not None:
            self._pause.cancel()

    async def release(self) -> None:
        """Release the Lease so that another replica can lead at once. Call it only when no write is in flight.

        Failures are logged, not raised.
        """
        for _ in range(_RELEASE_TRIES):
            try:
                await self._clear_holder()
            except ConflictError:
                continue  # our own last renewal was applied after we stopped waiting for it
            except KubeError as error:
                self._log.record_failed_release(error)
            break
        self.election.state = LeaderState.LOST

    async def _clear_holder(self) -> None:
        """Remove this replica from the Lease, if it is still the holder."""
        record = await self._read()
        if record is None or record.holder != self.election.identity:
            return
        released = replace(
            record,
            holder="",
            duration=RELEASED_SECONDS,
            renewed=self._next_renew_time(),
            address="",
            extender="",
            tls_name="",
            lacks_driver=False,
        )
        await self._write(released, record.version)

    async def _step(self) -> float:
        """Read or write the Lease as needed, and return the seconds until the next step."""
        if self.election.state is LeaderState.LOST:
            return _AT_ONCE
        try:
            await self._read_if_needed()
            await self._acquire_or_renew()
        except (ConflictError, NotFoundError) as error:
            return self._handle_conflict(error)
        except KubeError as error:
            return self._handle_failure(error)

        self._has_unresolved_conflict = False
        self._log.record_success()
        return self.election.seconds_to_next_step(self._clock.monotonic())

    async def _read_if_needed(self) -> None:
        """A standby reads the Lease in every step. A leader knows the Lease from its own last renewal."""
        if self.election.state is LeaderState.WAITING or not self._has_current_lease:
            record = await self._read()
            self.election.record_lease(record, self._clock.monotonic())
            self._has_current_lease = True

    async def _acquire_or_renew(self) -> None:
        """Write the Lease, if the state machine allows that now."""
        election = self.election
        election.check_renew_deadline(self._clock.monotonic())
        renew_time = self._next_renew_time()
        proposal = election.proposal(self._clock.monotonic(), renew_time, self.address)
        if proposal is None:
            return

        # Without a version, the write creates the Lease.
        version = "" if election.is_lease_missing or election.record is None else election.record.version
        election.record_proposal(proposal, self._clock.monotonic())
        published = replace(proposal, extender=self.extender, tls_name=self.tls_name, lacks_driver=self.lacks_driver())
        stored = await self._write(published, version)
        election.record_lease(stored, self._clock.monotonic())

    def _handle_conflict(self, error: KubeError) -> float:
        """Return the delay after a step that found the Lease changed or missing."""
        if self._has_unresolved_conflict:
            # The cause of a repeated conflict may be permanent, such as a missing namespace or a webhook.
            return self._handle_failure(error)

        # Another replica changed the Lease, or one of our renewals was applied late. So read the Lease again.
        self._has_unresolved_conflict = True
        self._has_current_lease = False
        return _AT_ONCE

    def _handle_failure(self, error: KubeError) -> float:
        """Log the error unless it repeats, and return the retry delay, which never passes the renew deadline."""
        self._has_current_lease = False
        retry_delay = self.election.timing.again
        seconds_left = self.election.request_timeout(self._clock.monotonic())
        self._log.record_error(error, is_last_try=seconds_left < retry_delay)
        return min(retry_delay, seconds_left)

    async def _read(self) -> LeaseRecord | None:
        return await self._with_timeout(self._lease.read)

    async def _write(self, record: LeaseRecord, version: str) -> LeaseRecord:
        return await self._with_timeout(lambda seconds: self._lease.write(record, version, seconds))

    async def _with_timeout(self, request: Callable[[float], Awaitable[T]]) -> T:
        """Run a request with an outer timeout. Its own timeout does not cover a hang before the request is sent."""
        seconds = self.election.request_timeout(self._clock.monotonic())
        try:
            async with asyncio.timeout(seconds):
                return await request(seconds)
        except TimeoutError:
            raise UnavailableError("no answer from the API server in time") from None

    def _next_renew_time(self) -> str:
        """Return a strictly increasing wall time, which identifies each renewal of this process."""
        now = max(instant(self._clock.wall()), self._last_stamp + _MICROSECOND)
        self._last_stamp = now
        return now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")
