"""Ends streams and waiting calls when the server shuts down, because they would not end by themselves in time."""

import asyncio
from collections.abc import Awaitable
from typing import Any, Final

from berth_server.rpc.admission import shutting_down

_GRACE_SECONDS: Final = 0.2
"""How long a call continues after `drain`. This lets a health watcher see NOT_SERVING before its stream ends."""


class LongLivedCalls:
    """The open streams and WaitForReservation calls.

    Each call runs inside an `asyncio.timeout`, which has no expiry time until `drain` sets one.
    """

    def __init__(self) -> None:
        self.is_draining = False
        self._timeouts: set[asyncio.Timeout] = set()

    async def run(self, call: Awaitable[Any]) -> Any:
        """Await a call. Raises PlacementError SHUTTING_DOWN if the server drains first."""
        timeout = asyncio.timeout(_GRACE_SECONDS if self.is_draining else None)
        self._timeouts.add(timeout)
        try:
            async with timeout:
                return await call
        except TimeoutError:
            if not timeout.expired():
                raise  # the call itself has raised it
            raise shutting_down() from None
        finally:
            self._timeouts.discard(timeout)

    def drain(self) -> None:
        """End all calls after a short grace period, including those that begin later."""
        if self.is_draining:
            return  # every timeout is set already, and one that is expiring cannot be rescheduled
        self.is_draining = True

        end = asyncio.get_running_loop().time() + _GRACE_SECONDS
        for timeout in self._timeouts:
            timeout.reschedule(end)
