"""Remembers verdicts for some seconds, and asks for each one once at a time. What they mean it does not know."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from berth_server.api.ports import KubeError
from berth_server.objects.clock import Clock

MOST: Final = 4096
"""Verdicts that are kept; of more the least recently used is asked for anew."""
AT_ONCE: Final = 32
IN_LINE: Final = 256
AGAIN_SECONDS: Final = 1.0
"""After a failure nobody is asked for so long: an API server that is away must not be waited for by every call."""
Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


@dataclass(frozen=True, slots=True)
class Known(Generic[Value]):
    """A verdict, and since when it is one."""

    verdict: Value
    since: float


class ReviewCache(Generic[Key, Value]):
    """Verdicts by what was asked. `fresh`: seconds for which one holds."""

    def __init__(self, fresh: float, clock: Clock) -> None:
        self._fresh = fresh
        self._clock = clock
        self._known: OrderedDict[Key, Known[Value]] = OrderedDict()
        self._asking: dict[Key, asyncio.Task[Value]] = {}
        self._room = asyncio.Semaphore(AT_ONCE)
        self._failure: tuple[float, KubeError] | None = None

    def fresh(self, key: Key) -> Known[Value] | None:
        """Return the verdict if it is known and holds."""
        return self._younger(key, self._fresh)

    async def ask(self, key: Key, ask: Callable[[], Awaitable[Value]], *, stale: float = 0.0) -> Value:
        """Return the verdict, asking for it if it is not known, or too old.

        `stale`: seconds up to which an older one does when it can't be had anew. Raises the KubeError otherwise.
        """
        known = self.fresh(key)
        if known is not None:
            return known.verdict
        try:
            return await self._anew(key, ask)
        except KubeError:
            old = self._younger(key, stale)
            if old is None:
                raise
            return old.verdict

    async def _anew(self, key: Key, ask: Callable[[], Awaitable[Value]]) -> Value:
        asking = self._asking.get(key)
        if asking is None:
            if self._failure is not None and self._clock.monotonic() < self._failure[0]:
                raise self._failure[1]
            if len(self._asking) >= IN_LINE:
                raise KubeError(f"{IN_LINE} reviews wait for their answers")
            asking = self._asking[key] = asyncio.create_task(self._remember(key, ask))
            asking.add_done_callback(lambda task: self._over(key, task))
        # Whoever goes away must not take the verdict from those who wait for it, too.
        return await asyncio.shield(asking)

    async def _remember(self, key: Key, ask: Callable[[], Awaitable[Value]]) -> Value:
        async with self._room:
            # It was true when it was asked, not when the answer came.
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
