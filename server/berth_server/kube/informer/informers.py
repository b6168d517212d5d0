"""Lists and watches several kinds, with one `Informer` for each."""

from collections.abc import AsyncIterator

from berth_server.api.ports import Listing, WatchEvent
from berth_server.kube.client.connection import Connection
from berth_server.kube.informer.informer import SILENCE_SECONDS, Informer
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics


class Informers:
    """The part of `api.ports.Store` that follows a cluster, which is all that the guard needs of it."""

    def __init__(
        self,
        connection: Connection,
        scheme: Scheme,
        metrics: Metrics,
        log: Log,
        clock: Clock,
        *,
        silence: float = SILENCE_SECONDS,
    ) -> None:
        """After `silence` seconds in which a watch sends nothing, its connection is considered dead."""
        self._informers = {
            name: Informer(followed, scheme.decoder, connection, metrics, log, clock, silence=silence)
            for name, followed in scheme.followed.items()
        }

    def list(self, kind: str) -> AsyncIterator[Listing]:
        """Yield all objects. Waits while the API server is unavailable or does not yet serve a required resource."""
        return self._informers[kind].list()

    def watch(self, kind: str, since: int) -> AsyncIterator[WatchEvent]:
        """Yield the changes after `since`. Reconnects when a connection is lost."""
        return self._informers[kind].watch(since)

    def age(self, kind: str) -> float:
        """Return the seconds since the API server last sent data."""
        return self._informers[kind].age()

    async def version_to_reach(self, kind: str, since: int, namespace: str = "") -> int:
        """Return the version that a watch at `since` must reach to show all changes so far. Raises a KubeError."""
        return await self._informers[kind].version_to_reach(since, namespace)

    async def last_served_change(self, kind: str, since: int) -> int:
        """Return the version that a watch at `since` must reach to show all that a new watch would show."""
        return await self._informers[kind].last_served_change(since)

    async def newest(self, kind: str) -> int:
        """Return the API server's current resource version for `kind`. Raises a KubeError."""
        return await self._informers[kind].newest()

    async def last_change(self, kind: str, since: int, until: int) -> int:
        """Return the version that a watch from `since` must reach to show every change up to `until`."""
        return await self._informers[kind].last_change(since, until)
