"""Leaves all Runs to the scheduler of kruntimes while that scheduler holds its Lease.

Neither scheduler sees the other's reservations, so together they would give one GPU to several Runs. If Berth elects
its leader with that same Lease, the election already keeps the two apart, and this module ignores that Lease.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from berth_server.api.ports import KubeError
from berth_server.config.settings import Settings
from berth_server.framework.eligibility import Ineligible, IneligibleReason
from berth_server.kinds.run.objects import RUN
from berth_server.kube.election.election import LeaseRecord
from berth_server.objects.clock import SECOND, sleep
from berth_server.objects.timestamps import micros
from berth_server.placement.service import PlacementService

KRUNTIMES_LEASE: Final = "kruntimes-scheduler.kruntimes.com"
KRUNTIMES_NAMESPACE: Final = "kruntimes-system"
CHECK_SECONDS: Final = 2.0
"""The pause between two checks. kruntimes renews its Lease this often."""
EXPIRY_SECONDS: Final = 60.0
"""A Lease whose renewTime is this old has expired, even if the clocks of the two machines differ."""
_TAKEOVER_SECONDS: Final = 5.0
"""The time that a standby of kruntimes needs to take an expired Lease. Berth does not step into that gap."""

ReadLeases = Callable[[], Awaitable[Mapping[str, LeaseRecord] | None]]
"""Returns the Leases by namespace, or None without the right to read them."""


class _Sighting(NamedTuple):
    record: LeaseRecord
    held_until: float
    """In monotonic seconds."""


def shared_namespace(settings: Settings, own_namespace: str) -> str | None:
    """Return the namespace in which the Lease of kruntimes' scheduler is Berth's own Lease, if there is one."""
    is_shared = settings.leader_elect and settings.lease_name == KRUNTIMES_LEASE
    return own_namespace if is_shared else None


class KruntimesSchedulerWatch:
    """Polls the Lease, because the roles of earlier releases allow no watch of it."""

    def __init__(self, service: PlacementService, read_leases: ReadLeases, ignored_namespace: str | None) -> None:
        self._service = service
        self._clock = service.clock
        self._log = service.telemetry.log
        self._read_leases = read_leases
        self._ignored_namespace = ignored_namespace
        self._sightings: dict[str, _Sighting] | None = None
        """By namespace. None before the first answer."""
        self._is_forbidden = False
        self._has_warned = False

    async def run(self) -> None:
        """Check until cancelled. The first check belongs before the first Run is placed, so the start-up makes it."""
        while True:
            # Each denied request is an alarm in an audit log, so those are repeated seldom.
            await sleep(self._clock, EXPIRY_SECONDS if self._is_forbidden else CHECK_SECONDS)
            await self.check()

    async def check(self) -> None:
        """Read the Lease, and stop or resume placing Runs. A failed request changes nothing."""
        if self._service.ingest.views[RUN].absent:
            self._leave_runs(None)  # the cluster has no kruntimes
            return
        try:
            leases = await self._read_leases()
        except KubeError as error:
            if self._sightings is None:  # the watches report a later outage
                self._warn(str(error))
            return

        self._is_forbidden = leases is None
        if leases is None:
            self._warn("Berth may not read the Lease, and places Runs: allow get and list on it in all namespaces")
            leases = {}
        else:
            self._has_warned = False
        self._sightings = {namespace: self._sight(namespace, record) for namespace, record in leases.items()}
        self._leave_runs(self._find_holder(self._sightings))

    def _sight(self, namespace: str, record: LeaseRecord) -> _Sighting:
        """Count a Lease's duration from when its renewal was seen, as client-go does. That needs no common clock."""
        now = self._clock.monotonic()
        before = (self._sightings or {}).get(namespace)
        if before is not None and before.record.renewed == record.renewed:
            return _Sighting(record, before.held_until)

        # A scheduler that was stopped last month has left its name in the Lease. That must not delay each start.
        age = (self._clock.wall() - (micros(record.renewed) or 0)) / SECOND
        if before is None and age >= max(EXPIRY_SECONDS, record.duration):
            return _Sighting(record, now)
        return _Sighting(record, now + record.duration + _TAKEOVER_SECONDS)

    def _find_holder(self, sightings: Mapping[str, _Sighting]) -> Ineligible | None:
        for namespace, (record, held_until) in sightings.items():
            is_held = bool(record.holder) and self._clock.monotonic() < held_until
            if is_held and namespace != self._ignored_namespace:
                detail = (
                    f"Berth places no Run while the scheduler of kruntimes holds the Lease"
                    f" {namespace}/{KRUNTIMES_LEASE}: stop that scheduler, or set kinds.run.mode to off"
                )
                return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail)
        return None

    def _leave_runs(self, why: Ineligible | None) -> None:
        if why == self._service.kinds[RUN].eligibility.left_to_other:
            return
        self._service.queueing.handlers.leave_to_other(RUN, why)
        if why is None:
            self._log.info("placing Runs again")
        else:
            self._log.warning(why.detail)

    def _warn(self, problem: str) -> None:
        if not self._has_warned:
            message = "cannot tell whether the scheduler of kruntimes also places Runs"
            self._log.warning(message, lease=KRUNTIMES_LEASE, problem=problem)
        self._has_warned = True
