"""Serves a small cluster of Runs, with a stub that never retries, so that a test sees each error as it was sent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc.aio

from berth import items
from berth.v1 import placement_service_pb2 as pb
from berth.v1 import resources_pb2 as resources_pb
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import RpcServer, build_server
from testkit.builders import run, runtime_pod
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.harness import Harness
from testkit.rpc.rig import ANY_PORT, socket_in

WORLD = (
    run("a"),
    run("b"),
    run("grouped", annotations={"berth.dev/pod-group-name": "g"}),
    run("done", phase="Succeeded"),
    runtime_pod("p1", capacity={"runs": 1}),
    runtime_pod("p2", capacity={"runs": 1}),
)


@dataclass(frozen=True)
class Wire:
    """A server backed by a harness, and a stub without retries."""

    harness: Harness
    server: RpcServer
    stub: PlacementServiceStub

    def item(self, name: str = "a", *, uid: str | None = None, version: str = "") -> resources_pb.Item:
        """Name a Run with its UID."""
        wanted = f"ns/{name}" if uid is None else uid
        return items.run(name, namespace="ns", uid=wanted, min_resource_version=version)

    async def reserve(
        self, name: str = "a", pod: str = "p1", *, uid: str = "", by: str = ""
    ) -> resources_pb.Reservation:
        candidate = resources_pb.CandidateRef(name=pod, uid=uid or f"ns/{pod}")
        request = pb.ReserveRequest(item=self.item(name), candidate=candidate, owner_token=by)
        return (await self.stub.Reserve(request)).reservation

    async def bind(self, reservation_id: str) -> pb.BindResponse:
        return await self.stub.Bind(pb.BindRequest(reservation_id=reservation_id))

    async def binding(self) -> "asyncio.Task[pb.BindResponse]":
        """Reserve Run a on p1 and start binding it. The write blocks until the test releases it."""
        self.harness.store.held = True
        reservation = await self.reserve()
        task = asyncio.create_task(self.bind(reservation.id))
        while not self.harness.store.writes:  # noqa: ASYNC110 - no event to await
            await asyncio.sleep(0)
        return task

    async def let_go(self, task: "asyncio.Task[pb.BindResponse]") -> None:
        """Release the blocked write and wait for the bind."""
        await self.harness.store.answer(self.harness.store.writes[0])
        await task


@asynccontextmanager
async def wire(
    directory: Path, *, synced: bool = True, call_limit: int = 8, reviewer: FakeReviewer | None = None
) -> AsyncIterator[Wire]:
    """Serve a small cluster on a unix socket or, with a `reviewer`, on a port that requires a token."""
    harness = Harness(*WORLD)
    if synced:
        await harness.start()
    deadlines = CallDeadlines(clock=harness.clock)
    service = harness.service
    address = socket_in(directory) if reviewer is None else ANY_PORT
    access = None if reviewer is None else access_control(reviewer, harness.clock, harness.log)
    server = build_server(
        [address],
        service,
        harness.inspector,
        harness.metrics,
        call_limit=call_limit,
        deadlines=deadlines,
        access=access,
    )
    await server.start()
    try:
        options = [("grpc.enable_retries", 0)]
        async with grpc.aio.insecure_channel(str(server.addresses[0]), options=options) as channel:
            yield Wire(harness, server, PlacementServiceStub(channel))
    finally:
        await server.stop(1)
