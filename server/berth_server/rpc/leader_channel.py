"""A standby's connection to the leader, which also tracks whether the leader can be reached.

If connecting fails, the standby must guess why. A leader that has died soon loses its Lease, so clients should retry. A
leader that keeps its Lease is only cut off from this standby, so clients should call that leader themselves.
"""

import asyncio
from contextlib import suppress
from typing import Final

import grpc
import grpc.aio
from grpc import ChannelConnectivity

from berth.channel import KEEPALIVE, NAME_OVERRIDE
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log
from berth_server.rpc.codec.by_name import MAX_RESPONSE_BYTES
from berth_server.rpc.tls import PeerTrust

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
    """The gRPC channel to one leader. It uses TLS unless `trust` is None."""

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
