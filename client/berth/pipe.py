"""Multiplexes calls over one QueueService.Drive stream. Concurrent calls are batched into one message.

This module matches answers to calls, and fails the open calls when the stream ends. `berth.stream` decides which RPCs
use it.
"""

import asyncio
from copy import copy
from typing import TYPE_CHECKING, Any, Final

import grpc
import grpc.aio

from berth.errors import BerthError, client_closed
from berth.v1 import queue_service_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_CALLS: Final = 64
"""The most calls in one message. The server accepts 256, but a smaller batch gets its first answer sooner."""
LATE_SECONDS: Final = 1.0
"""The extra wait after a call's timeout. The server reports timeouts itself, unless it is unreachable."""
_NANO: Final = 10**9
_Call = grpc.aio.StreamStreamCall[pb.DriveRequest, pb.DriveResponse]


class Pipe:
    """Sends calls on a stream, and opens a new one on demand. Use it from one event loop only."""

    def __init__(self, open_stream: "Callable[[], _Call]") -> None:
        self._open_stream = open_stream
        self._stream: _Stream | None = None

    async def ask(self, verb: str, request: Any, seconds: float) -> Any:
        """Send `request` in the DriveCall field named `verb`, and return the response. Raises BerthError."""
        stream = self._stream
        if stream is None or stream.ended:
            stream = self._stream = _Stream(self._open_stream())
        return await stream.ask(verb, request, seconds)

    def close(self) -> None:
        """End the stream, so that the server ends the leases of everything that was popped on it."""
        if self._stream is not None:
            self._stream.end(client_closed())


class _Stream:
    """One Drive stream and the calls that wait for an answer on it.

    Each call gets the next number as its id, and a future in `_waiting` under that id. The task `_write` sends the
    calls in `_outgoing`, and the task `_read` completes each future by the id in its answer. An ended stream is not
    used again.
    """

    def __init__(self, call: _Call) -> None:
        self.ended = False
        self._call = call
        self._number = 0
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._outgoing: list[pb.DriveCall] = []
        self._has_outgoing = asyncio.Event()
        self._tasks = (
            asyncio.create_task(self._write(), name="write to a stream of calls"),
            asyncio.create_task(self._read(), name="read a stream of calls"),
        )

    async def ask(self, verb: str, request: Any, seconds: float) -> Any:
        """Send one call and wait for its answer. If the caller is cancelled or times out, a late answer is dropped."""
        self._number += 1
        number = self._number
        call = pb.DriveCall(id=self._number)
        getattr(call, verb).CopyFrom(request)
        call.timeout.FromNanoseconds(round(seconds * _NANO))
        answer = asyncio.get_running_loop().create_future()
        self._waiting[number] = answer
        self._outgoing.append(call)
        self._has_outgoing.set()
        try:
            async with asyncio.timeout(seconds + LATE_SECONDS):
                return await answer
        except TimeoutError:
            sentence = f"no answer within {seconds:g} s"
            raise BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, sentence) from None
        finally:
            self._waiting.pop(number, None)

    async def _write(self) -> None:
        try:
            while True:
                await self._has_outgoing.wait()
                self._has_outgoing.clear()
                while self._outgoing:
                    calls = self._outgoing[:MAX_CALLS]
                    self._outgoing = self._outgoing[MAX_CALLS:]
                    await self._call.write(pb.DriveRequest(calls=calls))
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            pass  # the stream has ended; _read reports the reason

    async def _read(self) -> None:
        end = BerthError(grpc.StatusCode.UNAVAILABLE, "the server has ended the stream")
        try:
            async for response in self._call:
                for answer in response.answers:
                    self._answered(answer)
        except grpc.aio.AioRpcError as error:
            end = BerthError.from_rpc_error(error)
        except asyncio.CancelledError:
            end = client_closed()
            raise
        finally:
            self.end(end)

    def _answered(self, answer: pb.DriveAnswer) -> None:
        waiting = self._waiting.get(answer.id)
        if waiting is None or waiting.done():
            return
        kind = answer.WhichOneof("answer")
        if kind == "failure":
            failure = answer.failure
            waiting.set_exception(BerthError.from_status(failure.code, failure.message, answer.status_details))
        else:
            waiting.set_result(getattr(answer, kind or "done"))  # with no field set, this is an empty DoneResponse

    def end(self, error: BerthError) -> None:
        """Cancel the stream, and fail the calls that still wait."""
        self.ended = True
        writer, _reader = self._tasks  # the reader ends by itself when the call is cancelled
        writer.cancel()
        self._call.cancel()
        for waiting in self._waiting.values():
            if not waiting.done():
                # Each call gets its own copy, because raising one exception twice would merge the tracebacks.
                waiting.set_exception(copy(error))
