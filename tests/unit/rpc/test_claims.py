"""Reserve and Bind, and their group calls, over gRPC for Pods whose volumes have to be provisioned."""

import asyncio

import pytest

import berth
from berth.testing import Cluster
from berth.v1.resources_pb2 import RESERVATION_STATE_PRE_BINDING, CandidateRef
from berth_server.placement.binding.pre_bind import TIMEOUT_SECONDS
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.objects.volumes import SELECTED_NODE, complete, mounts, waiting_claim
from testkit.pods import class_json, node_json, node_of, pod_json
from testkit.rpc.remote_driver import CHANNELS, drive, driver_on, nothing_open
from testkit.rpc.served_harness import connected

CLUSTER = node_json(cpu="4"), class_json(), *map(waiting_claim, "abc")
GANG = pod_group(), *(member_pod(name, volumes=mounts(name)) for name in "ab")
POD = pod_json("c", volumes=mounts("c"))


async def until_waiting(harness, count):
    while sum("provisioned" in each.waiting_for for each in harness.reservations) < count:
        harness.pump()
        await harness.rest()


async def provision(harness):
    await complete(harness.api)
    harness.pump()
    await harness.rest()


@pytest.mark.parametrize("comes", [True, False], ids=["provisioned", "timed out"])
async def test_bind_waits_for_the_volume(comes):
    harness = await stage(*CLUSTER, POD)
    pod = berth.pod("c", namespace="ns", uid="ns/c")
    async with connected(harness) as client:
        held = (await client.reserve(pod, CandidateRef(name="n1", uid="node/n1"))).reservation
        binding = asyncio.create_task(client.bind(held.id))
        await until_waiting(harness, 1)
        shown = (await client.plan(pod, dry_run=True)).fits.reservation
        assert (shown.state, "ns/c" in shown.waiting_for) == (RESERVATION_STATE_PRE_BINDING, True)
        with pytest.raises(berth.BerthError, match="is being bound"):
            await client.release(held.id)
        if comes:
            await provision(harness)
            assert (await binding).candidate.name == node_of(harness, "c") == "n1"
        else:
            harness.clock.advance(TIMEOUT_SECONDS)
            with pytest.raises(berth.BerthError, match="timed out after 600 s"):
                await binding


async def test_bind_group_continues_when_its_caller_hangs_up():
    harness = await stage(*CLUSTER, *GANG)
    group = berth.pod_group("g", namespace="ns", uid=GANG[0]["metadata"]["uid"])
    async with connected(harness) as client:
        assert (await client.reserve_group(group)).held == 2
        first = asyncio.create_task(client.bind_group(group))
        await until_waiting(harness, 2)
        first.cancel()
        await provision(harness)
        assert [each.bound.candidate.name for each in (await client.bind_group(group)).members] == ["n1", "n1"]


@CHANNELS
async def test_a_driver_outside_does_not_wait_for_volumes(channel):
    harness = await stage(*CLUSTER, *GANG, POD)
    async with connected(harness, channel) as client:
        await drive(harness, driver_on(harness, client))
        await until_waiting(harness, 3)
    await provision(harness)
    await harness.drive()
    assert [node_of(harness, name) for name in "abc"] == ["n1"] * 3
    assert nothing_open(harness)


def test_a_test_cluster_does_not_wait_for_a_provisioner():
    with Cluster(driver=True) as cluster:
        for each in (*CLUSTER, POD):
            cluster.create(each)
        assert cluster.get(waiting_claim("c"))["metadata"]["annotations"][SELECTED_NODE] == "n1"
