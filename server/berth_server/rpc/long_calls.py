"""Runs each caller's long calls one at a time, without reading their messages.

A long call runs a 10 ms step in every iteration of the event loop, so a hundred at once would stretch each iteration to
a second.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from berth_server.auth.callers import known_caller

LONG_CALLS: Final = frozenset({"PlanBatch", "PlanGroup", "Explain", "Simulate", "GetServerInfo"})


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap one RPC's handler so that each authenticated caller's calls run in turn. Trusted callers do not wait."""
    locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def in_order(request: Any, context: Any) -> Any:
        if not (caller := known_caller()):
            return await behaviour(request, context)
        async with locks.setdefault(caller, asyncio.Lock()):
            return await behaviour(request, context)

    return in_order
