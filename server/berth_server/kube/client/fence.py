"""Checks leadership one last time, at the moment when a write goes to its socket.

A process can be suspended while a request waits for a connection. It may resume long after its Lease has expired, and
find the connection ready before any timeout fires.
"""

from collections.abc import Callable

from aiohttp import BytesPayload
from aiohttp.abc import AbstractStreamWriter

from berth_server.api.ports import FencedError


def check_fence(may_write: Callable[[], bool]) -> None:
    """Raise FencedError unless this process may write now."""
    if not may_write():
        raise FencedError("this process is not the leader, or its lease is about to expire: nothing was written")


class FencedBody(BytesPayload):
    """A request body that checks leadership before it is sent. aiohttp sends it at most once, with the headers.

    If the check fails, the request raises a ClientError whose cause is the FencedError.
    """

    def __init__(self, body: bytes, may_write: Callable[[], bool]) -> None:
        super().__init__(body)
        self._may_write = may_write

    async def write_with_length(self, writer: AbstractStreamWriter, content_length: int | None) -> None:
        """See Payload."""
        check_fence(self._may_write)
        await super().write_with_length(writer, content_length)
