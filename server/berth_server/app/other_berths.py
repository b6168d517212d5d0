"""Decides which Berth places Runs, if several have different Leases. The server and `doctor` use it.

A Berth that places Runs labels its Lease. Every Berth lists these Leases and ranks them alike, so two never give way to
each other. A Berth that places only Pods has no such label, and nobody gives way to it.
"""

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from math import inf
from typing import Final

from berth_server.api.ports import KubeError, RefusedError
from berth_server.app.other_schedulers import EXPIRY_SECONDS, KRUNTIMES_CHECK_SECONDS, Sighting, sight
from berth_server.kube.election.election import LeaseRecord
from berth_server.kube.election.lease import KRUNTIMES_LEASE
from berth_server.objects.clock import Clock
from berth_server.objects.eligibility import Ineligible, IneligibleReason
from berth_server.observability.logging import Log

Leases = Mapping[str, LeaseRecord]
"""By title, which is `namespace/name`."""

MAY_NOT_LIST: Final = "cannot tell whether another Berth also places Runs"
ALLOW_LIST: Final = "Allow list on Leases in all namespaces."


class OtherBerths:
    """Follows the Leases of the Berths that place Runs. `KruntimesSchedulerWatch` calls `check`."""

    def __init__(self, read_leases: Callable[[], Awaitable[Leases]], own_title: str, clock: Clock, log: Log) -> None:
        """`own_title` is empty for a server without leader election."""
        self._read_leases = read_leases
        self._own_title = own_title
        self._clock = clock
        self._log = log
        self._sightings: dict[str, Sighting] = {}
        self._own_term: str | None = None
        """The acquireTime of the own Lease while that is held."""
        self._own_term_seen_at = 0.0
        self._read_at = -inf
        self._denied_at: float | None = None

    async def check(self) -> Ineligible | None:
        """Read the Leases, and return why the Runs are left to another Berth, if they are."""
        await self._read()
        now = self._clock.monotonic()
        # A Lease that was just released still counts, because its standby is about to take it.
        held = {title for title, seen in self._sightings.items() if now < seen.held_until}
        leases = {title: seen.record for title, seen in self._sightings.items()}
        own_term = leases[self._own_title].acquired if self._own_title in held else None
        if own_term != self._own_term:
            self._own_term = own_term
            self._own_term_seen_at = now

        others = held - {self._own_title}
        if not others:
            return None
        first = first_in_rank({title: leases[title] for title in held})
        if first != self._own_title:
            return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=describe_giving_way(first))
        # The other Berth may have placed Runs until now, and stops at its next check.
        if now < self._own_term_seen_at + KRUNTIMES_CHECK_SECONDS:
            detail = f"this Berth places no Run for a few seconds, until the Berth with the Lease {min(others)} stops"
            return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail)
        return None

    def knows(self, title: str) -> bool:
        """Whether the Lease is that of a Berth which places Runs."""
        return title in self._sightings

    async def _read(self) -> None:
        """A Lease that can no longer be read is held until it expires."""
        # Each denied request is an alarm in an audit log, so those are repeated seldom. But a starting API server
        # denies every request, and a Berth that has seen another must not lose sight of it for that long.
        is_denied = self._denied_at is not None and self._clock.monotonic() < self._denied_at + EXPIRY_SECONDS
        if is_denied and not self._sightings.keys() - {self._own_title}:
            return
        asked_at = self._clock.monotonic()
        try:
            leases = await self._read_leases()
        except KubeError as error:
            if isinstance(error, RefusedError) and error.code == HTTPStatus.FORBIDDEN:
                if self._denied_at is None:
                    self._log.warning(MAY_NOT_LIST, fix=ALLOW_LIST)
                self._denied_at = self._clock.monotonic()
            return
        if asked_at < self._read_at:
            return  # a new leader's own check has overtaken this one
        self._read_at = asked_at
        self._denied_at = None
        before = self._sightings
        self._sightings = {title: sight(self._clock, before.get(title), record) for title, record in leases.items()}


def first_in_rank(leases: Leases) -> str:
    """Return the title of the Lease whose holder places the Runs.

    The Lease of kruntimes is first, because an older Berth gives way to it too. A Lease in `default` is last, because a
    server on a developer's machine takes that one. Otherwise the older Lease wins, also across failovers.
    """

    def rank(title: str) -> tuple[bool, bool, str, str]:
        namespace, _, name = title.partition("/")
        return name != KRUNTIMES_LEASE, namespace == "default", leases[title].created, title

    return min(leases, key=rank)


def describe_giving_way(title: str) -> str:
    """Say that another Berth places the Runs, and what ends that."""
    return f"this Berth places no Run while the Berth with the Lease {title} does: call or stop that one"
