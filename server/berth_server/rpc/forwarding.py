"""Forwards the calls that a standby cannot answer to the leader, as bytes, so that clients need not follow a redirect.

A standby never lends its own rights: it has no token for Berth, and presents no certificate. So it forwards a call only
if the leader will see the same caller. All other calls keep their NOT_LEADER, and the client goes to the leader itself.

`Forwarder._keeps_identity` has the rule. A call with a bearer token is forwarded over TLS, and the leader checks the
token itself. A call with a client certificate is not forwarded, because the standby does not have the client's key.
`guard` is the caller of this module.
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
from berth_server.objects.frozen import Mutable
from berth_server.observability.logging import Log
from berth_server.rpc.callers import Context, identity_of, token_of
from berth_server.rpc.codec.by_name import MAX_RESPONSE_BYTES
from berth_server.rpc.deadlines import time_remaining
from berth_server.rpc.tls import Certificates, PeerTrust

FORWARDED_KEY: Final = "berth-forwarded"
"""Marks a forwarded call, which is not forwarded again. It grants nothing, so a client gains nothing by setting it."""
CONNECT_SECONDS: Final = 2.0
FAILOVER_SECONDS: Final = 60.0
"""A leader that keeps its Lease for this long without being reachable is alive, and only cut off from this replica."""
_UNREACHABLE: Final = "cannot forward calls: the leader is unreachable, or has another certificate"
_PASSED_ON: Final = frozenset({"authorization", "traceparent", "tracestate"})
_OPTIONS: Final = (
    ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
    ("grpc.enable_http_proxy", 0),  # a proxy in the environment is meant for the API server
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_reconnect_backoff_ms", 1000),
    *KEEPALIVE,
)


class LeaderStatusError(Exception):
    """The leader failed the call. The caller gets the same status."""

    def __init__(self, error: grpc.aio.AioRpcError) -> None:
        super().__init__(error.details())
        self.code = error.code()
        self.details = error.details() or ""
        self.trailing_metadata = tuple(
            (key, value) for key, value in error.trailing_metadata() or () if key == DETAILS_KEY
        )


class _LeaderChannel(Mutable, eq=False):
    """The channel to one leader, and its state. It is replaced when the address or the trusted certificates change."""

    address: str
    trust: PeerTrust | None
    channel: grpc.aio.Channel
    calls: int = 0
    """The number of calls that use the channel. A replaced channel is closed when its last call ends."""
    has_connected: bool = False
    failing_since: float | None = None
    """Since when connecting has failed, in monotonic seconds; None if the last try succeeded."""
    has_warned: bool = False


class Forwarder:
    """Keeps a channel to the leader. `leader` returns its address, which is empty unless another replica leads."""

    def __init__(self, leader: Callable[[], str], certificates: Certificates | None, clock: Clock, log: Log) -> None:
        self._leader = leader
        self._certificates = certificates
        self._clock = clock
        self._log = log
        self._current: _LeaderChannel | None = None

    async def unary(self, method: str, request: bytes, context: Context) -> bytes | None:
        """Return the leader's response, or None if the call was not forwarded.

        Raises LeaderStatusError, or PlacementError NO_LEADER.
        """
        async with self._channel_for(context) as channel:
            if channel is None:
                self._check_for_failover(context)
                return None
            send: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(method)
            return await send(request, timeout=time_remaining(context), metadata=_metadata(context))

    async def stream(self, method: str, requests: bytes | AsyncIterator[bytes], context: Context) -> bool:
        """Relay a stream until it ends. Return False, with no request read, if it was not forwarded. See `unary`."""
        async with self._channel_for(context) as channel:
            if channel is None:
                return False
            outgoing = iter([requests]) if isinstance(requests, bytes) else requests
            send: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(method)
            call = send(outgoing, timeout=time_remaining(context), metadata=_metadata(context))
            try:
                async for response in call:
                    await context.write(response)
            finally:
                call.cancel()  # the leader then requeues what was popped on the stream
            return True

    async def close(self) -> None:
        """Close the channel once no call uses it."""
        current = self._current
        self._current = None
        await self._close_if_unused(current)

    def _keeps_identity(self, context: Context) -> bool:
        """Whether the call may go to the leader, which would identify the caller as this replica does."""
        try:
            address = parse_tcp_address(self._leader())
        except ValueError:
            return False  # there is no address, or it is a unix socket, where every caller is trusted
        if any(key == FORWARDED_KEY for key, _ in context.invocation_metadata() or ()):
            return False
        # LOCAL_IDENTITY is that of a TCP connection without a client certificate.
        if identity_of(context) != LOCAL_IDENTITY:
            return False  # neither a client certificate nor the access to a socket can be passed on
        if token_of(context):
            return self._certificates is not None
        return address.is_loopback  # an anonymous caller is a process of this machine

    @asynccontextmanager
    async def _channel_for(self, context: Context) -> AsyncIterator[grpc.aio.Channel | None]:
        """Yield a connected channel if the call can be forwarded, and convert the errors of its use."""
        if not self._keeps_identity(context):
            yield None
            return
        address = self._leader()
        trust = None if self._certificates is None else self._certificates.peer_trust()
        before = self._current
        used = before
        if used is None or (used.address, used.trust) != (address, trust):
            used = _LeaderChannel(address, trust, _open(address, trust))
            self._current = used
        used.calls += 1
        try:
            await self._close_if_unused(before)
            yield used.channel if await self._connects(used, context) else None
        except grpc.aio.AioRpcError as error:
            status = LeaderStatusError(error)
            # With one of these codes, the leader was lost, unless the error has details: then the leader has sent it.
            # gRPC reports INTERNAL if the connection breaks during a write.
            is_lost = status.code in {StatusCode.UNAVAILABLE, StatusCode.CANCELLED, StatusCode.INTERNAL}
            raise (_no_answer(address) if is_lost and not status.trailing_metadata else status) from None
        finally:
            used.calls -= 1
            await self._close_if_unused(used)

    async def _connects(self, used: _LeaderChannel, context: Context) -> bool:
        """Wait briefly for the channel to connect, and return whether it is ready. Log if it is not."""
        # Wait for at most half of the call's time, so that the caller can still follow a redirect.
        left = time_remaining(context)
        state = used.channel.get_state(try_to_connect=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(CONNECT_SECONDS if left is None else min(CONNECT_SECONDS, left / 2)):
                while state in {ChannelConnectivity.IDLE, ChannelConnectivity.CONNECTING}:
                    await used.channel.wait_for_state_change(state)
                    state = used.channel.get_state(try_to_connect=True)
        if state is ChannelConnectivity.READY:
            used.has_connected = True
            used.failing_since = None
            return True
        now = self._clock.monotonic()
        if used.failing_since is None:
            used.failing_since = now
            used.has_warned = False
            self._log.info(_UNREACHABLE, leader=used.address)  # normal while a leader shuts down
        elif now >= used.failing_since + FAILOVER_SECONDS and not used.has_warned:
            used.has_warned = True
            self._log.warning(_UNREACHABLE, leader=used.address)
        return False

    def _check_for_failover(self, context: Context) -> None:
        """Raise NO_LEADER, which clients retry, if the leader seems to have died. A redirect would not help then.

        The leader seems dead if this replica has reached it before, and has failed to for less than FAILOVER_SECONDS.
        """
        used = self._current
        if used is None or not used.has_connected or used.failing_since is None:
            return
        if self._keeps_identity(context) and self._clock.monotonic() < used.failing_since + FAILOVER_SECONDS:
            raise _no_answer(used.address)

    async def _close_if_unused(self, used: _LeaderChannel | None) -> None:
        if used is not None and used is not self._current and not used.calls:
            await used.channel.close()


def _open(address: str, trust: PeerTrust | None) -> grpc.aio.Channel:
    target = f"dns:///{address}"  # otherwise gRPC would read the host in `unix:50051` as a scheme
    if trust is None:
        return grpc.aio.insecure_channel(target, _OPTIONS)
    credentials = grpc.ssl_channel_credentials(trust.certificates)
    return grpc.aio.secure_channel(target, credentials, (*_OPTIONS, (NAME_OVERRIDE, trust.name)))


def _metadata(context: Context) -> grpc.aio.Metadata:
    passed_on = [(key, value) for key, value in context.invocation_metadata() or () if key in _PASSED_ON]
    return grpc.aio.Metadata(*passed_on, (FORWARDED_KEY, "1"))


def _no_answer(address: str) -> PlacementError:
    return PlacementError(Reason.NO_LEADER, f"the leader at {address} does not answer: try again shortly.")
