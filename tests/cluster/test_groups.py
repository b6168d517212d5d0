"""Plans and then places real PodGroups and CompositePodGroups on a real API server."""

from typing import Any

import pytest

from berth_server.api.group_results import GroupOutcome, PlanGroupResult
from berth_server.api.ports import ObjectRef
from berth_server.api.requests import GroupRef, PlanGroupRequest
from berth_server.config.file import Config, GroupsConfig, PodsConfig
from berth_server.objects.conditions import read_conditions
from testkit.cluster.api import Api, admin
from testkit.cluster.berth import Berth, serving, until
from testkit.cluster.creating import create_node
from testkit.cluster.processes import Cluster

pytestmark = pytest.mark.cluster

READING = Config(pods=PodsConfig("read"), groups=GroupsConfig("v1beta1", "v1alpha3"))
PLACING = Config(pods=PodsConfig("schedule", ("default-scheduler",)), groups=READING.groups)
ZONE, RACK = "groups.example.com/zone", "groups.example.com/rack"
NODES = (
    ("groups-1", "a", "a1", "2"),
    ("groups-2", "b", "b1", "2"),
    ("groups-3", "b", "b1", "2"),
    ("groups-4", "b", "b2", "1"),
)


async def create_group(api: Api, namespace: str, name: str, minimum: int, key: str, parent: str = "") -> None:
    """Create a gang as a controller would: a PodGroup if it has a parent, otherwise a CompositePodGroup."""
    spec: dict[str, Any] = {
        "workloadRef": {"workloadName": "training", "templateName": name},
        "schedulingPolicy": {"gang": {"minCount" if parent else "minGroupCount": minimum}},
        "schedulingConstraints": {"topology": [{"key": key}]},
    }
    if parent:
        spec["parentCompositePodGroupName"] = parent
    version, kind = ("v1beta1", "PodGroup") if parent else ("v1alpha3", "CompositePodGroup")
    path = f"/apis/scheduling.k8s.io/{version}/namespaces/{namespace}/{kind.lower()}s"
    thing = {"apiVersion": f"scheduling.k8s.io/{version}", "kind": kind, "metadata": {"name": name}, "spec": spec}
    await api.send("POST", path, thing)


async def create_member(api: Api, namespace: str, name: str, group: str) -> int:
    """Create a one-core member Pod for the default scheduler, and return its resource version."""
    main = {"name": "main", "image": "main:1", "resources": {"requests": {"cpu": "1"}}}
    spec = {"schedulingGroup": {"podGroupName": group}, "containers": [main]}
    metadata = {"name": name, "namespace": namespace}
    made = await api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    return int(made["metadata"]["resourceVersion"])


async def ask(berth: Berth, namespace: str, version: int = 0) -> PlanGroupResult:
    """Call PlanGroup on the root group, once the Pod watch has reached `version`."""
    assert await berth.service.ingest.wait_for("Pod", version, berth.service.clock.monotonic() + 30)
    return await berth.service.plan_group(PlanGroupRequest(GroupRef("CompositePodGroup", namespace, "training")))


async def check_placed(cluster: Cluster, api: Api, namespace: str) -> None:
    """Run Berth as the scheduler, and check that it binds the tree as planned and writes every group's status."""
    async with serving(cluster.kubeconfig(), config=PLACING) as berth:

        def reasons() -> list[str]:
            groups = [group for group in berth.service.state.groups if group.namespace == namespace]
            return sorted(each.reason for group in groups for each in read_conditions(group.conditions).values())

        await until(lambda: reasons() == 3 * ["Satisfied"] + 3 * ["Scheduled"], "all groups are scheduled")
    pods = (await api.send("GET", f"/api/v1/namespaces/{namespace}/pods"))["items"]
    assert [pod["spec"]["nodeName"] for pod in pods] == ["groups-4", *2 * ["groups-2", "groups-3"]]


async def test_a_tree_of_gangs(shared_cluster: Cluster) -> None:
    """The tree waits for its members, then goes to the only zone that fits both groups, with one rack per group."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        for name, zone, rack, cpu in NODES:
            await create_node(api, name, cpu)
            await api.patch("Node", "", name, {"metadata": {"labels": {ZONE: zone, RACK: rack}}}, status=False)
        try:
            await create_group(api, namespace, "training", 2, ZONE)
            await create_group(api, namespace, "driver", 1, RACK, "training")
            await create_group(api, namespace, "workers", 4, RACK, "training")
            async with serving(shared_cluster.kubeconfig(), driven=False, config=READING) as berth:
                assert (await ask(berth, namespace)).reason == "WaitingForGroupMembers"
                version = await create_member(api, namespace, "driver-0", "driver")
                for number in range(4):
                    version = await create_member(api, namespace, f"worker-{number}", "workers")
                answer = await ask(berth, namespace, version)
                assert answer.outcome is GroupOutcome.FITS
                assert answer.root is not None
                assert [(each.value, each.outcome, each.blocker) for each in answer.root.domains] == [
                    ("a", GroupOutcome.UNSCHEDULABLE, "workers"),
                    ("b", GroupOutcome.FITS, ""),
                ]
                assert [(each.group.name, each.domain) for each in answer.root.children] == [
                    ("driver", "b2"),
                    ("workers", "b1"),
                ]
                raw = await api.get("Pod", namespace, "worker-0")
                assert "nodeName" not in raw["spec"]
            await check_placed(shared_cluster, api, namespace)
        finally:
            await api.clear(namespace)
            for name, *_ in NODES:
                await api.delete(ObjectRef("Node", "", name))
