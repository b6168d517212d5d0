"""Forwards the calls that a standby cannot answer to the leader, as bytes, so that clients need not follow a redirect.

A standby never lends its own rights: it has no token for Berth, and presents no certificate. So it forwards a call only
if the leader will see the same caller. All other calls keep their NOT_LEADER, and the client goes to the leader itself.

For example, a call with a bearer token is forwarded over TLS, and the leader checks the token itself. A call with a
client certificate is not forwarded, because the standby does not have the client's key.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

import grpc
import grpc.aio
from grpc import ChannelConnectivity, StatusCode

from berth.channel import KEEPALIVE, NAME_OVERRIDE
from berth.errors import DETAILS_KEY
from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.callers import LOCAL_IDENTITY
from berth_server.config.addresses import parse_tcp_address
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log
from berth_server.rpc.callers import FORWARDED_KEY, Context, identity_of, token_of
from berth_server.rpc.codec.by_name import MAX_RESPONSE_BYTES
from berth_server.rpc.deadlines import time_remaining
from berth_server.rpc.response_writer import ResponseWriter
from berth_server.rpc.tls import Certificates, PeerTrust

CONNECT_SECONDS: Final = 2.0
_KEYS_TO_PASS_ON: Final = frozenset({"authorization", "traceparent", "tracestate"})
_CODES_OF_LOST_CONNECTION: Final = frozenset({StatusCode.UNAVAILABLE, StatusCode.CANCELLED, StatusCode.INTERNAL})
"""gRPC reports INTERNAL if the connection breaks during a write."""


class LeaderStatusError(Exception):
    """The leader failed the call. The caller gets the same status."""

    def __init__(self, error: grpc.aio.AioRpcError) -> None:
        super().__init__(error.details())
        self.code = error.code()
        self.details = error.details() or ""
        all_trailers = error.trailing_metadata() or ()
        self.trailing_metadata = tuple((key, value) for key, value in all_trailers if key == DETAILS_KEY)
        """The trailer with the structured details that Berth adds to its errors, if the status has one."""


class Forwarder:
    """Forwards calls over one channel, which it replaces when the leader or the trusted certificates change."""

    def __init__(self, leader: Callable[[], str], certificates: Certificates | None, clock: Clock, log: Log) -> None:
        """`leader` returns the leader's address, which is empty unless another replica leads."""
        self._leader_address = leader
        self._certificates = certificates
        self._clock = clock
        self._log = log
        self._current: LeaderChannel | None = None

    async def unary(self, method: str, request: bytes, context: Context) -> bytes | None:
        """Return the leader's response, or None if the call was not forwarded.

        Raises LeaderStatusError, or PlacementError NO_LEADER.
        """
        async with self._channel_for(context) as channel:
            if channel is None:
                self._raise_if_leader_seems_dead(context)
                return None
            send: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(method)
            return await send(request, timeout=time_remaining(context), metadata=_metadata_for_leader(context))

    async def stream(self, method: str, requests: bytes | AsyncIterator[bytes], context: Context) -> bool:
        """Relay a stream until it ends. Return False, with no request read, if it was not forwarded.

        Raises LeaderStatusError, or PlacementError NO_LEADER.
        """
        async with self._channel_for(context) as channel:
            if channel is None:
                return False
            outgoing = iter([requests]) if isinstance(requests, bytes) else requests
            send: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(method)
            call = send(outgoing, timeout=time_remaining(context), metadata=_metadata_for_leader(context))
            writer = ResponseWriter(context)
            try:
                async for response in call:
                    await writer.write(response)
            finally:
                call.cancel()  # the leader then requeues what was popped on the stream
            return True

    async def raise_if_stream_can_be_forwarded(self, context: Context) -> None:
        """End a stream that was not forwarded, if a new one would be. Raises PlacementError NO_LEADER.

        A stream that was opened before there was a leader would otherwise have all its calls refused, for ever.
        """
        if not self._may_forward(context):
            return
        previous = self._current
        leader = self._channel_to_current_leader()
        # This does not wait for the connection, which would delay every redirect of a standby that is cut off.
        is_connected = leader.channel.get_state(try_to_connect=True) is ChannelConnectivity.READY
        await self._close_if_unused(previous)
        if is_connected:
            raise PlacementError(Reason.NO_LEADER, "this stream does not reach the leader: open it again.")

    async def close(self) -> None:
        """Close the channel once no call uses it."""
        last_channel = self._current
        self._current = None
        await self._close_if_unused(last_channel)

    @asynccontextmanager
    async def _channel_for(self, context: Context) -> AsyncIterator[grpc.aio.Channel | None]:
        """Yield a connected channel, or None if the call cannot be forwarded. Convert the errors of its use."""
        if not self._may_forward(context):
            yield None
            return

        previous = self._current
        leader = self._channel_to_current_leader()  # this may replace `self._current`
        leader.calls_in_progress += 1
        try:
            await self._close_if_unused(previous)
            is_connected = await leader.connect(_seconds_to_connect(context))
            yield leader.channel if is_connected else None
        except grpc.aio.AioRpcError as error:
            raise _error_for_caller(error, leader.address) from None
        finally:
            leader.calls_in_progress -= 1
            await self._close_if_unused(leader)

    def _may_forward(self, context: Context) -> bool:
        """Whether the call may go to the leader, which would identify the caller as this replica does."""
        if not self._leader_address():
            return False
        try:
            address = parse_tcp_address(self._leader_address())
        except ValueError:
            return False  # it is a unix socket, where every caller is trusted
        if _was_forwarded(context):
            return False

        is_tcp_without_certificate = identity_of(context) == LOCAL_IDENTITY
        if not is_tcp_without_certificate:
            return False  # neither a client certificate nor the access to a socket can be passed on
        if token_of(context):
            # A token must not travel in plaintext.
            return self._certificates is not None
        return address.is_loopback  # an anonymous caller is a process of this machine

    def _channel_to_current_leader(self) -> "LeaderChannel":
        """Return the current channel, after replacing it if it is out of date."""
        address = self._leader_address()
        trust = None if self._certificates is None else self._certificates.peer_trust()
        if self._current is None or self._current.address != address or self._current.trust != trust:
            self._current = LeaderChannel(address, trust, self._clock, self._log)
        return self._current

    async def _close_if_unused(self, leader: "LeaderChannel | None") -> None:
        """Close a channel if it has been replaced and its last call has ended."""
        if leader is None or leader is self._current:
            return
        if leader.calls_in_progress == 0:
            await leader.channel.close()

    def _raise_if_leader_seems_dead(self, context: Context) -> None:
        """Raise NO_LEADER, which clients retry, because a redirect to a dead leader would not help them."""
        leader = self._current
        if leader is not None and leader.leader_seems_dead() and self._may_forward(context):
            raise _no_leader_error(leader.address)


def _was_forwarded(context: Context) -> bool:
    metadata = context.invocation_metadata() or ()
    return any(key == FORWARDED_KEY for key, _ in metadata)


def _metadata_for_leader(context: Context) -> grpc.aio.Metadata:
    metadata = context.invocation_metadata() or ()
    passed_on = [(key, value) for key, value in metadata if key in _KEYS_TO_PASS_ON]
    return grpc.aio.Metadata(*passed_on, (FORWARDED_KEY, context.peer()))


def _seconds_to_connect(context: Context) -> float:
    """Allow at most half of the call's time, so that the caller can still follow a redirect."""
    seconds_left = time_remaining(context)
    if seconds_left is None:
        return CONNECT_SECONDS
    return min(CONNECT_SECONDS, seconds_left / 2)


def _error_for_caller(error: grpc.aio.AioRpcError, address: str) -> Exception:
    """Return the leader's own status, or NO_LEADER if the connection to the leader was lost."""
    status = LeaderStatusError(error)
    # The leader uses the same codes as gRPC does for a lost connection, but only the leader adds details.
    has_details = bool(status.trailing_metadata)
    if status.code in _CODES_OF_LOST_CONNECTION and not has_details:
        return _no_leader_error(address)
    return status


def _no_leader_error(address: str) -> PlacementError:
    return PlacementError(Reason.NO_LEADER, f"the leader at {address} does not answer: try again shortly.")


FAILOVER_SECONDS: Final = 60.0
"""A leader that keeps its Lease for this long without being reachable is alive, and only cut off from this replica."""
_UNREACHABLE: Final = "cannot forward calls: the leader is unreachable, or has another certificate"
_OPTIONS: Final = (
    ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
    ("grpc.enable_http_proxy", 0),  # a proxy in the environment is meant for the API server
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_reconnect_backoff_ms", 1000),
    *KEEPALIVE,
)


class LeaderChannel:
    """The gRPC channel to one leader. It uses TLS unless `trust` is None.

    If connecting fails, the standby must guess why. A leader that has died soon loses its Lease, so clients should
    retry. A leader that keeps its Lease is only cut off from this standby, so clients should call that leader
    themselves.
    """

    def __init__(self, address: str, trust: PeerTrust | None, clock: Clock, log: Log) -> None:
        self.address = address
        self.trust = trust
        self.channel = _open_channel(address, trust)
        self.calls_in_progress = 0
        """The `Forwarder` counts its calls here, so that it closes the channel only after the last one."""

        self._clock = clock
        self._log = log
        self._has_ever_connected = False
        self._failing_since: float | None = None
        """Since when connecting has failed, in monotonic seconds; None if the last try succeeded."""
        self._has_warned = False

    async def connect(self, timeout_seconds: float) -> bool:
        """Wait for the channel to connect, and return whether it is ready. Log if it is not."""
        state = await self._wait_while_connecting(timeout_seconds)
        if state is not ChannelConnectivity.READY:
            self._record_failure()
            return False

        self._has_ever_connected = True
        self._failing_since = None
        return True

    def leader_seems_dead(self) -> bool:
        """Whether the leader was reached before, and has been unreachable for less than FAILOVER_SECONDS.

        A dead leader would have lost its Lease after that time, so one that still leads by then is only cut off.
        """
        if not self._has_ever_connected or self._failing_since is None:
            return False
        return self._clock.monotonic() < self._failing_since + FAILOVER_SECONDS

    async def _wait_while_connecting(self, timeout_seconds: float) -> ChannelConnectivity:
        """Return the channel's state once connecting has succeeded or failed, or the time is up."""
        state = self.channel.get_state(try_to_connect=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                while state in {ChannelConnectivity.IDLE, ChannelConnectivity.CONNECTING}:
                    await self.channel.wait_for_state_change(state)
                    state = self.channel.get_state(try_to_connect=True)
        return state

    def _record_failure(self) -> None:
        """Log the first failure, which is normal while a leader shuts down. Warn once if the failures last."""
        now = self._clock.monotonic()
        if self._failing_since is None:
            self._failing_since = now
            self._has_warned = False
            self._log.info(_UNREACHABLE, leader=self.address)
        elif now >= self._failing_since + FAILOVER_SECONDS and not self._has_warned:
            self._has_warned = True
            self._log.warning(_UNREACHABLE, leader=self.address)


def _open_channel(address: str, trust: PeerTrust | None) -> grpc.aio.Channel:
    target = f"dns:///{address}"  # otherwise gRPC would read the host in `unix:50051` as a scheme
    if trust is None:
        return grpc.aio.insecure_channel(target, _OPTIONS)

    credentials = grpc.ssl_channel_credentials(trust.certificates)
    options = (*_OPTIONS, (NAME_OVERRIDE, trust.name))
    return grpc.aio.secure_channel(target, credentials, options)
