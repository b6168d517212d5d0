"""Sends the client's requests: manages the channel, applies the deadline, and follows one redirect to the leader."""

import asyncio
import os
import time
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Final, Self, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import Message

from berth.channel import DEFAULT_TARGET, host_of, open_channel
from berth.durations import DurationLike, to_seconds
from berth.errors import BerthError
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2_grpc import GroupServiceStub
from berth.v1.inspection_service_pb2_grpc import InspectionServiceStub
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth.v1.queue_service_pb2_grpc import QueueServiceStub

DEFAULT_DEADLINE: Final = 10.0
NOT_LEADER: Final = "NOT_LEADER"
LEADER_ADDRESS: Final = "leader_address"
NANO: Final = 10**9
Request = TypeVar("Request")
Response = TypeVar("Response")


class Transport:
    """The connection behind `berth.Client`."""

    def __init__(
        self,
        target: str = DEFAULT_TARGET,
        *,
        deadline: float = DEFAULT_DEADLINE,
        credentials: grpc.ChannelCredentials | None = None,
        options: Sequence[tuple[str, Any]] = (),
    ) -> None:
        """Store the connection settings. `async with` opens the connection.

        Args:
            target: `host:port` or `unix:///path`.
            deadline: The time limit of one call in seconds, retries included.
            credentials: TLS credentials, with a client certificate if the server requires one. They are also used after
                a redirect to the leader.
            options: gRPC channel arguments.
        """
        self.target = target
        self._deadline = deadline
        self._options = options
        self._credentials = credentials
        self._connection: Connection | None = None
        self._leader: tuple[str, Connection] | None = None
        self._closing: set[asyncio.Task[None]] = set()
        self._pid = os.getpid()

    async def __aenter__(self) -> Self:
        self._connection, self._pid = self._connect(self.target), os.getpid()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection; calls in progress end with BerthError. Closing twice does nothing."""
        connection, self._connection = self._connection, None
        leader, self._leader = self._leader, None
        if connection is not None:
            await connection.channel.close()
        if leader is not None:
            await leader[1].channel.close()

    async def _call(self, method: "_Method[Request, Response]", request: Request, wait: float = 0.0) -> Response:
        """Make a unary call, following one redirect to the leader. `wait` extends the deadline for a long poll."""
        began = time.monotonic()
        try:
            with self._as_berth_errors():
                return await method(self._opened())(request, timeout=self._deadline + wait)
        except BerthError as error:
            if not (leader := _leader_named_by(error)):
                raise
        left = max(self._deadline + wait - (time.monotonic() - began), 0.0)
        with self._as_berth_errors():
            return await method(self._to(leader))(request, timeout=left)

    async def _stream(self, method: "_Stream[Request, Response]", request: Request) -> AsyncGenerator[Response, None]:
        """Yield the messages of a stream, which has no deadline. Closing or dropping the generator cancels the call.

        A redirect to the leader is followed once, and only before the first message, so that no message is repeated.
        """
        connection, may_follow = self._opened(), True
        while True:
            call = method(connection)(request)
            try:
                with self._as_berth_errors():
                    async for message in call:
                        may_follow = False
                        yield message
                    return
            except BerthError as error:
                leader = _leader_named_by(error)
                if not (leader and may_follow):
                    raise
                connection, may_follow = self._to(leader), False
            finally:
                call.cancel()

    def _opened(self) -> "Connection":
        if self._connection is None:
            raise RuntimeError("the client is not open: use it inside `async with`")
        check_process(self._pid)
        return self._connection

    @contextmanager
    def _as_berth_errors(self) -> Iterator[None]:
        try:
            yield
        except grpc.aio.AioRpcError as error:
            raise BerthError.from_rpc_error(error) from error
        except asyncio.CancelledError:
            # gRPC raises CancelledError both when the caller is cancelled and when the channel is closed.
            task = asyncio.current_task()
            if self._connection is not None or (task is not None and task.cancelling()):
                raise
            raise BerthError(grpc.StatusCode.CANCELLED, "the client was closed during the call") from None

    def _connect(self, target: str) -> "Connection":
        options = [*self._options]
        if target != self.target and self._credentials is not None:
            # All replicas share one certificate, issued for the host in `self.target`. It does not list the leader's
            # own address, so verify it against that host.
            options.append(("grpc.ssl_target_name_override", host_of(self.target)))
        return Connection(open_channel(target, credentials=self._credentials, options=options))

    def _to(self, address: str) -> "Connection":
        """Return a connection to the leader, reusing the last one if the address is unchanged."""
        if self._leader is None or self._leader[0] != address:
            before, self._leader = self._leader, (address, self._connect(address))
            if before is not None:
                # Close the old channel in the background, so that its calls in progress can finish.
                closing = asyncio.create_task(before[1].channel.close(grace=self._deadline))
                self._closing.add(closing)
                closing.add_done_callback(self._closing.discard)
        return self._leader[1]


class Connection:
    """A channel and its service stubs."""

    __slots__ = ("channel", "groups", "inspection", "placement", "queue")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.placement = PlacementServiceStub(channel)
        self.groups = GroupServiceStub(channel)
        self.inspection = InspectionServiceStub(channel)
        self.queue = QueueServiceStub(channel)


_Method = Callable[[Connection], "grpc.aio.UnaryUnaryMultiCallable[Request, Response]"]
_Stream = Callable[[Connection], "grpc.aio.UnaryStreamMultiCallable[Request, Response]"]


def check_process(pid: int) -> None:
    """Raise RuntimeError in a forked child, where a call on the parent's connection would hang."""
    if pid != os.getpid():
        raise RuntimeError("the client was opened before fork(): start processes with spawn, and open a client in each")


def _leader_named_by(error: BerthError) -> str:
    return error.metadata.get(LEADER_ADDRESS, "") if error.reason == NOT_LEADER else ""


def read_options(profile: str, max_view_age: DurationLike | None, *, any_replica: bool) -> pb.ReadOptions:
    """Build the options that every read takes; see `berth.Client` for their meaning."""
    consistency = pb.CONSISTENCY_ANY if any_replica else pb.CONSISTENCY_LEADER
    read = pb.ReadOptions(profile=profile, consistency=consistency)
    if max_view_age is not None:
        set_duration(read, "max_view_age", max_view_age)
    return read


def set_duration(request: Message, field: str, value: DurationLike) -> None:
    """Set a Duration field from the argument of the same name."""
    getattr(request, field).FromNanoseconds(round(to_seconds(value, field) * NANO))
