"""Racks of Runtime Pods, and gangs of Runs, on a real API server."""

from berth_server.config.file import Config, GroupsConfig
from berth_server.kinds.run.objects import GROUP_ANNOTATION
from testkit.cluster.api import JSON, Api
from testkit.cluster.kruntimes import alive, in_parallel, run_manifest

RACK = "gangs.example.com/rack"
RACKS = 50
PODS_A_RACK = 2
SIZE = 1000
GROUPS = Config(groups=GroupsConfig("v1beta1", "off"))


async def create_rack(api: Api, namespace: str, number: int, room: int) -> list[JSON]:
    """Create a Node in its own rack, with Runtime Pods that have capacity for `room` Runs in total."""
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
    """Create the PodGroup of a gang. With a topology `key`, the gang must fit in one domain."""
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
