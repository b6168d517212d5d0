"""TTL cache of access reviews. Concurrent lookups share one request."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, TypeVar

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import KubeError
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log

MOST: Final = 4096
"""Size of the cache. The least recently used review is evicted first."""
AT_ONCE: Final = 32
IN_LINE: Final = 256
AGAIN_SECONDS: Final = 1.0
"""The pause after a failed request. Lookups fail at once during it, instead of each waiting for the API server."""
Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class Known(Frozen, Generic[Value]):
    """The result of a review, and the time at which it was requested."""

    verdict: Value
    since: float


class ReviewCache(Generic[Key, Value]):
    """Caches each review for `fresh` seconds."""

    def __init__(self, fresh: float, clock: Clock, log: Log) -> None:
        self._fresh = fresh
        self._clock = clock
        self._log = log
        self._logged_error = ""
        self._known: OrderedDict[Key, Known[Value]] = OrderedDict()
        self._asking: dict[Key, asyncio.Task[Value]] = {}
        self._room = asyncio.Semaphore(AT_ONCE)
        self._failure: tuple[float, KubeError] | None = None

    async def ask(self, key: Key, ask: Callable[[], Awaitable[Value]], *, stale: float = 0.0) -> Value:
        """Return the cached review, or call `ask` if it is missing or has expired.

        If `ask` fails, return a review up to `stale` seconds old, or raise PlacementError ACCESS_UNKNOWN.
        """
        known = self._younger(key, self._fresh)
        if known is not None:
            return known.verdict
        try:
            return await self._anew(key, ask)
        except KubeError as error:
            old = self._younger(key, stale)
            if old is None:
                raise self._unavailable(error) from None
            return old.verdict

    def _unavailable(self, error: KubeError) -> PlacementError:
        if str(error) != self._logged_error:
            self._logged_error = str(error)
            self._log.warning(
                "cannot review callers: check that Berth has the ClusterRole system:auth-delegator", reason=str(error)
            )
        return PlacementError(
            Reason.ACCESS_UNKNOWN, "Cannot authorize the call: the API server is unavailable. Try again."
        )

    async def _anew(self, key: Key, ask: Callable[[], Awaitable[Value]]) -> Value:
        asking = self._asking.get(key)
        if asking is None:
            if self._failure is not None and self._clock.monotonic() < self._failure[0]:
                raise self._failure[1]
            if len(self._asking) >= IN_LINE:
                raise KubeError(f"{IN_LINE} access reviews are already pending")
            asking = self._asking[key] = asyncio.create_task(self._remember(key, ask))
            asking.add_done_callback(lambda task: self._over(key, task))
        # A cancelled caller must not cancel the request that others share.
        return await asyncio.shield(asking)

    async def _remember(self, key: Key, ask: Callable[[], Awaitable[Value]]) -> Value:
        async with self._room:
            # Count the TTL from the request, not from the response.
            asked = self._clock.monotonic()
            verdict = await ask()
        self._known[key] = Known(verdict, asked)
        self._known.move_to_end(key)
        while len(self._known) > MOST:
            self._known.popitem(last=False)
        return verdict

    def _over(self, key: Key, task: asyncio.Task[Value]) -> None:
        del self._asking[key]
        error = None if task.cancelled() else task.exception()
        if isinstance(error, KubeError):
            self._failure = (self._clock.monotonic() + AGAIN_SECONDS, error)

    def _younger(self, key: Key, seconds: float) -> Known[Value] | None:
        known = self._known.get(key)
        if known is None or self._clock.monotonic() - known.since >= seconds:
            return None
        self._known.move_to_end(key)
        return known
