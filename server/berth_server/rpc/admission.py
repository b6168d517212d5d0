"""Limits the gRPC calls that are in progress, under load and at shutdown.

This has nothing to do with the admission of Kubernetes.

`CallLimiter` bounds the calls, `one_at_a_time` lines up a caller's expensive calls, and `LongLivedCalls` ends those
that would delay a shutdown.
"""

import asyncio
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Final, Self
from weakref import WeakValueDictionary

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.callers import known_caller

DEFAULT_LIMIT: Final = 256


class CallLimiter:
    """A context manager that counts a call while it is in progress: `with limiter: ...`.

    Entering raises PlacementError OVER_LIMIT at the limit, and SHUTTING_DOWN after `close`. One authenticated caller
    gets at most three quarters of the limit, so that its waiting calls cannot lock out other callers.

    It needs no lock, because there is no await between the check and the increment.
    """

    def __init__(self, limit: int = DEFAULT_LIMIT, what: str = "calls") -> None:
        """`what` is the plural noun for the counted calls in error messages, such as "watches"."""
        self._what = what
        self.limit = limit
        self._limit_per_caller = limit - limit // 4  # three quarters

        self.in_progress = 0
        self._in_progress_by_caller: dict[str, int] = {}
        """Only authenticated callers that have a call in progress have an entry."""

        self._is_closed = False
        self.turned_away = 0
        """The number of calls rejected since `close`."""

    def close(self) -> None:
        """Reject all new calls. Calls in progress continue."""
        self._is_closed = True

    def __enter__(self) -> Self:
        if self._is_closed:
            self.turned_away += 1
            raise shutting_down()
        if self.in_progress >= self.limit:
            raise self._server_limit_error()

        # The name is empty if the caller is trusted or authentication is off. Such callers have no limit of their own.
        caller = known_caller()
        if caller:
            self._add_call_of(caller)
        self.in_progress += 1
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.in_progress -= 1
        caller = known_caller()
        if caller:
            self._remove_call_of(caller)

    def _add_call_of(self, caller: str) -> None:
        count = self._in_progress_by_caller.get(caller, 0)
        if count >= self._limit_per_caller:
            raise self._caller_limit_error(caller, count)
        self._in_progress_by_caller[caller] = count + 1

    def _remove_call_of(self, caller: str) -> None:
        self._in_progress_by_caller[caller] -= 1
        if self._in_progress_by_caller[caller] == 0:
            del self._in_progress_by_caller[caller]

    def _server_limit_error(self) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"The server has {self.limit} {self._what} in progress, which is its limit: try again in a second.",
            metadata={"limit": str(self.limit), "subject": f"concurrent {self._what}"},
        )

    def _caller_limit_error(self, caller: str, count: int) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"{caller} has {count} {self._what} in progress, the limit for one caller: wait for one to end.",
            metadata={"limit": str(self._limit_per_caller), "subject": caller},
        )


EXPENSIVE_CALLS: Final = frozenset(
    {"PlanBatch", "PlanGroup", "Explain", "ExplainPending", "Simulate", "PreviewPreemption", "GetServerInfo"}
)
"""The methods that can compute for a long time."""


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap a handler so that each caller's calls run one after another. Trusted callers bypass this.

    An expensive call, such as a simulation, works for 10 ms in every iteration of the event loop. A hundred of them at
    once would stretch each iteration to a second.
    """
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


_GRACE_SECONDS: Final = 0.2
"""How long a call continues after `drain`. This lets a health watcher see NOT_SERVING before its stream ends."""


class LongLivedCalls:
    """Ends streams, Pop and WaitForReservation at shutdown, because they would not end by themselves in time.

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


def shutting_down() -> PlacementError:
    """Return the error that callers get from a draining server."""
    return PlacementError(Reason.SHUTTING_DOWN, "This server is shutting down: call another replica or try again.")
