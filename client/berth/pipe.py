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
_NANOSECONDS_PER_SECOND: Final = 10**9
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
            stream = _Stream(self._open_stream())
            self._stream = stream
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
        self._grpc_call = call
        self._last_call_id = 0
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._outgoing: list[pb.DriveCall] = []
        self._has_outgoing = asyncio.Event()
        self._writer = asyncio.create_task(self._write(), name="write to a stream of calls")
        self._reader = asyncio.create_task(self._read(), name="read a stream of calls")

    async def ask(self, verb: str, request: Any, seconds: float) -> Any:
        """Send one call and wait for its answer. If the caller is cancelled or times out, a late answer is dropped."""
        self._last_call_id += 1
        call_id = self._last_call_id
        call = pb.DriveCall(id=call_id)
        getattr(call, verb).CopyFrom(request)
        call.timeout.FromNanoseconds(round(seconds * _NANOSECONDS_PER_SECOND))

        answer = asyncio.get_running_loop().create_future()
        self._waiting[call_id] = answer
        self._outgoing.append(call)
        self._has_outgoing.set()

        try:
            async with asyncio.timeout(seconds + LATE_SECONDS):
                return await answer
        except TimeoutError:
            sentence = f"no answer within {seconds:g} s"
            raise BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, sentence) from None
        finally:
            self._waiting.pop(call_id, None)

    async def _write(self) -> None:
        try:
            while True:
                await self._has_outgoing.wait()
                self._has_outgoing.clear()
                while self._outgoing:
                    calls = self._outgoing[:MAX_CALLS]
                    self._outgoing = self._outgoing[MAX_CALLS:]
                    await self._grpc_call.write(pb.DriveRequest(calls=calls))
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            pass  # the stream has ended; _read reports the reason

    async def _read(self) -> None:
        end_error = BerthError(grpc.StatusCode.UNAVAILABLE, "the server has ended the stream")
        try:
            async for response in self._grpc_call:
                for answer in response.answers:
                    self._deliver_answer(answer)
        except grpc.aio.AioRpcError as error:
            end_error = BerthError.from_rpc_error(error)
        except asyncio.CancelledError:
            end_error = client_closed()
            raise
        finally:
            self.end(end_error)

    def _deliver_answer(self, answer: pb.DriveAnswer) -> None:
        waiting = self._waiting.get(answer.id)
        if waiting is None or waiting.done():
            return
        kind = answer.WhichOneof("answer")
        if kind == "failure":
            failure = answer.failure
            waiting.set_exception(BerthError.from_status(failure.code, failure.message, answer.status_details))
        elif kind is None:
            waiting.set_result(answer.done)  # an empty DoneResponse
        else:
            waiting.set_result(getattr(answer, kind))

    def end(self, error: BerthError) -> None:
        """Cancel the stream, and fail the calls that still wait."""
        self.ended = True
        self._writer.cancel()
        self._grpc_call.cancel()  # this also ends the reader
        for waiting in self._waiting.values():
            if not waiting.done():
                # Each call gets its own copy, because raising one exception twice would merge the tracebacks.
                waiting.set_exception(copy(error))
