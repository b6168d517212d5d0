"""Waits until a new leader's watches show the previous leader's writes."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from berth_server.api.ports import KubeError
from berth_server.objects.followed import Role
from berth_server.observability.logging import Log
from berth_server.placement.service import PlacementService

ReadNewestVersion = Callable[[str], Awaitable[int]]
"""Returns the API server's current resource version for a kind. Raises a KubeError."""
ReadLastChange = Callable[[str, int, int], Awaitable[int]]
"""Takes a kind, the version that its watch has reached, and the API server's current version.

Returns the version that the watch must reach to show all changes between those two.
"""


WATCH_WAIT_SECONDS: Final = 1.0
"""The longest that a new leader waits for a watch to catch up before it lists the resource again."""
_LAST_CHANGE_SECONDS: Final = 1.0
"""About how long a call of `ReadLastChange` takes."""
_EMPTY_LIST_SECONDS: Final = 0.2
_LISTED_PER_SECOND: Final = 5000
"""With _EMPTY_LIST_SECONDS, an estimate of how long it takes to list a number of objects."""
_RETRY_SECONDS: Final = 0.5
"""The pause after a failed read of the latest resource version."""


class WatchCatchUp:
    """Brings the watches of a replica up to date with the API server.

    A standby's watches may lag behind the API server. If it scheduled at once, it could give away capacity that the
    previous leader has just used. So it reads the latest resource version of each kind, and waits for the watch to
    reach that version. If the watch is too slow, the kind is listed again.

    A resource version also counts the writes to other kinds. Say the API server is at version 900, and the last change
    of a Node was at 700. The watch of Nodes then stays at 700 although it misses nothing. If a new list of the kind
    would be slow, the leader therefore first asks for the version of the kind's last change, and waits only for that.
    """

    def __init__(self, newest: ReadNewestVersion, last_change: ReadLastChange | None, log: Log) -> None:
        self._request_newest_version = newest
        self._request_last_change = last_change
        self._log = log

    async def run(self, service: PlacementService) -> list[asyncio.Task[None]]:
        """Wait for the watches of every kind that a leader decides on or writes.

        Items, candidates and groups are required. The related kinds that Berth writes before a bind, such as claims,
        are optional: they are awaited only while they make progress. Return their tasks, which may still be running.
        """
        required = []
        optional: dict[str, asyncio.Task[None]] = {}
        for kind, followed in service.kinds.followed.items():
            if followed.role is not Role.RELATED:
                required.append(self._catch_up(service, kind))
            elif followed.writes and _has_watch(service, kind):
                optional[kind] = asyncio.create_task(self._catch_up(service, kind), name=f"catch up {kind}")

        await asyncio.gather(*required, service.ingest.wait_for_optional(optional))
        return list(optional.values())

    async def _catch_up(self, service: PlacementService, kind: str) -> None:
        """Wait until the view of a kind has all changes up to now. If its watch is too slow, list the kind again."""
        view = service.ingest.watch_caches[kind]
        version = await self._newest_version_with_retries(kind)
        object_count = len(view.known)
        list_seconds = _EMPTY_LIST_SECONDS + object_count / _LISTED_PER_SECOND

        # The newest version also counts writes to other kinds, so a watch can seem behind although it misses nothing.
        # The version of this kind's last change is a lower target, but asking for it takes time too.
        seems_behind = view.version < version
        is_asking_faster_than_listing = list_seconds > _LAST_CHANGE_SECONDS
        if seems_behind and is_asking_faster_than_listing and self._request_last_change is not None:
            version = await self._request_last_change(kind, view.version, version)

        # A quiet watch never shows that it is up to date, so wait no longer than a new list would take.
        await service.ingest.catch_up(kind, version, min(WATCH_WAIT_SECONDS, list_seconds))

    async def _newest_version_with_retries(self, kind: str) -> int:
        """Return the API server's current resource version for a kind. Retry until the API server answers."""
        logged_problem = ""
        while True:
            try:
                return await self._request_newest_version(kind)
            except KubeError as error:
                if str(error) != logged_problem:
                    logged_problem = str(error)
                    self._log.warning("cannot read the latest resource version", kind=kind, reason=logged_problem)
            await asyncio.sleep(_RETRY_SECONDS)


def _has_watch(service: PlacementService, kind: str) -> bool:
    """Whether the kind is watched. It is not if the last list found the kind unavailable."""
    return not service.ingest.watch_caches[kind].listed_absent
