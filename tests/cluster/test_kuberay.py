"""The manual's manifests under the real KubeRay, in each way that it offers to make them a gang.

No first wave starts in part, and every Pod that has room starts. Each Pod needs one cpu of the only Node.
"""

from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import NamedTuple

import pytest
import yaml

from berth_server.config.file import Config, GroupsConfig, PodsConfig
from berth_server.kube.memory.edits import merge_patch
from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.binaries import require
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.neighbours.programs import kuberay
from testkit.neighbours.site import Site
from testkit.paths import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.neighbours, pytest.mark.timeout(900)]
NODE = {"kind": "Node", "metadata": {"name": "only"}}


class Way(NamedTuple):
    example: str
    flags: tuple[str, ...]
    scheduler: str
    follows_size: bool
    runs_ray_jobs: bool = True


WAYS = {
    # No kube-scheduler runs here, so Berth takes the Pods that routing would give it.
    "workload-api": Way("ray-gang", ("--feature-gates=KubernetesWAS=true",), "berth", follows_size=True),
    "volcano": Way("ray-gang", ("--batch-scheduler=volcano",), "volcano", follows_size=True),
    "labels": Way("ray-cluster", (), "berth", follows_size=False),
    "scheduler-plugins": Way(
        "ray-gang",
        ("--batch-scheduler=scheduler-plugins",),
        "scheduler-plugins-scheduler",
        follows_size=False,
        runs_ray_jobs=False,
    ),
}


class Life:
    """The Ray clusters of a namespace, the room that they get, and a Berth that can be replaced."""

    def __init__(self, here, way, berth):
        self.here = here
        self._berth = berth
        pods = PodsConfig(mode="schedule", scheduler_names=(way.scheduler, "default-scheduler"))
        self._config = Config(pods=pods, groups=GroupsConfig(pod_group="v1beta1"))
        printed = yaml.safe_load((ROOT / "examples" / "gangs" / f"{way.example}.yaml").read_text())
        self.cluster = merge_patch(printed, {"metadata": {"namespace": "default"}})

    async def start_berth(self):
        await self._berth.enter_async_context(serving(self.here.cluster.kubeconfig(), config=self._config))

    async def ray_pods(self):
        pods = await self.here.objects.listed("Pod")
        return [pod for pod in pods if "ray.io/node-type" in pod["metadata"].get("labels", {})]

    async def set_cpu(self, cpu):
        amounts = {"cpu": str(cpu)}
        await self.here.objects.patch(NODE, {"status": {"capacity": amounts, "allocatable": amounts}}, "/status")

    async def settle(self, *, running, refused=0):
        """Wait for exactly these Pods. Return early if too many have a Node, so that the caller's check fails."""

        def is_settled(pods):
            is_leaving = any("deletionTimestamp" in pod["metadata"] for pod in pods)
            phases = [pod["status"]["phase"] for pod in pods]
            waiting = sum("Unschedulable" in str(pod["status"]) for pod in pods)
            has_all = not is_leaving and len(pods) == running + refused
            return has_all and phases.count("Running") >= running and phases.count("Running") + waiting == len(pods)

        return await self.here.until(f"{running} running and {refused} refused Pods", self.ray_pods, is_settled)

    async def wave(self, event, *, kept, new, want_early=0):
        """Expect `new` Pods beside `kept` ones. At first there is room for all but one, and `want_early` start."""
        bound = self.here.kubelet.bound
        before = len(bound)
        await self.set_cpu(kept + new - 1)
        await event()
        await self.settle(running=kept + want_early, refused=new - want_early)
        assert len(bound) - before == want_early
        await self.set_cpu(kept + new)
        await self.settle(running=kept + new)

    async def lose(self, node_type, *, fails_over=False):
        pod = next(pod for pod in await self.ray_pods() if pod["metadata"]["labels"]["ray.io/node-type"] == node_type)
        if fails_over:
            await self._berth.aclose()
        await self.here.objects.delete(pod)
        if fails_over:
            await self.start_berth()

    async def scale(self, workers):
        [group] = self.cluster["spec"]["workerGroupSpecs"]
        sizes = {"replicas": workers, "minReplicas": 1, "maxReplicas": 5}
        await self.here.objects.patch(self.cluster, {"spec": {"workerGroupSpecs": [group | sizes]}})

    async def suspend_and_resume(self, workload):
        await self.here.objects.patch(workload, {"spec": {"suspend": True}})
        await self.settle(running=0)
        await self.wave(partial(self.here.objects.patch, workload, {"spec": {"suspend": False}}), kept=0, new=4)


async def discover_ray(objects):
    """Discovery shows a new CRD a moment after the API server has begun to serve it."""
    await objects.discover("ray.io/v1")
    return {"RayCluster", "RayJob"} <= objects.served.keys()


@asynccontextmanager
async def life_under(way, folder):
    # The network namespace has no default route from which the API server could take its address.
    flags = (*scheduling_flags("ServiceAccount", "PodGroupProtection"), "--advertise-address=127.0.0.1")
    with (
        running(require(), folder, folder / "none", flags=flags) as cluster,
        kuberay(cluster, *way.flags),
        controlling(cluster, "job", "garbage-collector"),
    ):
        async with admin(cluster) as api, fake_kubelet(cluster) as kubelet, AsyncExitStack() as berth:
            objects = Objects(api)
            await eventually("the kinds of Ray", partial(discover_ray, objects))
            await kubelet.add_node("only", {"memory": "64Gi"})
            life = Life(Site(cluster, objects, kubelet, way.scheduler, None), way, berth)
            await life.start_berth()
            yield life


@pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)
async def test_the_life_of_ray(way, tmp_path):
    async with life_under(way, tmp_path) as life:
        objects = life.here.objects
        await life.wave(partial(objects.create, life.cluster), kept=0, new=4)
        await life.wave(partial(life.lose, "head"), kept=3, new=1)
        await life.wave(partial(life.lose, "worker"), kept=3, new=1)
        await life.wave(partial(life.scale, 5), kept=4, new=2, want_early=0 if way.follows_size else 1)

        await life.scale(1)
        await life.settle(running=2)
        await life.wave(partial(life.lose, "head", fails_over=True), kept=1, new=1)
        await life.wave(partial(life.lose, "worker"), kept=1, new=1)
        await life.wave(partial(life.scale, 3), kept=2, new=2)
        await life.suspend_and_resume(life.cluster)

        second = merge_patch(life.cluster, {"metadata": {"name": "second"}})
        await life.wave(partial(objects.create, second), kept=4, new=4)
        await objects.delete(life.cluster)
        await objects.delete(second)
        await life.settle(running=0)

        if way.runs_ray_jobs:
            job = merge_patch(life.cluster, {"kind": "RayJob", "metadata": {"name": "job"}})
            job["spec"] = {"entrypoint": "true", "shutdownAfterJobFinishes": True, "rayClusterSpec": job["spec"]}
            await life.wave(partial(objects.create, job), kept=0, new=4)
            await life.suspend_and_resume(job)
            await life.set_cpu(5)
            await life.here.running("job", 5)  # with the Pod that submits the entrypoint
