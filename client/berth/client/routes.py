"""Keeps a usable connection to one address, by one rule: a connection that seems bad gets a spare.

A gRPC channel stays with its replica while the connection works, and pauses ever longer between lookups of a name that
is absent. So to reach another replica, or to look the name up again, the client needs a new channel: the *spare*.

The client switches only once the spare has connected. Until then the old channel stays, because it still knows its
addresses if the name server is down. After a switch, the old channel is closed when nothing uses it any more.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Final

import grpc
import grpc.aio

from berth.channel import current_credentials
from berth.v1.group_service_pb2_grpc import GroupServiceStub
from berth.v1.inspection_service_pb2_grpc import InspectionServiceStub
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth.v1.queue_service_pb2_grpc import QueueServiceStub

LOOK_SECONDS: Final = 0.02
"""How often the state of a channel is read while the client waits for it to connect.

gRPC's own wait for a state cannot be cancelled, and logs an error if it outlasts the event loop.
"""
SPARE_INTERVAL_SECONDS: Final = 1.0
"""The least time between two channels to one address, which limits the load on the name server and the replicas."""
_SPARE_WAIT_SECONDS: Final = 0.5
"""How long a call waits for a spare before it tries the old connection again."""
_CONNECTING: Final = (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING)


class Connection:
    """A channel and its service stubs."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.credentials: grpc.ChannelCredentials | None = None
        """Those with which the channel was opened."""
        self.leader_address = ""
        """The address from the redirect that has opened this connection. Empty for a connection to the target."""
        self.has_redirected = False
        self.calls_in_progress = 0
        self.is_closed = False
        self.placement = PlacementServiceStub(channel)
        self.groups = GroupServiceStub(channel)
        self.inspection = InspectionServiceStub(channel)
        self.queue = QueueServiceStub(channel)

    def state(self, *, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Return the state of the channel. gRPC itself raises an error if the channel is closed."""
        if self.is_closed:
            return grpc.ChannelConnectivity.SHUTDOWN
        return self.channel.get_state(try_to_connect=try_to_connect)

    @property
    def is_connected(self) -> bool:
        """Whether a call would be sent at once."""
        return self.state() is grpc.ChannelConnectivity.READY

    @property
    def has_failed(self) -> bool:
        """Whether a call would fail at once."""
        return self.state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE

    @property
    def is_in_use(self) -> bool:
        """Whether closing the channel would take something away from a caller."""
        return self.calls_in_progress > 0

    async def close(self) -> None:
        """Close the channel, and cancel its calls."""
        if not self.is_closed:  # gRPC must not destroy a channel twice
            self.is_closed = True
            await self.channel.close()


class Route:
    """The way to one address: the connection on which new calls start, and at most one spare."""

    def __init__(
        self,
        connect: Callable[[], Connection],
        first: Connection,
        credentials: grpc.ChannelCredentials | None,
        side_connections: "SideConnections",
    ) -> None:
        """`connect` opens another channel to the address of `first`."""
        self._connect = connect
        self._credentials = credentials
        self._side_connections = side_connections
        self._switching: asyncio.Task[None] | None = None
        """Waits for the spare to connect. None while there is no spare."""
        self._is_abandoned = False
        self.connection = first
        self.last_opened_at = time.monotonic()
        """When the newest channel was opened, even if it was a spare that never connected."""

    def repair(self) -> bool:
        """Prepare for a call. Return True if the connection has failed, so that a spare is worth waiting for."""
        if self.connection.is_connected:
            return False
        if self._has_old_credentials(self.connection):
            # This cannot wait for a spare: the old channel would connect again, and trust a CA that was withdrawn.
            self._switch_to(self._open_channel())
            return False
        if not self.connection.has_failed:
            return False
        self.open_spare()
        return True

    def open_spare(self, *, ignore_interval: bool = False) -> bool:
        """Open a spare and return True, unless one is still connecting or the last one is too recent."""
        is_due = ignore_interval or time.monotonic() - self.last_opened_at >= SPARE_INTERVAL_SECONDS
        if not is_due or self._switching is not None:
            return False
        spare = self._open_channel()
        self._switching = self._side_connections.look_after(spare, self._switch_once_connected(spare))
        return True

    async def wait_for_spare(self, until: float) -> None:
        """Give a spare a moment to connect. The call keeps most of the time up to its monotonic deadline `until`."""
        if self._switching is not None:
            await asyncio.wait([self._switching], timeout=min(_SPARE_WAIT_SECONDS, (until - time.monotonic()) / 4))

    async def connects_within(self, seconds: float) -> bool:
        """Start to connect, and return whether that succeeds in time. If it does not, gRPC keeps trying."""
        until = time.monotonic() + seconds
        while self.connection.state(try_to_connect=True) is not grpc.ChannelConnectivity.READY:
            if time.monotonic() >= until:
                return False
            await asyncio.sleep(LOOK_SECONDS)
        return True

    def abandon(self) -> None:
        """Close the channels once nothing uses them, because no new call will take this route."""
        self._is_abandoned = True
        self._side_connections.close_when_unused(self.connection)

    def _has_old_credentials(self, connection: Connection) -> bool:
        return self._credentials is not None and connection.credentials is not current_credentials(self._credentials)

    def _open_channel(self) -> Connection:
        self.last_opened_at = time.monotonic()
        return self._connect()

    async def _switch_once_connected(self, spare: Connection) -> None:
        while spare.state(try_to_connect=True) in _CONNECTING:  # noqa: ASYNC110 - see LOOK_SECONDS
            await asyncio.sleep(LOOK_SECONDS)
        self._switching = None
        if spare.is_connected and not self._is_abandoned and not self._has_old_credentials(spare):
            self._switch_to(spare)
        else:
            self._side_connections.close_when_unused(spare)

    def _switch_to(self, connection: Connection) -> None:
        self._side_connections.close_when_unused(self.connection)
        self.connection = connection


class SideConnections:
    """The open connections of a client on which no call starts: the spares, and those that were replaced."""

    def __init__(self) -> None:
        self._by_task: dict[asyncio.Task[None], Connection] = {}

    def look_after(self, connection: Connection, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Run `work` in the background. It must close `connection`, or hand it on."""
        task = asyncio.create_task(work, name="look after a connection")
        self._by_task[task] = connection
        task.add_done_callback(self._by_task.pop)
        return task

    def close_when_unused(self, connection: Connection) -> None:
        """Close a connection in the background, however long its calls and streams last."""
        _ = self.look_after(connection, _close_when_unused(connection))

    def take_all(self) -> list[Connection]:
        """End the work in the background, and return the connections that the caller must now close."""
        for task in self._by_task:
            task.cancel()
        return list(self._by_task.values())


async def _close_when_unused(connection: Connection) -> None:
    while connection.is_in_use:  # noqa: ASYNC110 - a switch is rare, so the calls do not pay for a signal
        await asyncio.sleep(SPARE_INTERVAL_SECONDS)
    await connection.close()
