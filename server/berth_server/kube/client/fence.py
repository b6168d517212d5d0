"""The last check that this process may write, at the moment at which a request goes to its socket.

A request waits for its connection. A process that is stopped during that wait may resume long after its lease, and
find the connection ready before any timer fires. Nothing here knows who leads.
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
    """The body of a PATCH or POST, which aiohttp sends once at most, together with the headers.

    If it may not be sent, the request raises a ClientError whose cause is the FencedError.
    """

    def __init__(self, body: bytes, may_write: Callable[[], bool]) -> None:
        super().__init__(body)
        self._may_write = may_write

    async def write_with_length(self, writer: AbstractStreamWriter, content_length: int | None) -> None:
        """See Payload."""
        check_fence(self._may_write)
        await super().write_with_length(writer, content_length)
