"""Promotes a replica to leader once it has the Lease, and releases the Lease at shutdown.

A standby's watches may lag behind the API server. So a new leader reads the latest resource versions, and makes no
decision until its watches have reached them. `kube.election` decides which replica holds the Lease.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import KubeError
from berth_server.driver.loop import Driver
from berth_server.kube.election.election import LeaderState
from berth_server.kube.election.elector import Elector
from berth_server.objects.clock import Clock
from berth_server.objects.followed import Role
from berth_server.observability.logging import Log
from berth_server.placement.context.replica import Replica
from berth_server.placement.service import PlacementService
from berth_server.state.reservation_records import State

PATIENCE_SECONDS: Final = 1.0
"""The longest that a new leader waits for a watch to catch up before it lists the resource again."""
_PROBE_SECONDS: Final = 1.0
"""About how long a call of `LastChange` takes. The call is made only if listing the resource would take longer."""
_LISTED_PER_SECOND: Final = 5000
"""An estimate of how many objects a list delivers in a second."""
_LEAST_PATIENCE_SECONDS: Final = 0.2
AGAIN_SECONDS: Final = 0.5
"""The pause after a failed read of the latest resource version."""
FRESH_SECONDS: Final = 60.0
"""A leader whose cached cluster state is older than this is unhealthy. An idle watch renews about every 30 s."""
_HEALTH_SECONDS: Final = 1.0

Newest = Callable[[str], Awaitable[int]]
"""Returns the API server's current resource version for a kind. Raises a KubeError."""
LastChange = Callable[[str, int, int], Awaitable[int]]
"""Takes a kind, the version that its watch has reached, and the API server's current version.

Returns the version that the watch must reach to show all changes between those two.
"""
Lead = Callable[[], Awaitable[None]]
"""Starts the work that only a leader does, such as the driver."""


class Candidacy:
    """Runs the election for one replica, and promotes the replica when it wins."""

    def __init__(
        self,
        elector: Elector,
        replica: Replica,
        newest: Newest,
        clock: Clock,
        log: Log,
        last_change: LastChange | None = None,
    ) -> None:
        self._elector = elector
        self._replica = replica
        self._newest = newest
        self._last_change = last_change
        self._clock = clock
        self._log = log
        self._leads = asyncio.Event()

    @property
    def is_deposed(self) -> bool:
        """Whether this replica has held the Lease and lost it."""
        return not self._elector.leads() and self._elector.election.state is LeaderState.LOST

    def publish_extender(self, url: str) -> None:
        """Set the URL to which the other replicas redirect the extender's calls while this one leads."""
        self._elector.extender = url

    def publish_tls_name(self, name: str) -> None:
        """Set the name by which a sidecar's clients verify this replica's certificate while it leads."""
        self._elector.tls_name = name

    async def look(self) -> None:
        """Read the Lease. Call this before the cluster is listed.

        If the Lease is free, and no other replica leads from now on, the lists contain every earlier leader's writes.
        This replica can then lead without waiting for its watches.
        """
        if self._elector.election.candidate:  # false for a reader, which never leads
            await self._elector.look()

    async def run(self, service: PlacementService, address: str, lead: Lead) -> None:
        """Acquire the Lease, wait for the watches to catch up, and call `lead`. Return when the Lease is lost.

        `address` is where clients reach this replica, or empty if they cannot.
        """
        self._elector.address = address
        self._replica.has_lease = self._elector.leads
        promoting = asyncio.create_task(self._promote(service, lead), name="promotion")
        electing = asyncio.create_task(self._elector.run(self._changed), name="elector")
        try:
            await asyncio.wait((promoting, electing), return_when=asyncio.FIRST_COMPLETED)
            # Propagate an exception from either task. The elector returns normally when the Lease is lost.
            if promoting.done():
                promoting.result()
            await electing
            self._log.error("lost leadership: exiting", holder=self._holder())
        finally:
            self._replica.leader = False
            promoting.cancel()
            electing.cancel()
            await asyncio.gather(promoting, electing, return_exceptions=True)

    async def release(self, service: PlacementService) -> None:
        """Release the Lease for a fast handover. If a write may still be applied, let the Lease expire instead."""
        if self._elector.election.state is not LeaderState.LEADING:
            return
        # A write is open while it is in flight, or its outcome is unknown.
        open_binds = sum(
            reservation.state in {State.BINDING, State.UNCONFIRMED} for reservation in service.reservations
        )
        open_claim_writes = len(service.binding.claim_writer.unsettled)
        preemption = service.preemption.post_filter
        open_preemption_writes = 0 if preemption is None else preemption.open_writes
        open_writes = open_binds + open_claim_writes + open_preemption_writes
        if open_writes:
            self._log.warning("not releasing the lease: writes are still in flight", writes=open_writes)
            return
        await self._elector.release()

    async def _promote(self, service: PlacementService, lead: Lead) -> None:
        """Wait for the Lease, let the watches catch up with the previous leader's writes, and start to lead."""
        await self._leads.wait()
        began = self._clock.monotonic()
        optional: dict[str, asyncio.Task[None]] = {}
        # `is_first`: nobody else has led since before the cluster was listed, so there is nothing to catch up with.
        if not self._elector.is_first:
            self._log.info("acquired the lease: waiting for the watches to catch up")
            required = []
            for kind, followed in service.kinds.followed.items():
                if followed.role is not Role.RELATED:  # items, candidates and groups
                    required.append(self._catch_up(service, kind))
                elif followed.writes:  # a related kind that Berth writes before a bind, such as claims
                    if service.ingest.views[kind].listed_absent:
                        continue  # the last list found the kind unavailable, so there is no watch to wait for
                    optional[kind] = asyncio.create_task(self._catch_up(service, kind), name=f"catch up {kind}")
            await asyncio.gather(*required, service.ingest.wait_for_optional(optional))
        if not self._replica.has_lease():
            return  # the Lease lapsed while the watches caught up
        self._replica.leader = True
        service.callers.take_over()  # restores the callers' reservations and turns
        await service.derive_standing_reservations()
        self._log.info("leading", after_seconds=round(self._clock.monotonic() - began, 3))
        await lead()
        await asyncio.gather(*optional.values())  # a catch-up that ends late may still raise an exception

    async def _catch_up(self, service: PlacementService, kind: str) -> None:
        """Wait until the view of a kind has all changes up to now. If its watch is too slow, list the kind again."""
        view = service.ingest.views[kind]
        version = await self._version_of(kind)
        object_count = len(view.held)
        list_seconds = _LEAST_PATIENCE_SECONDS + object_count / _LISTED_PER_SECOND  # about how long a new list takes
        # The current version also counts writes to other kinds, so a watch can seem behind although it misses nothing.
        # The version of this kind's last change is a lower target, but asking for it takes time too.
        seems_behind = view.version < version
        is_asking_faster = list_seconds > _PROBE_SECONDS
        if seems_behind and is_asking_faster and self._last_change is not None:
            version = await self._last_change(kind, view.version, version)
        # A quiet watch never shows that it is up to date, so wait no longer than a new list would take.
        await service.ingest.catch_up(kind, version, min(PATIENCE_SECONDS, list_seconds))

    async def _version_of(self, kind: str) -> int:
        """Return the API server's current resource version for a kind. Retry until the API server answers."""
        logged = ""
        while True:
            try:
                return await self._newest(kind)
            except KubeError as error:
                if str(error) != logged:
                    logged = str(error)
                    self._log.warning("cannot read the latest resource version", kind=kind, reason=logged)
            await asyncio.sleep(AGAIN_SECONDS)

    def _changed(self) -> None:
        """Copy the current leader's addresses to the replica, and wake `_promote` if this replica has won."""
        election = self._elector.election
        leader = election.leader(self._clock.monotonic())
        if leader is not None and leader.address and leader.address == self._elector.address:
            leader = None  # the Lease is that of this replica before a restart, and nobody leads until it expires
        self._replica.other = leader is not None  # whether another replica leads
        self._replica.address = "" if leader is None else leader.address
        self._replica.extender = "" if leader is None else leader.extender
        self._replica.tls_name = "" if leader is None else leader.tls_name
        if election.state is LeaderState.LEADING:
            self._leads.set()

    def _holder(self) -> str:
        record = self._elector.election.record
        return "" if record is None else record.holder


async def drive(driver: Driver) -> None:
    """Run the driver (the scheduling loop) until cancelled or until leadership is lost. Other errors propagate."""
    try:
        await driver.run()
    except PlacementError as error:
        if error.reason not in {Reason.NOT_LEADER, Reason.NO_LEADER}:
            raise


async def keep_health(service: PlacementService, report: Callable[[bool], Awaitable[None]]) -> None:
    """Report every second, until cancelled, whether this process is the leader and its watches are up to date."""
    while True:
        replica = service.reader.replica
        # A leader that is still taking over from its predecessor refuses calls.
        await report(replica.leader and not replica.is_taking_over and service.reader.view_age() <= FRESH_SECONDS)
        await asyncio.sleep(_HEALTH_SECONDS)
