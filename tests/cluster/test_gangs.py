"""A gang of 1,000 Runs on a real API server: nobody goes while one place is missing, then all do, into one rack."""

import time

import pytest

from berth_server.api.ports import ObjectRef
from berth_server.config.file import Config
from berth_server.config.groups import GroupsConfig
from berth_server.kinds.run.objects import GROUP_ANNOTATION
from tests.cluster.api import JSON, Api, admin
from tests.cluster.berth import serving, until
from tests.cluster.kruntimes import alive, beating, in_parallel, run_manifest
from tests.cluster.observer import observing, until_phase
from tests.cluster.processes import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]

RACK = "gangs.example.com/rack"
RACKS = 50
PODS_A_RACK = 2
SIZE = 1000
GROUPS = Config(groups=GroupsConfig("v1beta1", "off"))


async def create_rack(api: Api, namespace: str, number: int, room: int) -> list[JSON]:
    """Create a Node in a rack of its own, with Runtime Pods that together have so much room."""
    name = f"gangs-{number:02}"
    await api.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {RACK: name}}})
    return [
        await create_pod(api, namespace, f"{name}-{each}", name, room // PODS_A_RACK) for each in range(PODS_A_RACK)
    ]


async def create_pod(api: Api, namespace: str, name: str, node: str, room: int) -> JSON:
    """Create a Runtime Pod on a Node."""
    annotations = {"kruntimes.io/capacity.runs": str(room)}
    metadata = {"namespace": namespace, "name": name, "labels": {"runtime": "py"}, "annotations": annotations}
    spec = {"nodeName": node, "containers": [{"name": "runtimed", "image": "runtimed"}]}
    await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    return await api.patch("Pod", namespace, name, {"status": alive()})


async def create_group(api: Api, namespace: str, name: str, size: int, key: str) -> None:
    """Create the PodGroup of a gang; with a key, one that needs one domain of it."""
    spec: JSON = {"schedulingPolicy": {"gang": {"minCount": size}}}
    if key:
        spec["schedulingConstraints"] = {"topology": [{"key": key}]}
    path = f"/apis/scheduling.k8s.io/v1beta1/namespaces/{namespace}/podgroups"
    group = {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}
    await api.send("POST", path, group)


async def create_gang(api: Api, namespace: str, name: str, size: int) -> None:
    """Create a gang that needs one rack, and all its Runs."""
    await create_group(api, namespace, name, size, RACK)

    def member(number: int) -> JSON:
        manifest = run_manifest(namespace, f"{name}-{number}")
        manifest["metadata"]["annotations"] = {GROUP_ANNOTATION: name}
        return manifest

    await in_parallel(api.create(member(number)) for number in range(size))


async def test_a_gang_of_a_thousand(shared_cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    """Fifty racks, none of which has room for all; one more Runtime Pod, and the gang is whole in that rack."""
    async with admin(shared_cluster) as api, observing(shared_cluster) as observer:
        namespace = await api.new_namespace()
        try:
            racks = await in_parallel(create_rack(api, namespace, number, SIZE - 2) for number in range(RACKS))
            pods = [pod for rack in racks for pod in rack]
            observer.knows(*pods)
            async with beating(api, pods), serving(shared_cluster.kubeconfig(), config=GROUPS) as berth:
                await create_gang(api, namespace, "g", SIZE)
                # Nothing is tried before all members are there.
                await until(lambda: berth.service.work.ended > 0, "the gang was tried")
                await berth.quiet()
                assert observer.count("Scheduled", namespace) == 0
                began = time.monotonic()
                last = await create_pod(api, namespace, "last", "gangs-07", 2)
                observer.knows(last)
                await until_phase(observer, "Scheduled", SIZE)
                took = time.monotonic() - began
                assigned = observer.judge()
                assert len(assigned) == SIZE
                assert max(assigned.values()) == 1
                homes = {run.status.assigned_pod for run in observer.runs().values() if run.status is not None}
                assert homes == {"gangs-07-0", "gangs-07-1", "last"}
                await berth.quiet()
        finally:
            await api.clear(namespace)
            for number in range(RACKS):
                await api.delete(ObjectRef("Node", "", f"gangs-{number:02}"))
    with capsys.disabled():
        print(f"\na gang of {SIZE} Runs over {RACKS} racks: whole {took:.1f} s after it had room")
