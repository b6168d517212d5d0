"""GroupService on a real API server, with the server and its driver as two processes."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import berth
from berth.v1 import inspection_service_pb2 as pb
from berth_server.api.ports import ObjectRef
from testkit.cluster.api import admin
from testkit.cluster.gangs import create_gang, create_pod, create_rack
from testkit.cluster.kruntimes import beating
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import Cluster
from testkit.e2e.process import process

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

SIZE = 4
FLAGS = ("--driver", "off", "--leader-elect", "off", "--metrics-listen", "off", "--listen", "127.0.0.1:0")


@asynccontextmanager
async def driven(cluster: Cluster, config: Path) -> AsyncIterator[berth.Client]:
    """Start a server without a driver and `berth-server drive` beside it, and connect to the server."""
    with process("--kubeconfig", str(cluster.kubeconfig()), "--config", str(config), *FLAGS) as server:
        await asyncio.to_thread(server.until_serving)
        with process("--target", server.listen[0], verb="drive"):
            async with berth.Client(server.listen[0], deadline=60) as client:
                yield client


async def until_state(client: berth.Client, namespace: str, state: int) -> pb.GroupSummary:
    """Wait until the namespace's only group is in that state and has a `state_age`."""
    async with asyncio.timeout(120):
        while True:
            for row in (await client.list_groups(namespace=namespace)).groups:
                if row.state == state and row.HasField("state_age"):
                    return row
            await asyncio.sleep(0.1)


async def test_a_driver_outside_places_a_gang(shared_cluster: Cluster, tmp_path: Path) -> None:
    """No member is bound until the rack gets the capacity that `nearest_miss` names. Then each is bound once."""
    config = tmp_path / "config.yaml"
    config.write_text("groups: {podGroup: v1beta1}\n")
    async with admin(shared_cluster) as api, observing(shared_cluster) as observer:
        namespace = await api.new_namespace()
        try:
            pods = await create_rack(api, namespace, 99, SIZE - 2)
            observer.knows(*pods)
            await create_gang(api, namespace, "g", SIZE)
            async with beating(api, pods), driven(shared_cluster, config) as client:
                group = await until_state(client, namespace, pb.GROUP_STATE_UNSCHEDULABLE)
                miss = (await client.plan_group(group)).root.nearest_miss
                assert (miss.members, observer.count("Scheduled", namespace)) == (2, 0)
                observer.knows(await create_pod(api, namespace, "last", miss.domain, miss.members))
                await until_state(client, namespace, pb.GROUP_STATE_SCHEDULED)
            await until_phase(observer, "Scheduled", SIZE)
            assert list(observer.judge().values()) == [1] * SIZE
        finally:
            await api.clear(namespace)
            await api.delete(ObjectRef("Node", "", "gangs-99"))
