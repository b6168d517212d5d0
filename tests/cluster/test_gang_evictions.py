"""Preemption beside gangs, with the real workload controllers. The tests act as the kubelet."""

from dataclasses import replace

import pytest
import yaml

from berth_server.config.file import PreemptionConfig
from testkit.cluster.api import admin, path_of
from testkit.cluster.berth import serving
from testkit.cluster.binaries import RELEASE
from testkit.cluster.configs import WITH_POD_GROUPS
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.creating import create_node, create_priority_class
from testkit.cluster.gates import workload_flags
from testkit.cluster.polling import bound, eventually
from testkit.paths import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

CONFIG = replace(WITH_POD_GROUPS, preemption=PreemptionConfig(enabled=True))
READY = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}


class Namespace:
    def __init__(self, api, name):
        self.api = api
        self.name = name
        self.pods = path_of("Pod", name)

    def path(self, workload):
        return f"/apis/{workload['apiVersion']}/namespaces/{self.name}/{workload['kind'].lower()}s"

    async def start(self, workload, count):
        """Return the names of the workload's Pods, once they are bound and ready."""
        await self.api.send("POST", self.path(workload), workload)
        names = bound(await eventually(self.api, self.pods, lambda found: len(bound(found)) == count))
        for name in names:
            await self.api.patch("Pod", self.name, name, READY)
        return names

    async def preempt(self, cpu):
        """Create an urgent Pod, and return the Pods that have the condition of a preemption once it is nominated."""
        urgent = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}}
        await create_priority_class(self.api, urgent | {"value": 9})
        spec = pod_spec(cpu) | {"priorityClassName": "urgent"}
        await self.api.send("POST", self.pods, {"metadata": {"name": "urgent"}, "spec": spec})
        return preempted(await eventually(self.api, self.pods, preempted))


def preempted(pods):
    return [pod["metadata"]["name"] for pod in pods["items"] if "PreemptionByScheduler" in str(pod["status"])]


def pod_spec(cpu):
    main = {"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu}}}
    return {"schedulerName": "berth", "containers": [main]}


def example(name, size):
    workload = yaml.safe_load((ROOT / "examples/gangs" / name).read_text())
    sizes = workload["spec"].keys() & {"replicas", "parallelism", "completions"}
    workload["spec"] |= dict.fromkeys(sizes, size)
    workload["spec"]["template"]["metadata"]["annotations"]["berth.dev/min-count"] = str(size)
    return workload


@pytest.fixture
def cluster(bare_cluster_of):
    cluster = bare_cluster_of(RELEASE, flags=workload_flags())
    with controlling(cluster, *WORKLOADS):
        yield cluster


async def drain(namespace, _gang, member):
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": member}}
    await namespace.api.send("POST", f"{namespace.pods}/{member}/eviction", eviction)


async def crash(namespace, _gang, member):
    await namespace.api.patch("Pod", namespace.name, member, {"status": {"phase": "Failed"}})


async def update(namespace, gang, _member):
    path = f"{namespace.path(gang)}/{gang['metadata']['name']}"
    await eventually(namespace.api, path, lambda found: found["status"].get("readyReplicas") == 9)
    gang["spec"]["template"]["metadata"]["labels"]["version"] = "2"
    await namespace.api.send("PUT", path, gang)
    await eventually(namespace.api, namespace.pods, lambda found: "deletionTimestamp" in str(found))


@pytest.mark.parametrize(
    ("file", "lose_member"),
    [
        pytest.param("job.yaml", drain, id="a Job after a drain"),
        pytest.param("job.yaml", crash, id="a Job after a crash"),
        pytest.param("stateful-set.yaml", update, id="a StatefulSet in a rolling update"),
    ],
)
async def test_one_replica_goes_before_the_members_of_a_gang_that_lacks_one(cluster, file, lose_member):
    gang = example(file, 9)
    gang["spec"].pop("podFailurePolicy", None)
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod_spec("8")}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    async with admin(cluster) as api, serving(cluster.kubeconfig(), config=CONFIG):
        namespace = Namespace(api, await api.new_namespace())
        await create_node(api, "b", "8")
        replicas = await namespace.start(web, 1)
        await create_node(api, "a", "8")
        await create_node(api, "c", "1")
        await namespace.start(gang, 9)
        await api.patch("Node", "", "c", {"spec": {"unschedulable": True}}, status=False)
        on_c = await api.send("GET", f"{namespace.pods}?fieldSelector=spec.nodeName=c")

        await lose_member(namespace, gang, on_c["items"][0]["metadata"]["name"])
        assert await namespace.preempt("8") == replicas


async def test_the_example_job_survives_the_eviction_of_all_its_pods(cluster):
    job = example("job.yaml", 8)
    async with admin(cluster) as api, serving(cluster.kubeconfig(), config=CONFIG):
        namespace = Namespace(api, await api.new_namespace())
        await create_node(api, "a", "8")
        members = await namespace.start(job, 8)
        await namespace.preempt("8")
        await eventually(api, namespace.pods, lambda found: str(found).count("deletionTimestamp") == 8)
        for member in members:
            await crash(namespace, job, member)

        # The Job controller removes its finalizer from a Pod once it has judged that Pod.
        await eventually(api, f"{namespace.pods}/{members[-1]}", lambda pod: "finalizers" not in pod["metadata"])
        stored = await eventually(api, f"{namespace.path(job)}/train", lambda job: not job["status"].get("terminating"))
        assert not stored["status"].get("failed")
        assert not stored["status"].get("conditions")
