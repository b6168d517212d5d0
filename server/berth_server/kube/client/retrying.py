"""A connection that retries as kubectl does, for the commands that run without a Berth server.

Such a command reads the cluster only once, so a single lost connection or a busy API server would make it fail.
"""

import asyncio
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

from typing_extensions import override

from berth_server.kube.client.api_errors import DisconnectedError, UnavailableError, read_failure
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.exchange import Response

_RETRIES: Final = 10
_RETRY_SECONDS: Final = 1.0
"""The pause after a lost connection. This pause and the number of retries are the same as in client-go."""


class RetryingConnection(Connection):
    """Repeats a read or a dry run after a lost connection, and when a busy API server sends Retry-After."""

    @override
    async def request(self, method: str, path: str, **options: Any) -> Response:
        if not _stores_nothing(method, options.get("params")):
            return await super().request(method, path, **options)

        for _ in range(_RETRIES):
            try:
                response = await super().request(method, path, **options)
            except DisconnectedError:
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            pause = _requested_pause(response)
            if pause is None:
                return response
            await asyncio.sleep(pause)

        # The caller gets the outcome of the last try, whatever it is.
        return await super().request(method, path, **options)


def _stores_nothing(method: str, params: Mapping[str, str] | None) -> bool:
    if method == "GET":
        return True
    return params is not None and "dryRun" in params


def _requested_pause(response: Response) -> float | None:
    """Return the pause in seconds if the API server asks for a retry, otherwise None."""
    if response.code < HTTPStatus.TOO_MANY_REQUESTS:
        return None
    failure = read_failure(response.code, response.body, response.retry_after)
    if not isinstance(failure, UnavailableError):
        return None

    # `failure.retry_after` is 0 both without the header and for `Retry-After: 0`, which does ask for a retry.
    asks_for_retry = failure.retry_after > 0 or response.retry_after == "0"
    return failure.retry_after if asks_for_retry else None
