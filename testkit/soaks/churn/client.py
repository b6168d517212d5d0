"""Writes as a tenant or an operator does: a write is repeated while the API server is away."""

import asyncio
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final, TypeVar

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, RefusedError
from testkit.cluster.api import JSON
from testkit.cluster.realistic.objects import Objects

T = TypeVar("T")
_INVALID: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY)
_TOKEN_SECONDS: Final = 7 * 24 * 3600


class Client:
    """Raises RefusedError for an invalid object."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    async def create(self, raw: JSON) -> None:
        await _repeat(lambda: self._objects.create(raw), done=ConflictError)

    async def patch(self, raw: JSON, patch: JSON) -> None:
        await _repeat(lambda: self._objects.patch(raw, patch), done=NotFoundError)

    async def delete(self, raw: JSON) -> None:
        """Delete with the object's own grace period. The garbage collector deletes what it owns."""
        await _repeat(lambda: self._objects.delete(raw, {"propagationPolicy": "Background"}), done=NotFoundError)

    async def token_of(self, account: JSON) -> str:
        """Ask for a ServiceAccount's token for Berth, which outlasts any run."""
        request = {"spec": {"audiences": ["berth"], "expirationSeconds": _TOKEN_SECONDS}}
        answer = await _repeat(lambda: self._objects.post(account, "/token", request))
        return answer["status"]["token"]


async def _repeat(write: Callable[[], Awaitable[T]], done: type[KubeError] | tuple[()] = ()) -> T | None:
    """`done` is the error which shows that an earlier try has been applied, or that nothing is left to do."""
    while True:
        try:
            return await write()
        except done:
            return None
        except KubeError as error:
            if isinstance(error, RefusedError) and error.code in _INVALID:
                raise
        await asyncio.sleep(0.2)
