"""Limits the number of concurrent gRPC calls, and rejects new calls during shutdown.

This has nothing to do with the admission of Kubernetes. The limiter needs no lock, because there is no await between
the check and the increment.
"""

from types import TracebackType
from typing import Final, Self

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.callers import known_caller

DEFAULT_LIMIT: Final = 256


class CallLimiter:
    """A context manager that counts a call while it is in progress: `with limiter: ...`.

    Entering raises PlacementError OVER_LIMIT at the limit, and SHUTTING_DOWN after `close`. One authenticated caller
    gets at most three quarters of the limit, so that its waiting calls cannot lock out other callers.
    """

    def __init__(self, limit: int = DEFAULT_LIMIT, what: str = "calls") -> None:
        """`what` is the plural noun for the counted calls in error messages, such as "watches"."""
        self._what = what
        self._limit = limit
        self._limit_per_caller = limit - limit // 4  # three quarters

        self._in_progress = 0
        self._in_progress_by_caller: dict[str, int] = {}
        """Only authenticated callers that have a call in progress have an entry."""

        self._is_closed = False
        self._turned_away = 0

    @property
    def turned_away(self) -> int:
        """The number of calls rejected since `close`."""
        return self._turned_away

    @property
    def in_progress(self) -> int:
        """The number of calls in progress."""
        return self._in_progress

    def close(self) -> None:
        """Reject all new calls. Calls in progress continue."""
        self._is_closed = True

    def __enter__(self) -> Self:
        if self._is_closed:
            self._turned_away += 1
            raise shutting_down()
        if self._in_progress >= self._limit:
            raise self._server_limit_error()

        # The name is empty if the caller is trusted or authentication is off. Such callers have no limit of their own.
        caller = known_caller()
        if caller:
            self._add_call_of(caller)
        self._in_progress += 1
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._in_progress -= 1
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
            f"The server has {self._limit} {self._what} in progress, which is its limit: try again in a second.",
            metadata={"limit": str(self._limit), "subject": f"concurrent {self._what}"},
        )

    def _caller_limit_error(self, caller: str, count: int) -> PlacementError:
        return PlacementError(
            Reason.OVER_LIMIT,
            f"{caller} has {count} {self._what} in progress, the limit for one caller: wait for one to end.",
            metadata={"limit": str(self._limit_per_caller), "subject": caller},
        )


def shutting_down() -> PlacementError:
    """Return the error that callers get from a draining server."""
    return PlacementError(Reason.SHUTTING_DOWN, "This server is shutting down: call another replica or try again.")
