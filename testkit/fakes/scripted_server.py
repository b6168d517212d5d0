"""Stands for gRPC in the SDK. A test says how each call is answered, and reads which calls were sent, and when."""

import asyncio
from dataclasses import dataclass
from math import inf
from typing import Any, NamedTuple

import grpc
from google.protobuf.message import Message

from berth import BerthError
from berth_server.api.errors import Reason
from berth_server.rpc.errors import sent_metadata
from testkit.hold_faults.network import rpc_error


class SentCall(NamedTuple):
    """`at` is the time on the event loop. A stream has no `timeout`."""

    method: str
    request: Message
    at: float
    timeout: float | None
    target: str


@dataclass(frozen=True)
class Late:
    """An answer that takes some seconds."""

    seconds: float
    answer: Any = None


SILENCE = Late(inf)


def refusal(code: str, reason: str = "", *, retry_after: float | None = None, **metadata: str) -> BerthError:
    """Build the error of a call. `code` is the name of a gRPC status. A transient error is marked as by the server."""
    if reason in Reason.__members__:
        metadata = dict(sent_metadata(Reason[reason], metadata))
    return BerthError(grpc.StatusCode[code], "refused", reason=reason, metadata=metadata, retry_after=retry_after)


class ScriptedServer:
    """Put `open_channel` in the place of the SDK's. A method without a script answers with an empty response."""

    def __init__(self) -> None:
        self.calls: list[SentCall] = []
        self.channels: list[ScriptedChannel] = []
        self.is_connected = True
        self.states: dict[str, grpc.ChannelConnectivity] = {}
        """By address, the states of channels that differ from what `is_connected` says."""
        self.answers_at: dict[str, Any] = {}
        """By address, the answer to every call. It overrides the scripts."""
        self._scripts: dict[str, list[Any]] = {}

    def on(self, method: str, *answers: Any) -> None:
        """Answer the next calls in turn, and all later ones like the last.

        An answer is a response, None for an empty one, an error or `Late`. For a stream it is a list of these.
        """
        self._scripts[method] = list(answers)

    def sent(self, method: str) -> list[Message]:
        """Return the requests of one method."""
        return [call.request for call in self.calls if call.method == method]

    def times(self, method: str) -> list[float]:
        """Return when one method was called."""
        return [call.at for call in self.calls if call.method == method]

    @property
    def methods(self) -> list[str]:
        """The method of each call."""
        return [call.method for call in self.calls]

    def open_channel(self, target: str, **settings: Any) -> "ScriptedChannel":
        self.channels.append(ScriptedChannel(self, target, settings))
        return self.channels[-1]

    def receive(self, path: str, request: Message, timeout: float | None, target: str) -> Any:
        """Record a call, and return its answer."""
        method = path.rpartition("/")[2]
        copy = type(request).FromString(request.SerializeToString())
        now = round(asyncio.get_running_loop().time(), 3)
        self.calls.append(SentCall(method, copy, now, timeout and round(timeout, 3), target))
        if target in self.answers_at:
            return self.answers_at[target]
        script = self._scripts.get(method, [None])
        return script.pop(0) if len(script) > 1 else script[0]


class ScriptedChannel:
    """A channel whose state the server dictates, unless `state` is set."""

    def __init__(self, server: ScriptedServer, target: str, settings: dict[str, Any]) -> None:
        self.target = target
        self.settings = settings
        self.is_closed = False
        self.state: grpc.ChannelConnectivity | None = None
        self.calls = 0
        """How many unary calls it has carried."""
        self._server = server

    def get_state(self, *, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        usual = grpc.ChannelConnectivity.READY if self._server.is_connected else grpc.ChannelConnectivity.CONNECTING
        return self.state or self._server.states.get(self.target, usual)

    async def close(self) -> None:
        assert not self.is_closed
        self.is_closed = True

    def unary_unary(self, path, response_deserializer, **_):
        async def call(request, *, timeout):  # noqa: ASYNC109 - gRPC's name
            self.calls += 1
            answer = self._server.receive(path, request, timeout, self.target)
            try:
                async with asyncio.timeout(timeout):
                    response = await _delivered(answer)
            except TimeoutError:
                raise rpc_error(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
            return response_deserializer(b"" if response is None else response.SerializeToString())

        return call

    def unary_stream(self, path, **_):
        return lambda request: _ScriptedStream(self._server.receive(path, request, None, self.target) or [])

    def stream_stream(self, *_, **__):
        """The async client opens none."""


class _ScriptedStream:
    def __init__(self, answers: list[Any]) -> None:
        self._answers = answers

    async def __aiter__(self):
        for answer in self._answers:
            yield await _delivered(answer)

    def cancel(self) -> None:
        """Nothing runs that would have to stop."""


async def _delivered(answer: Any) -> Any:
    if isinstance(answer, Late):
        await asyncio.sleep(answer.seconds)
        answer = answer.answer
    if isinstance(answer, Exception):
        raise answer
    return answer
