"""The checks of `berth-server doctor` on Leases: Berth's own, and those of the schedulers that Berth replaces.

A scheduler that still renews its Lease is running, and competes with Berth for the same Pods or Runs.
"""

from collections.abc import AsyncIterator

from berth.cli.doctor.findings import Finding, State
from berth_server.app.kruntimes_scheduler import EXPIRY_SECONDS, KRUNTIMES_LEASE, shared_namespace
from berth_server.app.kube_scheduler import RACE, KubeSchedulerLease, find_kube_scheduler_lease
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kube.checkup import Checkup
from berth_server.kube.election.election import LeaseRecord
from berth_server.objects.clock import SECOND
from berth_server.objects.timestamps import micros


class LeaseChecks:
    """Reads Leases from the API server. `own_namespace` has Berth's Lease, and `now` is in microseconds."""

    def __init__(self, checkup: Checkup, own_namespace: str, now: int) -> None:
        self._checkup = checkup
        self._own_namespace = own_namespace
        self._now = now

    async def run(self, settings: Settings, config: Config, *, has_runs: bool) -> AsyncIterator[Finding]:
        """Yield the findings. `has_runs` says whether Runs are enabled, and served by the cluster."""
        own_finding = await self._check_own_lease(settings)
        if own_finding is not None:
            yield own_finding

        if settings.role == "scheduler" and has_runs:
            async for finding in self._check_kruntimes_schedulers(settings):
                yield finding

        kube_scheduler_lease = find_kube_scheduler_lease(settings, config, self._own_namespace)
        if kube_scheduler_lease is not None:
            yield await self._check_kube_scheduler(kube_scheduler_lease)

    async def _check_own_lease(self, settings: Settings) -> Finding | None:
        lease_by_namespace = await self._checkup.leases(settings.lease_name, self._own_namespace)
        if not settings.leader_elect:
            return Finding("lease", State.OK, "not used: --leader-elect off")
        if lease_by_namespace is None:
            return None  # Berth may not read the Lease, and that missing right has its own finding

        title = f"{self._own_namespace}/{settings.lease_name}"
        record = lease_by_namespace.get(self._own_namespace)
        if record is None or not record.holder:
            return Finding("lease", State.OK, f"{title} has no holder: the first replica to start will lead")
        if self._is_held(record):
            return Finding("lease", State.OK, f"{title} is held by {self._describe_holder(record)}")
        return Finding("lease", State.OK, f"{title} was held by {self._describe_holder(record)}: it has expired")

    async def _check_kruntimes_schedulers(self, settings: Settings) -> AsyncIterator[Finding]:
        lease_by_namespace = await self._checkup.leases(KRUNTIMES_LEASE, self._own_namespace)
        if lease_by_namespace is None:
            remedy = "To see whether the kruntimes scheduler runs, run doctor as a user who may list Leases."
            yield Finding("lease", State.WARNING, f"may not read {KRUNTIMES_LEASE}", remedy)
            return

        for namespace, record in lease_by_namespace.items():
            if self._is_held(record) and namespace != shared_namespace(settings, self._own_namespace):
                holder = self._describe_holder(record)
                message = f"{namespace}/{KRUNTIMES_LEASE} is held by {holder}, so Berth places no Run"
                flags = f"--lease-name {KRUNTIMES_LEASE} --lease-namespace {namespace}"
                yield Finding("lease", State.FAILED, message, f"Stop that scheduler, or share its Lease: {flags}.")

    async def _check_kube_scheduler(self, lease: KubeSchedulerLease) -> Finding:
        lease_by_namespace = await self._checkup.leases(lease.name, lease.namespace)
        if lease_by_namespace is None:
            remedy = f"To see whether kube-scheduler runs, allow Berth to get the Lease {lease.title}."
            return Finding("lease", State.WARNING, f"may not read {lease.title}", remedy)

        record = lease_by_namespace.get(lease.namespace)
        if record is not None and self._is_held(record):
            message = f"{RACE}: {lease.title} is held by {self._describe_holder(record)}"
            return Finding("lease", State.FAILED, message, lease.remedy)
        return Finding("lease", State.OK, f"kube-scheduler does not renew {lease.title}")

    def _is_held(self, record: LeaseRecord) -> bool:
        return bool(record.holder) and self._seconds_since_renewal(record) < EXPIRY_SECONDS

    def _describe_holder(self, record: LeaseRecord) -> str:
        at_address = f" at {record.address}" if record.address else ""
        seconds_ago = max(self._seconds_since_renewal(record), 0)
        return f"{record.holder}{at_address}, renewed {seconds_ago:.0f} s ago"

    def _seconds_since_renewal(self, record: LeaseRecord) -> float:
        renewed_at = micros(record.renewed)
        if renewed_at is None:
            return float("inf")
        return (self._now - renewed_at) / SECOND
