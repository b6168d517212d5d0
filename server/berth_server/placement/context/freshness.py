"""Finds out whether the view of a resource is up to date, for the calls that need to know. `Reader` uses it.

A watch without events may be healthy, or may lag. For example, a caller accepts a view that is at most 5 s old, and the
watch of Nodes has been silent for 20 s. Before refusing the call, Berth tries to confirm the view. It asks the API
server which version the view must have, and waits briefly until the view has reached it.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from berth_server.api.ports import KubeError, Store
from berth_server.objects.clock import Clock
from berth_server.placement.context.resource_view import ResourceView

CONFIRM_SECONDS: Final = 4.0
"""The longest that a call waits to learn that the view is up to date. A quiet resource needs one or two seconds."""
_MAX_OPEN_REQUESTS: Final = 64
"""The most requests that such calls have open at the API server."""


class Freshness:
    """Confirms the views of an `Ingest`. `age` and `wait_for` are its methods of those names."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        views: Mapping[str, ResourceView],
        age: Callable[[str], float],
        wait_for: Callable[[str, int, float], Awaitable[bool]],
    ) -> None:
        self._store = store
        self._clock = clock
        self._views = views
        self._age = age
        self._wait_for = wait_for
        self._lock_by_resource = {resource: asyncio.Lock() for resource in views}
        self._request_slots = asyncio.Semaphore(_MAX_OPEN_REQUESTS)

    async def refresh(self, max_age: float, seconds: float) -> None:
        """Try for `seconds` to bring the age of every view below `max_age`.

        A healthy watch without events looks like one that lags, so this asks the API server. Unlike `Ingest.catch_up`
        it never relists, which no caller may cause.
        """
        # Include the resources that would become too old during the wait. For a small `max_age`, take half of it.
        wanted_age = max(max_age - CONFIRM_SECONDS, max_age / 2)
        await _all_succeed_within(seconds, (self._refresh_resource(resource, wanted_age) for resource in self._views))

    async def _refresh_resource(self, resource: str, wanted_age: float) -> bool:
        # With the lock, a concurrent call finds the view confirmed by the first call, and sends no request of its own.
        async with self._lock_by_resource[resource]:
            if self._age(resource) <= wanted_age:
                return True
            return await self._confirm(resource)

    async def shows_namespace(self, resources: Iterable[str], namespace: str, seconds: float) -> bool:
        """Wait until the views have all objects that the namespace has now. Return False if `seconds` pass first."""
        # A resource that Berth cannot list has no version to reach, and a view of age 0 is known to be up to date.
        unsure = [resource for resource in resources if not self._views[resource].absent and self._age(resource) > 0]
        return await _all_succeed_within(seconds, (self._confirm(resource, namespace) for resource in unsure))

    async def _confirm(self, resource: str, namespace: str = "") -> bool:
        """Return whether the view has caught up with the API server, for one namespace or else for all."""
        view = self._views[resource]
        began = self._clock.monotonic()
        try:
            async with self._request_slots:
                version = await self._store.version_to_reach(resource, view.version, namespace)
        except KubeError:
            return False
        is_reached = await self._wait_for(resource, version, began + CONFIRM_SECONDS)
        if is_reached and not namespace:
            view.confirmed_at = began  # the view's age now counts from here
        return is_reached


async def _all_succeed_within(seconds: float, checks: Iterable[Awaitable[bool]]) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            return all(await asyncio.gather(*checks))
    return False
