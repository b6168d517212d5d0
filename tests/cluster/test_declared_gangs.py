"""Gangs of every source on API servers with the default feature gates."""

import asyncio
import json

import pytest

from testkit.cluster.api import admin
from testkit.cluster.berth import serving, until
from testkit.cluster.configs import PREEMPTING
from testkit.cluster.creating import create_priority_class
from testkit.cluster.gang_story import PRIORITY_CLASS, SIZE, GangStory, eventually, reason_of
from testkit.cluster.gates import admission_flags
from testkit.cluster.processes import install
from testkit.groups.declared_gangs import COSCHEDULING, SOURCES, VOLCANO, crd_of
from testkit.pods import node_json, pod_json

pytestmark = pytest.mark.cluster
RBAC = "/apis/rbac.authorization.k8s.io/v1"
READ = ["list", "watch"]


def rule(groups, resources, verbs):
    return {"apiGroups": groups, "resources": resources.split(), "verbs": verbs}


RELEASED_RULES = [
    rule([""], "pods", ["get", *READ, "delete"]),
    rule([""], "nodes namespaces persistentvolumes persistentvolumeclaims services replicationcontrollers", READ),
    rule([""], "limitranges resourcequotas", READ),
    rule(["storage.k8s.io"], "csinodes csidrivers csistoragecapacities storageclasses volumeattachments", READ),
    rule(
        ["resource.k8s.io"], "deviceclasses resourceslices devicetaintrules resourceclaims resourceclaimtemplates", READ
    ),
    rule(["policy"], "poddisruptionbudgets", READ),
    rule(["apps"], "replicasets statefulsets", READ),
    rule(["node.k8s.io"], "runtimeclasses", READ),
    rule(["scheduling.k8s.io"], "priorityclasses", READ),
    rule([""], "pods/status persistentvolumes persistentvolumeclaims", ["patch"]),
    rule([""], "pods/binding", ["create"]),
    rule(["events.k8s.io"], "events", ["create", "patch"]),
]
"""What the chart granted for Pods before Berth read other projects' PodGroups."""
NEW_RULES = [
    rule(["scheduling.x-k8s.io", "scheduling.volcano.sh"], "podgroups", READ),
    rule(["scheduling.volcano.sh"], "podgroups podgroups/status", ["patch"]),
]


class ByHand:
    """Creates the objects that an operator would. Like the Kubeflow Training Operator, it waits for Volcano's phase."""

    def __init__(self, api, source):
        self.api, self.source = api, source

    async def submit(self, namespace, name, template, key):
        path = f"/apis/{self.source.api_version}/namespaces/{namespace}/podgroups"
        for group in self.source.groups(name, SIZE):
            await self.api.send("POST", path, group | {"metadata": {"name": name}})

        async def is_admitted():
            return (await self.api.send("GET", f"{path}/{name}")).get("status") == {"phase": "Inqueue"}

        if self.source is VOLCANO and name == "four":
            await eventually(is_admitted, lambda: "the phase is not written")
        member = self.source.join(template, name, SIZE, key=key)
        for number in range(SIZE):
            metadata = member["metadata"] | {"name": f"{name}-{number}", "namespace": namespace}
            await self.api.create(
                {"kind": "Pod", "metadata": metadata, "spec": member["spec"] | {"schedulerName": "berth"}}
            )

    async def replace(self, pod):
        metadata = {key: pod["metadata"].get(key) for key in ("name", "namespace", "labels", "annotations")}
        await self.api.create({"kind": "Pod", "metadata": metadata, "spec": pod["spec"] | {"nodeName": ""}})


async def check_released_rules(api):
    """A Pod without a gang is bound, and a member says which right is missing."""
    namespace = await api.new_namespace()
    await api.create(node_json("plain") | {"metadata": {"name": "plain"}})
    pods = [
        {"kind": "Pod", "metadata": {"name": name, "namespace": namespace}, "spec": pod_json()["spec"]} for name in "ab"
    ]
    await api.create(pods[0])
    await api.create(COSCHEDULING.join(pods[1], "g", 1))

    async def have_settled():
        pods[:] = [await api.get("Pod", namespace, name) for name in "ab"]
        return "nodeName" in pods[0]["spec"] and reason_of(pods[1]) == "NotJudged"

    await eventually(have_settled, lambda: str(pods))
    assert "may not list podgroups.scheduling.x-k8s.io" in pods[1]["status"]["conditions"][0]["message"]


@pytest.mark.parametrize(("release", "has_status"), [("1.38", False), ("1.34", True)])
async def test_every_source(bare_cluster_of, release, has_status, tmp_path):
    """Berth starts without the CRDs, and with the rights of the last release. It picks up both without a restart."""
    cluster = bare_cluster_of(release, flags=admission_flags("ServiceAccount"))
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "berth"}
    binding = {"metadata": {"name": "berth"}, "roleRef": role, "subjects": [{"kind": "User", "name": "nobody"}]}
    async with admin(cluster) as api:
        await api.send("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "berth"}, "rules": RELEASED_RULES})
        await api.send("POST", f"{RBAC}/clusterrolebindings", binding)
        await create_priority_class(api, PRIORITY_CLASS)
        async with serving(cluster.kubeconfig("nobody"), config=PREEMPTING) as berth:
            views = [berth.service.ingest.watch_caches[source.kind] for source in (COSCHEDULING, VOLCANO)]
            for source in (COSCHEDULING, VOLCANO):
                (tmp_path / "crd.json").write_text(json.dumps(crd_of(source, has_status=has_status)))
                await asyncio.to_thread(install, cluster, tmp_path / "crd.json")
            await until(lambda: all(view.absent.value == "Forbidden" for view in views), "the CRDs are seen")
            await check_released_rules(api)

            granted = {"metadata": {"name": "berth"}, "rules": [*RELEASED_RULES, *NEW_RULES]}
            await api.send("PUT", f"{RBAC}/clusterroles/berth", granted)
            stories = [GangStory(api, await api.new_namespace(), ByHand(api, source)) for source in SOURCES]
            await asyncio.gather(*(story.run() for story in stories))
