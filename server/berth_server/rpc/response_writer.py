"""Writes the responses of a stream so that the server can end the stream with an error at any moment.

gRPC sends the headers with the first message. If that write is cancelled, gRPC tries to send them again with the
status, which fails, and the client waits for ever. So the headers go first, by themselves.
"""

import asyncio
from typing import Any

from berth_server.rpc.callers import Context


class ResponseWriter:
    """Writes to one call."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._has_sent_headers = False

    async def write(self, message: Any) -> None:
        """Send a message, and wait while the client reads too slowly."""
        if not self._has_sent_headers:
            self._has_sent_headers = True
            await self._send_headers()
        await self._context.write(message)

    async def _send_headers(self) -> None:
        sending = asyncio.ensure_future(self._context.send_initial_metadata(()))
        try:
            await asyncio.shield(sending)
        except asyncio.CancelledError:
            await asyncio.gather(sending, return_exceptions=True)  # flow control does not delay headers
            raise
