"""`berth.deadline` changes the time limit of the calls in its block, and of no others."""

import asyncio
import math
from datetime import timedelta

import pytest

import berth
from berth.errors import UnavailableError
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb
from testkit.fakes.scripted_server import refusal

POD = berth.pod("a", namespace="ns", uid="a")
RESERVATION = pb.Reservation(id="r", kind="Pod", item=POD.pod, candidate={"name": "n", "uid": "n"})


def timeouts(server):
    return [call.timeout for call in server.calls]


@pytest.mark.parametrize(("seconds", "want"), [(2, 2), (60, 60), (timedelta(minutes=1), 60)])
@pytest.mark.parametrize(
    "call", [lambda client: client.score(POD), lambda client: client.release("r")], ids=["a read", "a write"]
)
async def test_each_call_of_the_block_has_the_whole_limit(server, client, call, seconds, want):
    with berth.deadline(seconds):
        await call(client)
        await asyncio.sleep(100)
        await call(client)
    await call(client)
    assert timeouts(server) == [want, want, 10]


async def test_the_innermost_block_counts_and_other_tasks_keep_their_own(server, client):
    async def later():
        await asyncio.sleep(1)
        await client.server_info()

    earlier_task = asyncio.create_task(later())
    with berth.deadline(5):
        with berth.deadline(30):
            await client.server_info()
        await earlier_task
        await asyncio.create_task(client.server_info())
    assert timeouts(server) == [30, 10, 5]


@pytest.mark.parametrize("seconds", [3, 60])
async def test_the_limit_includes_the_retries(server, client, seconds):
    server.on("Plan", refusal("UNAVAILABLE", "NO_LEADER"))
    with berth.deadline(seconds), pytest.raises(UnavailableError):
        await client.plan(POD)
    assert seconds - 2 < asyncio.get_running_loop().time() <= seconds


@pytest.mark.parametrize("renewal", ["RenewReservations", "RenewReservation"], ids=["in a batch", "alone"])
async def test_the_renewals_and_the_release_of_a_hold_keep_the_clients_deadline(server, client, renewal):
    server.on("Plan", placement_pb.PlanResponse(reserved=RESERVATION))
    if renewal == "RenewReservation":
        refused = {RESERVATION.id: placement_pb.Failure(reason="PERMISSION_DENIED")}
        server.on("RenewReservations", placement_pb.RenewReservationsResponse(failures=refused))
    with berth.deadline(0.5):
        async with client.hold(POD):
            await asyncio.sleep(3)
    want = {("Plan", 0.5), ("RenewReservations", 10), (renewal, 10), ("Release", 10)}
    assert {(call.method, call.timeout) for call in server.calls} == want


@pytest.mark.parametrize("seconds", [0, -1, math.inf, math.nan, "soon"])
async def test_a_wrong_limit_is_refused(seconds):
    with pytest.raises(ValueError, match="seconds"), berth.deadline(seconds):
        pass
