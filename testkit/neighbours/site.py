"""A cluster with its controllers, a scheduler, and Kueue, Karpenter or an operator.

    async with site(folder, "berth", with_kueue=True) as here:
        await here.apply(*example("kueue"), *example("queued-gang"))
        await here.running("train", 8)

`here.cluster.kubeconfig()` is for the command line, and `here.berth` is the server in this process.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar

import yaml

from berth_server.api.ports import NotFoundError
from berth_server.config.file import Config, PodsConfig, QueueConfig
from berth_server.kube.memory.edits import merge_patch
from testkit.cluster.api import JSON, admin
from testkit.cluster.berth import Berth, serving
from testkit.cluster.binaries import require
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.kubelet import Kubelet, fake_kubelet
from testkit.cluster.processes import Cluster, running
from testkit.cluster.realistic.objects import Objects
from testkit.neighbours.programs import KARPENTER_APIS, KUEUE_API, Operator, karpenter, kueue, operating
from testkit.paths import ROOT

T = TypeVar("T")
SCHEDULERS: Final = ("berth", "default-scheduler")
CONFIG: Final = Config(pods=PodsConfig(mode="schedule"), queue=QueueConfig(reserve_after=1.0))
"""The defaults, except that a standing reservation comes at once."""
_PATIENCE: Final = 180.0


def example(name: str) -> list[JSON]:
    """Return the objects of one of the guide's files."""
    return list(yaml.safe_load_all((ROOT / "examples" / "neighbours" / f"{name}.yaml").read_text()))


@dataclass(frozen=True)
class Site:
    cluster: Cluster
    objects: Objects
    kubelet: Kubelet
    scheduler: str
    berth: Berth | None

    async def apply(self, *manifests: JSON) -> None:
        """Create objects. A template that names Berth gets the scheduler of this site."""
        change = {"spec": {"template": {"spec": {"schedulerName": self.scheduler}}}}
        for manifest in manifests:
            names_berth = manifest.get("spec", {}).get("template", {}).get("spec", {}).get("schedulerName") == "berth"
            await self.objects.create(merge_patch(manifest, change) if names_berth else manifest)

    async def pods(self, workload: str, phase: str) -> list[JSON]:
        """Return the Pods of a workload that are in a phase, and not being deleted."""
        pods = [pod for pod in await self.objects.listed("Pod") if pod["metadata"]["name"].startswith(f"{workload}-")]
        return [pod for pod in pods if pod["status"]["phase"] == phase and "deletionTimestamp" not in pod["metadata"]]

    async def running(self, workload: str, count: int) -> list[JSON]:
        """Wait until exactly `count` Pods of a workload run, and return them."""
        what = f"{count} running Pods of {workload}"
        return await self.until(what, lambda: self.pods(workload, "Running"), lambda pods: len(pods) == count)

    async def refused(self, workload: str) -> None:
        """Wait until the scheduler has found no Node for a Pod of a workload."""
        what = f"an unschedulable Pod of {workload}"
        await self.until(what, lambda: self.pods(workload, "Pending"), lambda pods: "Unschedulable" in str(pods))

    async def nodes(self, count: int) -> None:
        """Wait for a number of Nodes."""
        await self.until(f"{count} Nodes", lambda: self.objects.listed("Node"), lambda nodes: len(nodes) == count)

    async def boot(self, node: JSON) -> None:
        """Make one of Karpenter's Nodes ready, and remove its start-up taints."""
        await _report_ready(self.objects, node)
        await self.objects.patch(node, {"spec": {"taints": None}})

    async def domains(self, pods: list[JSON], key: str) -> set[str]:
        """Return the values of a label on the Nodes of these Pods."""
        labels = {node["metadata"]["name"]: node["metadata"]["labels"] for node in await self.objects.listed("Node")}
        return {labels[pod["spec"]["nodeName"]][key] for pod in pods}

    async def why(self, subject: str, words: str, *flags: str) -> str:
        """Wait until `berth why`, without a server, says these words. Return all that it says."""
        source = "--cluster", "kubernetes", "--kubeconfig", self.cluster.kubeconfig(), "-n", "default"

        async def ask() -> str:
            command = Path(sys.executable).with_name("berth"), "why", subject, *flags, *source
            process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
            return (await process.communicate())[0].decode()

        return await self.until(f"`why {subject}` to say {words!r}", ask, lambda text: words in text)

    async def until(self, what: str, read: Callable[[], Awaitable[T]], holds: Callable[[T], object]) -> T:
        """Return the first value of `read` that `holds` accepts. A failure shows the last Events."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_PATIENCE):
                while not holds(value := await read()):
                    await asyncio.sleep(0.5)
                return value
        events = sorted(await self.objects.listed("Event"), key=lambda event: int(event["metadata"]["resourceVersion"]))
        lines = [f"{event['involvedObject'].get('name')}: {event.get('message')}" for event in events[-20:]]
        raise AssertionError("\n".join([f"gave up waiting for {what}", *lines]))


@asynccontextmanager
async def site(
    folder: Path,
    scheduler: str,
    *,
    with_kueue: bool = False,
    with_karpenter: bool = False,
    karpenter_flags: tuple[str, ...] = (),
    operator: Operator | None = None,
    config: Config = CONFIG,
    boots_nodes: bool = True,
) -> AsyncIterator[Site]:
    """Run a cluster without Nodes. kube-scheduler always runs, and Berth too if it is the `scheduler`.

    Without `boots_nodes`, Karpenter's Nodes stay as it creates them, until `Site.boot`.
    """
    # The network namespace has no default route from which the API server could take its address.
    binaries, flags = require(), (*admission_flags("ServiceAccount"), "--advertise-address=127.0.0.1")
    async with AsyncExitStack() as stack:
        cluster, apis = stack.enter_context(running(binaries, folder, folder / "none", flags=flags)), []
        if with_kueue:
            stack.enter_context(kueue(cluster))
            apis.append(KUEUE_API)
        if with_karpenter:
            stack.enter_context(karpenter(cluster, *karpenter_flags))
            apis += KARPENTER_APIS
        if operator:
            stack.enter_context(operating(cluster, operator))
            apis.append(operator.api)
        stack.enter_context(controlling(cluster, "job", "deployment", "replicaset", "statefulset", "garbage-collector"))
        stack.enter_context(scheduling(binaries.scheduler, cluster, folder, profiles=[]))
        objects, berth = Objects(await stack.enter_async_context(admin(cluster))), None
        await objects.discover(*apis)
        kubelet = await stack.enter_async_context(fake_kubelet(cluster))
        kubelet.stop_code = 143  # ended by SIGTERM
        if scheduler == "berth":
            berth = await stack.enter_async_context(serving(cluster.kubeconfig(), config=config))
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        if boots_nodes:
            stack.callback(tasks.create_task(_boot_nodes(objects)).cancel)
        yield Site(cluster, objects, kubelet, scheduler, berth)


async def _boot_nodes(objects: Objects) -> None:
    """Report Karpenter's Nodes as Ready, as their kubelets would."""
    while True:
        for node in await objects.listed("Node"):
            if not node["status"].get("conditions"):
                with suppress(NotFoundError):
                    await _report_ready(objects, node)
        await asyncio.sleep(0.5)


async def _report_ready(objects: Objects, node: JSON) -> None:
    status = {"capacity": node["status"]["allocatable"], "conditions": [{"type": "Ready", "status": "True"}]}
    await objects.patch(node, {"status": status}, "/status")
