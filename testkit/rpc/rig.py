"""An in-process grpc.aio server backed by a fake service, and a channel to it."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc
from prometheus_client import CollectorRegistry

from berth.v1.group_service_pb2_grpc import GroupServiceStub
from berth.v1.inspection_service_pb2_grpc import InspectionServiceStub
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth.v1.queue_service_pb2_grpc import QueueServiceStub
from berth_server.config.addresses import ListenAddress, TcpAddress, UnixAddress
from berth_server.observability.metrics import Metrics
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import RpcServer, build_server
from testkit.cluster.berth import until
from testkit.fakes.placement_service import FakeService

ANY_PORT = TcpAddress("127.0.0.1", 0)
_DEFAULTS = {"deadlines": CallDeadlines()}


@dataclass(frozen=True, slots=True)
class Rig:
    """A running server with its fake service, its metrics registry and a client channel."""

    service: FakeService
    server: RpcServer
    registry: CollectorRegistry
    channel: grpc.aio.Channel

    @property
    def placement(self) -> PlacementServiceStub:
        """A stub without retries."""
        return PlacementServiceStub(self.channel)

    @property
    def groups(self) -> GroupServiceStub:
        """A stub without retries."""
        return GroupServiceStub(self.channel)

    @property
    def inspection(self) -> InspectionServiceStub:
        """A stub without retries."""
        return InspectionServiceStub(self.channel)

    @property
    def queue(self) -> QueueServiceStub:
        """A stub without retries."""
        return QueueServiceStub(self.channel)

    async def health(self, service: str) -> str:
        """Ask grpc.health.v1 and return the name of the status."""
        stub = health_pb2_grpc.HealthStub(self.channel)
        response = await stub.Check(health_pb2.HealthCheckRequest(service=service))
        name: str = health_pb2.HealthCheckResponse.ServingStatus.Name(response.status)
        return name

    def handled(self, method: str, code: str, service: str = "berth.v1.PlacementService") -> float | None:
        """Return how often a method ended with a code, or None if there is no such series."""
        labels = {"grpc_service": service, "grpc_method": method, "grpc_code": code}
        return self.registry.get_sample_value("grpc_server_handled_total", labels)

    async def counted(self, method: str, *codes: str, service: str = "berth.v1.PlacementService") -> float:
        """Wait until the metric counts a call that ended with one of the codes, and return the count."""

        def count() -> float:
            return sum(self.handled(method, code, service) or 0 for code in codes)

        await until(lambda: count() > 0, f"{method} ends with {' or '.join(codes)}", patience=10)
        return count()


def build(addresses: Sequence[ListenAddress], service: FakeService | None = None, **options: Any) -> RpcServer:
    """Build a server that is not started."""
    service = service or FakeService()
    return build_server(addresses, service, service, Metrics(CollectorRegistry()), **_DEFAULTS | options)


@asynccontextmanager
async def serving(address: ListenAddress = ANY_PORT, **options: Any) -> AsyncIterator[Rig]:
    """Run a server until the block ends."""
    service, registry = FakeService(), CollectorRegistry()
    server = build_server([address], service, service, Metrics(registry), **_DEFAULTS | options)
    await server.start()
    try:
        async with grpc.aio.insecure_channel(str(server.addresses[0]), options=[("grpc.enable_retries", 0)]) as channel:
            yield Rig(service, server, registry, channel)
    finally:
        await server.stop(5)


def socket_in(directory: Path) -> UnixAddress:
    """Return the address of a unix socket in `directory`."""
    return UnixAddress(directory / "berth.sock")
