"""Sends one write of the `KubernetesStore`, and turns a failure into the KubeError that says what may have happened.

- No response, or a 5xx: the outcome is unknown. The error has the write's timeout, until which it may still land.
- A 429: similar writes pause for as long as the API server asks.
- A 403 from an API server that is starting and has not read Berth's roles: reported as throttling, with such a pause.
- Another known code, such as 404, 409 or 422: nothing was written. `api_errors` has the list.

Each write also affects later ones. `WriteTimeout` learns how long it took, so that later writes get more time while an
admission webhook is slow. And it counts towards `is_busy`, which delays Kubernetes Events.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from http import HTTPStatus
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from berth_server.api.ports import KubeError, ObjectRef, OutcomeUnknownError, RefusedError, ThrottledError
from berth_server.kube.client.api_errors import DEFAULT_RETRY_AFTER, UnavailableError, write_failure
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.exchange import Response
from berth_server.kube.client.readiness import Start, read_start_state
from berth_server.kube.scheme import Scheme
from berth_server.kube.write_timeout import SHORT_SECONDS, WriteTimeout
from berth_server.objects.repair import unfolded

CLIENT_MARGIN_SECONDS: Final = 1.0
"""How long the client waits beyond the timeout at which the API server aborts a write."""
BUSY_WRITES: Final = 16
BUSY_SECONDS: Final = 0.25
"""With BUSY_WRITES writes in this time the store is busy, and the event recorder delays Kubernetes Events."""
_SUCCESS_CODES: Final = (200, 201, 202)
_LACKS_RIGHT: Final = 'is forbidden: User "'
"""The words in a 403 from authorization. A 403 from admission, such as from a webhook, has other words."""


class _PauseScope(NamedTuple):
    """The writes that one 429 pauses.

    Other writes continue, because the 429 may come from a webhook that applies to only one namespace.
    """

    kind: str
    namespace: str
    subresource: str


class WriteSender:
    """Sends writes, and never retries one."""

    def __init__(
        self, connection: Connection, scheme: Scheme, write_timeout: WriteTimeout, monotonic: Callable[[], float]
    ) -> None:
        self._connection = connection
        self._scheme = scheme
        self._write_timeout = write_timeout
        self._monotonic = monotonic
        self._paused_until: dict[_PauseScope, float] = {}
        self._recent_send_times = deque([-inf] * BUSY_WRITES, maxlen=BUSY_WRITES)
        """When the last BUSY_WRITES writes were sent, oldest first, in monotonic seconds."""

    def is_busy(self) -> bool:
        """Whether BUSY_WRITES writes were sent within the last BUSY_SECONDS."""
        oldest = self._recent_send_times[0]
        return self._monotonic() < oldest + BUSY_SECONDS

    async def send(
        self, method: str, ref: ObjectRef, subresource: str, body: Any, content_type: str, *, dry_run: bool = False
    ) -> Response:
        """Send one write and return the successful response. `body` is bytes, or data for JSON. Raises a KubeError."""
        scope = _PauseScope(ref.kind, ref.namespace, subresource)
        if scope in self._paused_until:
            await self._wait_for_end_of_pause(scope)

        timeout = self._write_timeout.seconds()
        began = self._monotonic()
        self._recent_send_times.append(began)
        try:
            response = await self._connection.request(
                method,
                self._path_with_query(ref, subresource, timeout, dry_run=dry_run),
                body=_encode_body(body),
                content_type=content_type,
                seconds=timeout + CLIENT_MARGIN_SECONDS,
                # The Lease must also cover the time beyond the usual timeout.
                extra_seconds=timeout - SHORT_SECONDS,
            )
        except UnavailableError as error:
            self._record_missing_response(timeout, took=self._monotonic() - began)
            unknown = OutcomeUnknownError(str(error))
            unknown.timeout = timeout
            raise unknown from None

        took = self._monotonic() - began
        is_server_error = response.code >= HTTPStatus.INTERNAL_SERVER_ERROR
        retry_gets_more_time = self._write_timeout.record_write(timeout, took, failed=is_server_error)
        if response.code in _SUCCESS_CODES:
            return response

        failure = await self._failure_of(response, timeout, retry_gets_more_time=retry_gets_more_time)
        if isinstance(failure, ThrottledError):
            self._pause(scope, failure.retry_after)
        raise failure

    def _path_with_query(self, ref: ObjectRef, subresource: str, timeout: int, *, dry_run: bool) -> str:
        path = self._scheme.api(ref.kind).path(ref.namespace, ref.name)
        if subresource:
            path += f"/{subresource}"
        query = f"timeout={timeout}s&fieldManager=berth"
        if dry_run:
            query += "&dryRun=All"
        return f"{path}?{query}"

    def _record_missing_response(self, timeout: int, took: float) -> None:
        # At its timeout, the API server may close the connection instead of answering, so later writes may need more
        # time. If the client's own timeout has passed, that proves nothing: this process may have been paused.
        if took < timeout + CLIENT_MARGIN_SECONDS:
            self._write_timeout.record_write(timeout, took, failed=True)

    async def _failure_of(self, response: Response, timeout_seconds: int, *, retry_gets_more_time: bool) -> KubeError:
        failure = write_failure(response.code, response.body, response.retry_after)
        if await self._is_denied_while_starting(failure):
            return ThrottledError(f"the API server is still starting: {failure}", retry_after=DEFAULT_RETRY_AFTER)

        if isinstance(failure, OutcomeUnknownError):
            # The 5xx may come from a proxy, while the API server still works on the write until the timeout.
            failure.timeout = timeout_seconds
            if retry_gets_more_time:
                # `status` is set only for an answer that more time would not have changed.
                failure.status = ""
        return failure

    async def _is_denied_while_starting(self, failure: KubeError) -> bool:
        """Whether the API server has denied a write only because it is starting, and has not read Berth's roles yet.

        Such a write can be repeated. Reporting it as refused would end a caller's reservation for good.
        """
        if not isinstance(failure, RefusedError) or _LACKS_RIGHT not in str(failure):
            return False
        try:
            return await read_start_state(self._connection) is not Start.FINISHED
        except KubeError:
            return False

    def _pause(self, scope: _PauseScope, seconds: float) -> None:
        """Delay the writes of `scope` for at least `seconds`, and forget the pauses that have ended."""
        now = self._monotonic()
        self._paused_until = {paused: until for paused, until in self._paused_until.items() if until > now}
        current_end = self._paused_until.get(scope, now)
        self._paused_until[scope] = max(current_end, now + seconds)

    async def _wait_for_end_of_pause(self, scope: _PauseScope) -> None:
        seconds_left = self._paused_until[scope] - self._monotonic()
        if seconds_left > 0:
            await asyncio.sleep(seconds_left)


def _encode_body(body: Any) -> bytes:
    if isinstance(body, bytes):
        return body
    # `unfolded` restores the values that were wrapped on reading because msgspec cannot decode them.
    return unfolded(msgspec.json.encode(body))
