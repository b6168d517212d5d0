"""Caches the API server's answers to TokenReviews and SubjectAccessReviews, so that few calls wait for a review.

`access` has one cache for tokens and one for rights. Concurrent lookups of one key share one request. While the API
server is unavailable, a lookup can choose to accept an expired answer.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from typing import Final, Generic, TypeVar

from berth_server.api.errors import FROM_LEADER, PlacementError, Reason
from berth_server.api.ports import KubeError, NotFoundError, RefusedError
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log

MAX_ENTRIES: Final = 4096
"""Size of the cache. The least recently used review is evicted first."""
MAX_IN_FLIGHT: Final = 32
"""The most requests that are at the API server at once."""
MAX_PENDING: Final = 256
"""The most requests that are in flight or wait for a slot. A lookup beyond that fails at once."""
RETRY_SECONDS: Final = 1.0
"""The pause after a failed request. Lookups fail at once during it, instead of each waiting for the API server."""
RECHECK_SECONDS: Final = 1.0
"""How often an open call looks up its reviews again."""
_AHEAD_SECONDS: Final = RECHECK_SECONDS + 3.0
"""How long before its expiry the review of an open call is repeated. A request may take 3 s."""
_RENEWAL_WAIT_SECONDS: Final = 0.25
"""How long a renewal waits for a review if it may use an expired one. An SDK leaves a replica whose renewals hang."""
Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class _CachedReview(Frozen, Generic[Value]):
    """The result of a review, and the time at which it was requested."""

    verdict: Value
    requested_at: float


class _FailedReview(Frozen):
    """The error of the last failed request. No new request is sent before the monotonic time `retry_at`."""

    error: KubeError
    retry_at: float


class ReviewCache(Generic[Key, Value]):
    """Caches each review for `fresh_seconds`."""

    def __init__(self, fresh_seconds: float, clock: Clock, log: Log, is_leader: Callable[[], bool]) -> None:
        self._is_leader = is_leader
        self._fresh_seconds = fresh_seconds
        self._clock = clock
        self._log = log
        self._logged_error = ""
        self._known: OrderedDict[Key, _CachedReview[Value]] = OrderedDict()
        self._pending: dict[Key, asyncio.Task[Value]] = {}
        """The requests that are in flight or wait for a slot."""
        self._request_slots = asyncio.Semaphore(MAX_IN_FLIGHT)
        self._last_failure: _FailedReview | None = None

    async def ask(
        self,
        key: Key,
        send_review: Callable[[], Awaitable[Value]],
        *,
        stale_seconds: float = 0.0,
        is_recheck: bool = False,
        is_renewal: bool = False,
    ) -> Value:
        """Return the cached review, or call `send_review` if it is missing or has expired.

        While the API server is unavailable, return a review up to `stale_seconds` old. Without a review, raise
        PlacementError ACCESS_UNKNOWN. A recheck asks early, because its call goes on during the request.
        """
        seconds_ahead = _AHEAD_SECONDS if is_recheck else 0.0
        cached = self._cached_within(key, self._fresh_seconds - seconds_ahead)
        if cached is not None:
            return cached.verdict
        expired = self._cached_within(key, stale_seconds) if is_renewal else None
        try:
            if expired is None:
                return await self._request_or_join(key, send_review)
            # The request goes on, and its answer applies to the next renewal.
            with suppress(TimeoutError):
                async with asyncio.timeout(_RENEWAL_WAIT_SECONDS):
                    return await self._request_or_join(key, send_review)
        except KubeError as error:
            # After an early request, the last review may still last until the next recheck.
            cached = self._cached_within(key, self._fresh_seconds - RECHECK_SECONDS)
            if cached is None and self._is_api_server_unavailable():
                cached = self._cached_within(key, stale_seconds)
            if cached is None:
                raise self._unavailable(error) from None
            return cached.verdict
        return expired.verdict

    def _is_api_server_unavailable(self) -> bool:
        """Whether the last request has met an outage. A 403 is none, and neither is a flood of pending requests."""
        if self._last_failure is None:
            return False
        error = self._last_failure.error
        return error.is_unreachable or not isinstance(error, RefusedError | NotFoundError)

    def _unavailable(self, error: KubeError) -> PlacementError:
        """Return the error for the caller. Log the API server's error, unless it repeats the one logged last."""
        if str(error) != self._logged_error:
            self._logged_error = str(error)
            self._log.warning(
                "cannot review callers: check that Berth has the ClusterRole system:auth-delegator", reason=str(error)
            )
        problem = "is unavailable" if self._is_api_server_unavailable() else "has not reviewed the caller"
        message = f"Cannot authorize the call: the API server {problem}. Try again."
        metadata = {FROM_LEADER: "true"} if self._is_leader() else {}
        return PlacementError(Reason.ACCESS_UNKNOWN, message, metadata=metadata)

    async def _request_or_join(self, key: Key, send_review: Callable[[], Awaitable[Value]]) -> Value:
        request = self._pending.get(key)
        if request is None:
            self._check_may_send_request()
            request = asyncio.create_task(self._request_and_store(key, send_review))
            self._pending[key] = request
            request.add_done_callback(lambda task: self._request_done(key, task))
        # A cancelled caller must not cancel the request that others share.
        return await asyncio.shield(request)

    def _check_may_send_request(self) -> None:
        """Raise KubeError during the pause after a failure, or if too many requests are pending."""
        failure = self._last_failure
        if failure is not None and self._clock.monotonic() < failure.retry_at:
            raise failure.error
        if len(self._pending) >= MAX_PENDING:
            raise KubeError(f"{MAX_PENDING} access reviews are already pending")

    async def _request_and_store(self, key: Key, send_review: Callable[[], Awaitable[Value]]) -> Value:
        async with self._request_slots:
            # Count the TTL from the request, not from the response.
            requested_at = self._clock.monotonic()
            verdict = await send_review()
        self._last_failure = None
        self._known[key] = _CachedReview(verdict, requested_at)
        self._known.move_to_end(key)
        while len(self._known) > MAX_ENTRIES:
            self._known.popitem(last=False)
        return verdict

    def _request_done(self, key: Key, task: asyncio.Task[Value]) -> None:
        del self._pending[key]
        error = None if task.cancelled() else task.exception()
        if isinstance(error, KubeError):
            self._last_failure = _FailedReview(error, retry_at=self._clock.monotonic() + RETRY_SECONDS)

    def _cached_within(self, key: Key, seconds: float) -> _CachedReview[Value] | None:
        """Return the cached review if it is less than `seconds` old, and mark it as recently used."""
        cached = self._known.get(key)
        if cached is None or self._clock.monotonic() - cached.requested_at >= seconds:
            return None
        self._known.move_to_end(key)
        return cached
