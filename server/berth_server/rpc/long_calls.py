"""Runs each caller's long calls one at a time. It does not inspect the request messages.

A long call works for 10 ms in every iteration of the event loop. Without this limit, a hundred concurrent long calls
would stretch each iteration to a second.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from berth_server.auth.callers import known_caller

LONG_CALLS: Final = frozenset(
    {"PlanBatch", "PlanGroup", "Explain", "ExplainPending", "Simulate", "PreviewPreemption", "GetServerInfo"}
)


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap a handler so that each caller's calls run in turn. Callers without quotas bypass this."""
    locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def in_order(request: Any, context: Any) -> Any:
        if not (caller := known_caller()):
            return await behaviour(request, context)
        async with locks.setdefault(caller, asyncio.Lock()):
            return await behaviour(request, context)

    return in_order
