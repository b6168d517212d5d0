"""Keeps one caller's expensive calls, such as simulations, from slowing down the event loop.

An expensive call works for 10 ms in every iteration of the event loop. A hundred of them at once would stretch each
iteration to a second. So each caller's calls of one such method run one after another.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from berth_server.auth.callers import known_caller

EXPENSIVE_CALLS: Final = frozenset(
    {"PlanBatch", "PlanGroup", "Explain", "ExplainPending", "Simulate", "PreviewPreemption", "GetServerInfo"}
)
"""The methods that can compute for a long time."""


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap a handler so that each caller's calls run one after another. Trusted callers bypass this."""
    # The references are weak, so a caller's lock disappears with the caller's last call.
    lock_by_caller: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run_under_lock(request: Any, context: Any) -> Any:
        caller = known_caller()
        is_trusted = not caller
        if is_trusted:
            return await behaviour(request, context)
        async with lock_by_caller.setdefault(caller, asyncio.Lock()):
            return await behaviour(request, context)

    return run_under_lock
