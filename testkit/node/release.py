"""The release `berth` on the test node, and the Runtime Pods around it, as the scenario observes them."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from testkit.cluster.api import JSON, Api, admin, path_of
from testkit.cluster.kruntimes import beating, claim, now, run_manifest
from testkit.cluster.observer import Observer, observing
from testkit.cluster.processes import Cluster
from testkit.node.audit import AuditLog, Handover, handovers, is_one_bind
from testkit.node.commands import PATIENCE, eventually, sh
from testkit.node.daemons import AUDIT_LOG, PAUSE_IMAGE
from testkit.objects.manifests import pod_manifest

NAMESPACE: Final = "berth"
USER: Final = f"system:serviceaccount:{NAMESPACE}:berth"
RUNS_PER_SECOND: Final = 10
CLAIM_SECONDS: Final = 15
RUNTIME_PODS: Final = (
    ("default", "python-0", 4),
    ("team-a", "py-0", 1000),
    *(("batch", f"py-{number}", 50) for number in range(4)),
    *(("load", f"py-{number}", 10_000) for number in range(2)),
)
"""Namespace, name, and capacity for Runs. `batch` holds exactly 200."""


@dataclass(frozen=True, slots=True)
class Release:
    """The clients and observers for the release, which need not be installed yet."""

    cluster: Cluster
    api: Api
    observer: Observer
    audit: AuditLog

    async def items(self, kind: str, namespace: str, selector: str = "") -> list[JSON]:
        """List objects by a label selector."""
        found = await self.api.send("GET", f"{path_of(kind, namespace)}?labelSelector={selector}")
        return list(found["items"])

    async def replicas(self) -> dict[str, JSON]:
        """Wait until there are exactly two Pods, both ready; return them by name."""

        async def check() -> dict[str, JSON]:
            pods = await self.items("Pod", NAMESPACE, "app.kubernetes.io/name=berth")
            assert [is_ready(pod) for pod in pods] == [True, True], [pod["status"] for pod in pods]
            return {pod["metadata"]["name"]: pod for pod in pods}

        return await eventually(check)

    async def leader(self) -> JSON:
        """Wait until one of two ready Pods holds the Lease; return that Pod."""

        async def check() -> JSON:
            pods = await self.replicas()
            name = await self.lease_holder()
            assert name in pods, f"the Lease is held by {name!r}"
            return pods[name]

        return await eventually(check)

    async def lease_holder(self) -> str:
        """Return the name of the Pod that holds the Lease, or "" while it is released."""
        holder = await sh(f"kubectl -n {NAMESPACE} get lease berth -o jsonpath={{.spec.holderIdentity}}")
        return holder.rpartition("_")[0]

    async def until_assigned(self, runs: Iterable[JSON]) -> None:
        """Wait until each of these Runs is assigned."""
        uids = {run["metadata"]["uid"] for run in runs}

        async def check() -> None:
            assigned = {uid for uid, run in self.observer.runs().items() if run.status and run.status.assigned_pod}
            assert uids <= assigned, f"{len(uids - assigned)} of {len(uids)} Runs were never assigned"

        await eventually(check)

    async def bound_once(self, namespace: str) -> set[str]:
        """Return the names of the Pods and Runs that Berth has bound. Fails if it has bound one twice."""
        pods, runs = await self.items("Pod", namespace), await self.items("Run", namespace)
        placed = [("pods", pod) for pod in pods if pod["spec"].get("nodeName")]
        placed += [("runs", run) for run in runs if run.get("status", {}).get("assignedPod")]
        binds, names = [each for each in self.audit.requests() if each.tries_to_bind and each.user == USER], set()
        for resource, item in placed:
            name = item["metadata"]["name"]
            if codes := [each.code for each in binds if each.target == f"{resource}/{namespace}/{name}"]:
                assert is_one_bind(codes), f"the binds of {name} were answered with {codes}"
                names.add(name)
        return names

    async def under_load(self, disrupt: Callable[[JSON], Awaitable[object]]) -> list[Handover]:
        """Disrupt the leader's Pod while Runs keep coming; wait until all are assigned, and return the handovers."""
        leader, since, runs, done = await self.leader(), time.time(), list[JSON](), asyncio.Event()

        async def submit() -> JSON:
            return await self.api.create(run_manifest("load", secrets.token_hex(8)))

        async def keep_submitting() -> None:
            while not done.is_set():
                runs.append(await submit())
                await asyncio.sleep(1 / RUNS_PER_SECOND)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(keep_submitting())
            await self.until_assigned([await submit()])
            await disrupt(leader)
            await self.replicas()
            await self.until_assigned([await submit()])
            done.set()
        await self.until_assigned(runs)
        return list(handovers(self.audit.requests(), since))


def is_ready(pod: JSON) -> bool:
    """Whether the Pod is Ready and is not being deleted."""
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def container_id(pod: JSON) -> str:
    """Return containerd's name for the only container of a Pod."""
    return str(pod["status"]["containerStatuses"][0]["containerID"]).removeprefix("containerd://")


def idle_pod(namespace: str, name: str, **spec: object) -> JSON:
    """Return a Pod whose container only waits."""
    spec |= {"containers": [{"name": "main", "image": PAUSE_IMAGE}], "automountServiceAccountToken": False}
    return pod_manifest(name, namespace=namespace, **spec)


@asynccontextmanager
async def prepared(cluster: Cluster) -> AsyncIterator[Release]:
    """Create the namespaces, and keep the Runtime Pods alive. Berth's namespace admits only restricted Pods."""
    for namespace in sorted({NAMESPACE, *(each[0] for each in RUNTIME_PODS)} - {"default"}):
        await sh(f"kubectl create namespace {namespace}")
        await sh(f"kubectl -n {namespace} wait --for=create serviceaccount/default --timeout={PATIENCE}s")
    await sh(f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted")
    async with admin(cluster) as api, observing(cluster) as observer:
        pods = [await api.create(runtime_pod(*each)) for each in RUNTIME_PODS]
        observer.knows(*pods)
        await sh(f"kubectl wait --for=condition=Ready pods --all --all-namespaces --timeout={PATIENCE}s")
        release = Release(cluster, api, observer, AuditLog(cluster.folder / AUDIT_LOG, cluster.apiserver.log))
        claiming = asyncio.create_task(_keep_claiming(release))
        try:
            async with beating(api, pods, heartbeat):
                yield release
        finally:
            claiming.cancel()


async def _keep_claiming(release: Release) -> None:
    """Start each Run late enough for a test to see it Scheduled, and before Berth would take it back."""
    seen: set[str] = set()
    while True:
        await asyncio.sleep(CLAIM_SECONDS)
        with suppress(Exception):  # the API server may be down
            namespaces = {namespace for namespace, _name, _runs in RUNTIME_PODS}
            runs = [run for namespace in namespaces for run in await release.items("Run", namespace)]
            runs = [run for run in runs if run.get("status", {}).get("phase") == "Scheduled"]
            scheduled = {run["metadata"]["uid"]: run for run in runs}
            for uid in seen & scheduled.keys():
                await claim(release.api, scheduled[uid])
            seen = set(scheduled)


def runtime_pod(namespace: str, name: str, runs: int) -> JSON:
    """Return a Runtime Pod. Its runtime is the first part of its name."""
    pod = idle_pod(namespace, name)
    capacity = {"kruntimes.io/capacity.runs": str(runs), "kruntimes.io/capacity.gpu": "8"}
    pod["metadata"] |= {"labels": {"runtime": name.partition("-")[0]}, "annotations": capacity}
    return pod


async def heartbeat(api: Api, namespace: str, name: str) -> None:
    """Write only the condition of runtimed: the rest of the status is the kubelet's."""
    status = {"conditions": [{"type": "kruntimes.io/RuntimedReady", "status": "True", "lastProbeTime": now()}]}
    path = f"{path_of('Pod', namespace, name)}/status"
    await api.send("PATCH", path, {"status": status}, content_type="application/strategic-merge-patch+json")
