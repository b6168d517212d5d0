"""Calls as messages on one stream of QueueService.Drive: what is asked at the same time goes out together.

It knows which answer belongs to which call, and what becomes of both when the stream ends. What is asked, and where, is
for `berth.stream`.
"""

import asyncio
from copy import copy
from typing import TYPE_CHECKING, Any, Final

import grpc
import grpc.aio

from berth.errors import BerthError
from berth.v1 import queue_service_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_CALLS: Final = 64
"""Calls in one message: the server takes 256, and the first of them should not wait for the last."""
LATE_SECONDS: Final = 1.0
"""The server says itself that it is out of time; after this long it is not there."""
_NANO: Final = 10**9
_Call = grpc.aio.StreamStreamCall[pb.DriveRequest, pb.DriveResponse]


class Pipe:
    """Opens a stream when something is asked and none is open. Belongs to one event loop."""

    def __init__(self, open_stream: "Callable[[], _Call]") -> None:
        self._open_stream = open_stream
        self._stream: _Stream | None = None

    async def ask(self, verb: str, request: Any, seconds: float) -> Any:
        """Return the answer to `request`, the `verb` of a DriveCall. Raises BerthError."""
        stream = self._stream
        if stream is None or stream.ended:
            stream = self._stream = _Stream(self._open_stream())
        return await stream.ask(verb, request, seconds)


class _Stream:
    """One stream, from its opening to its end."""

    def __init__(self, call: _Call) -> None:
        self.ended = False
        self._call = call
        self._number = 0
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._outgoing: list[pb.DriveCall] = []
        self._asked = asyncio.Event()
        self._tasks = (
            asyncio.create_task(self._write(), name="write to a stream of calls"),
            asyncio.create_task(self._read(), name="read a stream of calls"),
        )

    async def ask(self, verb: str, request: Any, seconds: float) -> Any:
        """See Pipe. An answer that nobody waits for any more is dropped."""
        self._number += 1
        number, call = self._number, pb.DriveCall(id=self._number)
        getattr(call, verb).CopyFrom(request)
        call.timeout.FromNanoseconds(round(seconds * _NANO))
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        self._outgoing.append(call)
        self._asked.set()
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
                await self._asked.wait()
                self._asked.clear()
                while self._outgoing:
                    calls, self._outgoing = self._outgoing[:MAX_CALLS], self._outgoing[MAX_CALLS:]
                    await self._call.write(pb.DriveRequest(calls=calls))
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            pass  # the stream is over, and whoever reads it knows why

    async def _read(self) -> None:
        end = BerthError(grpc.StatusCode.UNAVAILABLE, "the server has ended the stream")
        try:
            async for response in self._call:
                for answer in response.answers:
                    self._answered(answer)
        except grpc.aio.AioRpcError as error:
            end = BerthError.from_rpc_error(error)
        except asyncio.CancelledError:
            end = BerthError(grpc.StatusCode.CANCELLED, "the client was closed while the call was on its way")
            raise
        finally:
            self._end(end)

    def _answered(self, answer: pb.DriveAnswer) -> None:
        waiting = self._waiting.get(answer.id)
        if waiting is None or waiting.done():
            return
        kind = answer.WhichOneof("answer")
        if kind == "failure":
            failure = answer.failure
            waiting.set_exception(BerthError.from_status(failure.code, failure.message, answer.status_details))
        else:
            waiting.set_result(getattr(answer, kind or "done"))

    def _end(self, why: BerthError) -> None:
        self.ended = True
        self._tasks[0].cancel()
        self._call.cancel()
        for waiting in self._waiting.values():
            if not waiting.done():
                # One for each: an exception that is raised twice keeps the traces of both.
                waiting.set_exception(copy(why))
