"""Runs the long calls of one caller one at a time. It must not look at a message.

A long call takes a step of 10 ms in every turn of the loop, so a hundred at once would make each turn last a second.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from berth_server.auth.callers import known_caller

LONG_CALLS: Final = frozenset({"PlanBatch", "PlanGroup", "Explain", "Simulate", "GetServerInfo"})


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap the handler of one RPC. Calls of a known caller wait for its earlier ones; trusted callers do not wait."""
    locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def in_order(request: Any, context: Any) -> Any:
        if not (caller := known_caller()):
            return await behaviour(request, context)
        async with locks.setdefault(caller, asyncio.Lock()):
            return await behaviour(request, context)

    return in_order
