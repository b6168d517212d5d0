"""Writes as a tenant or an operator does: a write is repeated while the API server is away."""

import asyncio
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, RefusedError
from testkit.cluster.api import JSON
from testkit.cluster.realistic.objects import Objects

_INVALID: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY)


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


async def _repeat(write: Callable[[], Awaitable[None]], done: type[KubeError]) -> None:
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
