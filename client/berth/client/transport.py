"""Sends the client's requests: manages the channel, applies the deadline, and finds the leader, also in a failover.

The other files of this package build a request, and pass it to one of three methods of `Transport`:

- `_call` follows a redirect to the leader, and repeats the request during a failover and after OVER_LIMIT. It raises
  every other error, because the caller of a read may want to know that the server is behind.
- `_write` is for a call that reserves, waits, renews, transfers, binds or releases. It repeats the request after every
  transient error (`BerthError.passing`), such as a lost connection or a rate limit.
- `_stream` is for an RPC that returns a stream. It follows redirects and failovers.

All tries of one call share one deadline. The address that the user gave as `target` may lead to any replica.

Every call starts at the target. For example, during a failover:

1. The target is a standby, and answers NOT_LEADER with the leader's address. The call goes there at once.
2. That leader has crashed, so the connection fails. After a pause, the call goes to the target again.
3. The target answers NO_LEADER, and is asked again after each pause, until it leads or names the new leader.

A failed connection is retried only once this client has reached a server. Before that, a wrong address or wrong
credentials are more likely than a failover, so the error is raised at once.
"""

import asyncio
import math
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from types import TracebackType
from typing import Any, Final, NamedTuple, Self, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import Message

from berth.channel import (
    DEFAULT_TARGET,
    NAME_OVERRIDE,
    ReloadingCredentials,
    current_credentials,
    host_of,
    open_channel,
)
from berth.durations import DurationLike, to_seconds
from berth.errors import BerthError, client_closed
from berth.forks import check_process
from berth.io_log import IO_LOG
from berth.notices import UNAVAILABLE, Notices, OnNotice
from berth.v1 import resources_pb2 as pb
from berth.v1.group_service_pb2_grpc import GroupServiceStub
from berth.v1.inspection_service_pb2_grpc import InspectionServiceStub
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth.v1.queue_service_pb2_grpc import QueueServiceStub

DEFAULT_DEADLINE: Final = 10.0
NOT_LEADER: Final = "NOT_LEADER"
LEADER_ADDRESS: Final = "leader_address"
KEPT: Final = "kept"
"""The key in the metadata of a failed bind whose reservation stays."""
_FAILOVER_REASONS: Final = frozenset({"NO_LEADER", "SHUTTING_DOWN"})
_UNAVAILABLE_CODES: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
_RETRY_PAUSE_SECONDS: Final = 0.25
"""The pause before the first retry. In `pause_before_retry`, each further pause is longer by this much."""
_LONGEST_PAUSE_SECONDS: Final = 2.0
_ATTEMPT_SECONDS: Final = 1.0
"""The time that gRPC's own retries need. With less left, a timeout would hide the cause of the failure."""
_READ_SECONDS: Final = 0.05
"""The least time with which a refused read is sent again. Its connection works, so gRPC needs no retries."""
_LOOK_SECONDS: Final = 0.02
"""How often `_poll_until_connected` reads the state of the channel."""
NANO: Final = 10**9
Request = TypeVar("Request")
Response = TypeVar("Response")


class Connection:
    """A channel and its service stubs."""

    __slots__ = ("channel", "credentials", "groups", "inspection", "is_replaced", "placement", "queue")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.credentials: grpc.ChannelCredentials | None = None
        """Those with which the channel was opened."""
        self.is_replaced = False
        self.placement = PlacementServiceStub(channel)
        self.groups = GroupServiceStub(channel)
        self.inspection = InspectionServiceStub(channel)
        self.queue = QueueServiceStub(channel)

    async def close(self, grace: float | None = None) -> None:
        """Close the channel. Calls in progress get `grace` seconds to finish."""
        await self.channel.close(grace)


_Method = Callable[[Connection], "grpc.aio.UnaryUnaryMultiCallable[Request, Response]"]
"""Picks an RPC from a connection, as in `lambda stubs: stubs.placement.Plan`. A retry may use another connection."""
_Stream = Callable[[Connection], "grpc.aio.UnaryStreamMultiCallable[Request, Response]"]


class _LeaderConnection(NamedTuple):
    """The connection that the last redirect has opened."""

    address: str
    connection: Connection


class Transport:
    """The connection behind `berth.Client`."""

    waits_for_leader = True
    """Whether a call is repeated after a transient error. The CLI turns this off, to report an outage at once."""

    def __init__(
        self,
        target: str = DEFAULT_TARGET,
        *,
        deadline: float = DEFAULT_DEADLINE,
        credentials: grpc.ChannelCredentials | None = None,
        options: Sequence[tuple[str, Any]] = (),
        on_notice: OnNotice | None = None,
    ) -> None:
        """Store the connection settings. `async with` opens the connection.

        Args:
            target: `host:port` or `unix:///path`. In a Pod, `in-cluster://NAMESPACE[/NAME]` works as `in_cluster` does.
            deadline: The time limit of one call in seconds, retries included.
            credentials: TLS credentials, with a client certificate if the server requires one. They are also used after
                a redirect to the leader.
            options: gRPC channel arguments.
            on_notice: Gets each `Notice` that the client logs. It runs on the client's event loop, and must not block.
        """
        if target.startswith("in-cluster://"):
            from berth.in_cluster import find_target  # noqa: PLC0415 - other targets need no HTTP client

            target, pod_credentials = find_target(target, deadline)
            credentials = credentials or pod_credentials
        self.target = target
        self.notices = Notices(on_notice)
        self._deadline = deadline
        self._options = options
        self._credentials = credentials
        self._connection: Connection | None = None
        """The connection to the target, on which every call starts. None while the client is not open."""
        self._leader: _LeaderConnection | None = None
        self._closing_tasks: set[asyncio.Task[None]] = set()
        """The tasks that close the channels that were replaced."""
        self._pid = os.getpid()
        """The process that has opened the client. A forked child must not use its connection."""
        self._has_reached_server = False
        """False until a server has answered or accepted a connection. Until then, a failure to connect is final."""
        self._leader_tls_name = ""
        """The name in the leader's TLS certificate, as the last redirect has reported it."""
        self._closed = asyncio.Event()
        """Set by `close`, which thereby ends the pauses between retries."""

    @classmethod
    def in_cluster(
        cls,
        namespace: str,
        *,
        name: str = "berth",
        deadline: float = DEFAULT_DEADLINE,
        on_notice: OnNotice | None = None,
    ) -> Self:
        """Return a client for the Berth whose Service is `name` in `namespace`. It calls with this Pod's own token.

        The chart needs the values `askers` and `ordinaryTokens`. This blocks for one request to the API server, and
        raises BerthError if that fails.
        """
        from berth.in_cluster import find_server  # noqa: PLC0415 - the command line needs no HTTP client

        target, credentials = find_server(namespace, name, deadline)
        return cls(target, deadline=deadline, credentials=credentials, on_notice=on_notice)

    async def __aenter__(self) -> Self:
        self._connection = self._connect(self.target)
        self._pid = os.getpid()
        self._closed = asyncio.Event()  # the client may have been closed, or opened on another event loop
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection; calls in progress end with BerthError. Closing twice does nothing."""
        # Mark the client as closed before the first `await`, so that no call starts on a closing channel.
        connection = self._connection
        leader = self._leader
        self._connection = None
        self._leader = None
        self._closed.set()

        if connection is not None:
            await connection.close()
        if leader is not None:
            await leader.connection.close()

    async def _call(self, method: "_Method[Request, Response]", request: Request, wait: float = 0.0) -> Response:
        """Like `_send`, and repeat the call while the server is too busy for it."""
        until = time.monotonic() + self._deadline + wait
        tries = count(1)
        refusal: BerthError | None = None
        while True:
            try:
                return await self._call_until(method, request, until)
            except BerthError as error:
                if refusal is not None and error.code is grpc.StatusCode.DEADLINE_EXCEEDED:
                    raise refusal from None  # a try that the deadline has cut short says less
                if error.reason != "OVER_LIMIT" or not self.waits_for_leader:
                    raise
                refusal = error
                await self._pause_or_raise(error, until, next(tries), _READ_SECONDS)

    async def _send(self, method: "_Method[Request, Response]", request: Request, wait: float = 0.0) -> Response:
        """Make a unary call, through redirects and failovers. `wait` adds seconds to the deadline, for a long poll."""
        connection = self._require_open_connection()
        seconds_left = self._deadline + wait
        until = time.monotonic() + seconds_left
        _log_call(request)
        while True:
            connection = self._with_current_credentials(connection)
            try:
                with self._as_berth_errors(connection):
                    response = await method(connection)(request, timeout=seconds_left)
            except BerthError as error:
                connection = await self._next_connection(connection, error, until)
                seconds_left = max(until - time.monotonic(), 0.0)
            else:
                self._has_reached_server = True
                self.notices.troubles.discard(UNAVAILABLE)
                return response

    async def _call_until(self, method: "_Method[Request, Response]", request: Request, until: float) -> Response:
        """Make one of several calls that share the monotonic deadline `until`."""
        # `_send` adds the client's deadline to this argument, so the call gets exactly the time that is left.
        return await self._send(method, request, until - time.monotonic() - self._deadline)

    async def _write(self, method: "_Method[Request, Response]", request: Request, wait: float = 0.0) -> Response:
        """Like `_call`, for a call that changes a reservation. It is repeated after every transient error."""
        until = time.monotonic() + self._deadline + wait
        return await self._repeat(lambda: self._call_until(method, request, until), until)

    async def _repeat(self, call: Callable[[], Awaitable[Response]], until: float | None = None) -> Response:
        """Repeat `call` while it fails with a transient error, until the monotonic time `until` or for one deadline."""
        if until is None:
            until = time.monotonic() + self._deadline
        tries = count(1)
        while True:
            try:
                with self._watching_for_first_contact():
                    return await call()
            except BerthError as error:
                if not self._is_worth_repeating(error):
                    raise
                await self._pause_or_raise(error, until, next(tries), _ATTEMPT_SECONDS)

    async def _pause_or_raise(self, error: BerthError, until: float, tries: int, attempt_seconds: float) -> None:
        """Sleep before the next try, or raise if there is none."""
        if await pause_before_retry(until, tries, self._closed, error.retry_after, attempt_seconds):
            return
        if self._closed.is_set():
            raise client_closed() from None
        raise error

    def _is_worth_repeating(self, error: BerthError) -> bool:
        """Return True if a call that has failed with `error` should be sent again."""
        if not self.waits_for_leader:
            return KEPT in error.metadata  # even so, repeat a failed bind whose reservation stays
        # If no server has ever been reached, the address or the credentials are more likely wrong.
        return error.passing and self._has_reached_server

    @contextmanager
    def _watching_for_first_contact(self) -> Iterator[None]:
        """Set `_has_reached_server` as soon as the channel connects during the block.

        The first call of a client may be a wait in line, which gets no response for minutes. If the connection breaks
        meanwhile, the address was right all the same, so the call must be repeated.
        """
        if self._has_reached_server:
            yield
            return
        self._require_open_connection()
        polling = asyncio.create_task(self._poll_until_connected(), name="notice the connection to the server")
        try:
            yield
        finally:
            polling.cancel()

    async def _poll_until_connected(self) -> None:
        # gRPC's own wait for a state cannot be cancelled, and logs an error if it outlasts the event loop.
        while self._connection is not None and not self._has_reached_server:
            self._has_reached_server = self._connection.channel.get_state() is grpc.ChannelConnectivity.READY
            await asyncio.sleep(_LOOK_SECONDS)

    async def _stream(self, method: "_Stream[Request, Response]", request: Request) -> AsyncGenerator[Response, None]:
        """Yield the messages of a stream, which has no deadline. Closing or dropping the generator cancels the call.

        The call is repeated like a unary call, but only before the first message, so that no message comes twice.
        """
        connection = self._require_open_connection()
        has_begun = False
        until = time.monotonic() + self._deadline
        _log_call(request)
        while True:
            connection = self._with_current_credentials(connection)
            call = method(connection)(request)
            try:
                with self._as_berth_errors(connection):
                    async for message in call:
                        has_begun = True
                        self._has_reached_server = True
                        yield message
                    return
            except BerthError as error:
                if has_begun:
                    raise
                connection = await self._next_connection(connection, error, until)
            finally:
                call.cancel()

    async def _next_connection(self, failed: Connection, error: BerthError, until: float) -> Connection:
        """Return the connection on which to repeat a failed call, or raise `error` if the call is not to be repeated.

        If the target has named the leader, the call goes there at once. During a failover, the call goes to the target
        again after a pause. `until` is the call's monotonic deadline.
        """
        if error.reason:  # only a Berth server gives a reason
            self._has_reached_server = True
        if error.code in _UNAVAILABLE_CODES and self.waits_for_leader and self._has_reached_server:
            self.notices.report_trouble(UNAVAILABLE, f"Berth at {self.target} is unavailable: {error}")

        leader_address = _leader_named_by(error)
        if leader_address and failed is self._connection:
            self._leader_tls_name = error.metadata.get("leader_tls_name", "")
            return self._connect_to_leader(leader_address)

        if not self._should_call_target_again(error, until):
            raise error
        await asyncio.sleep(_RETRY_PAUSE_SECONDS)
        if self._connection is None:
            raise client_closed()
        return self._connection  # the target knows the next leader

    def _should_call_target_again(self, error: BerthError, until: float) -> bool:
        is_open = self._connection is not None
        has_time = until - time.monotonic() > _RETRY_PAUSE_SECONDS + _ATTEMPT_SECONDS
        # A stream or a long poll can outlast its token. The next call has the current one.
        has_token_expired = error.reason == "UNAUTHENTICATED" and error.passing
        return is_open and has_time and self.waits_for_leader and (self._is_failover(error) or has_token_expired)

    def _is_failover(self, error: BerthError) -> bool:
        """Return True if the error suggests that the leader is changing."""
        if error.reason:
            # After a crash and restart, a leader of an older version names its own address until its Lease expires.
            return error.reason in _FAILOVER_REASONS or bool(_leader_named_by(error))
        # If no server has ever answered, the address or the credentials are more likely wrong.
        return self._has_reached_server and error.code in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED}

    def _require_open_connection(self) -> Connection:
        """Return the connection to the target. Raises RuntimeError if the client is not open in this process."""
        if self._connection is None:
            raise RuntimeError("the client is not open: use it inside `async with`")
        check_process(self._pid)
        return self._connection

    @contextmanager
    def _as_berth_errors(self, connection: Connection) -> Iterator[None]:
        try:
            yield
        except grpc.aio.AioRpcError as error:
            raise BerthError.from_rpc_error(error) from error
        except asyncio.CancelledError:
            # gRPC raises CancelledError both when the caller is cancelled and when the channel is closed.
            task = asyncio.current_task()
            is_caller_cancelled = task is not None and task.cancelling()
            if is_caller_cancelled:
                raise
            if self._connection is None:
                raise client_closed() from None
            if connection.is_replaced:
                raise BerthError(grpc.StatusCode.UNAVAILABLE, "the connection was replaced during the call") from None
            raise

    def _with_current_credentials(self, connection: Connection) -> Connection:
        """Return `connection`, or its replacement if it would connect with an outdated CA or client certificate."""
        if not isinstance(self._credentials, ReloadingCredentials):
            return connection
        is_connected = connection.channel.get_state() is grpc.ChannelConnectivity.READY
        if is_connected or connection.credentials is self._credentials.current():
            return connection

        self._close_in_background(connection)
        if self._leader is not None and connection is self._leader.connection:
            self._leader = _LeaderConnection(self._leader.address, self._connect(self._leader.address))
            return self._leader.connection
        self._connection = self._connect(self.target)
        return self._connection

    def _connect(self, target: str) -> Connection:
        IO_LOG.debug("Berth server %s", target)
        options = [*self._options]
        is_redirect = target != self.target
        if is_redirect and self._credentials is not None:
            # This option comes first, so that the caller's own option of that name wins.
            options.insert(0, (NAME_OVERRIDE, self._name_in_certificate_of(target)))
        credentials = None if self._credentials is None else current_credentials(self._credentials)
        connection = self._connection_over(open_channel(target, credentials=credentials, options=options))
        connection.credentials = credentials
        return connection

    def _connection_over(self, channel: grpc.aio.Channel) -> Connection:
        return Connection(channel)

    def _name_in_certificate_of(self, leader_address: str) -> str:
        """Return the host name against which to verify the leader's certificate.

        All replicas share one certificate, issued for the host in `self.target`. It does not list the leader's own
        address. A Unix socket has no host, so the sidecar behind the socket sends the name with its redirect.
        """
        name = self._leader_tls_name if self.target.startswith("unix:") else host_of(self.target)
        return name or host_of(leader_address)

    def _connect_to_leader(self, address: str) -> Connection:
        """Return a connection to the leader, reusing the last one if the address is unchanged."""
        previous = self._leader
        if previous is not None and previous.address == address:
            return previous.connection

        self._leader = _LeaderConnection(address, self._connect(address))
        if previous is not None:
            self._close_in_background(previous.connection)
        return self._leader.connection

    def _close_in_background(self, connection: Connection) -> None:
        """Close a replaced channel, once its calls in progress have had time to finish."""
        connection.is_replaced = True
        closing = asyncio.create_task(connection.close(grace=self._deadline))
        self._closing_tasks.add(closing)
        closing.add_done_callback(self._closing_tasks.discard)


async def pause_before_retry(
    until: float,
    tries: int,
    closed: asyncio.Event,
    retry_after: float | None = None,
    attempt_seconds: float = _ATTEMPT_SECONDS,
) -> bool:
    """Sleep before the next try of a call, and return True if that try should be made.

    `tries` is the number of tries so far, and `retry_after` is the delay that the server has asked for. Return False at
    once if the monotonic deadline `until` leaves no `attempt_seconds` for a retry, or when the client is `closed`.
    """
    longest_possible_pause = until - time.monotonic() - attempt_seconds
    requested_pause = retry_after or 0.0
    if longest_possible_pause < max(requested_pause, _RETRY_PAUSE_SECONDS):
        return False

    backoff = min(_RETRY_PAUSE_SECONDS * tries, _LONGEST_PAUSE_SECONDS, longest_possible_pause)
    with suppress(TimeoutError):
        async with asyncio.timeout(max(requested_pause, backoff)):
            await closed.wait()
    return not closed.is_set()


def _log_call(request: object) -> None:
    IO_LOG.debug("call %s", type(request).__name__.removesuffix("Request"))


def _leader_named_by(error: BerthError) -> str:
    """Return the leader's address if the error is a redirect, or else ""."""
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
    seconds = to_seconds(value, field)
    if not math.isfinite(seconds):
        raise ValueError(f"{field} must be a finite number of seconds, not {value!r}")
    getattr(request, field).FromNanoseconds(round(seconds * NANO))
