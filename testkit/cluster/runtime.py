"""Stands in for kruntimes' Runtime controller, the kubelets and the runtimeds of the Runtime `data/python`.

The real Deployment and ReplicaSet controllers create and remove the Pods.
"""

import asyncio
import time
from contextlib import suppress

from berth_server.api.ports import NotFoundError
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.cluster.api import path_of
from testkit.cluster.kruntimes import HEARTBEAT_SECONDS, alive, run_manifest

NAMESPACE = "data"
SLOTS = 2
RUNTIMES = f"/apis/kruntimes.io/v1alpha1/namespaces/{NAMESPACE}/runtimes"
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
_ANY_OBJECT = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "runtimes.kruntimes.io"},
    "spec": {
        "group": "kruntimes.io",
        "scope": "Namespaced",
        "names": {"kind": "Runtime", "plural": "runtimes"},
        "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": _ANY_OBJECT}],
    },
}


class PlayedRuntime:
    def __init__(self, api):
        self.api = api
        self.pods = set()
        self.removed = set()
        self.seconds_of = {}
        """How long each Run that has not ended lasts."""
        self._started_at = {}
        self._next_heartbeat = {}
        self._replicas = 1

    async def create(self):
        runtime = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "Runtime", "metadata": {"name": "python"}, "spec": {}}
        await self.api.send("POST", RUNTIMES, runtime)
        labels = {"runtime": "python"}
        template = {
            "metadata": {"labels": labels, "annotations": {"kruntimes.io/capacity.runs": str(SLOTS)}},
            "spec": {"containers": [{"name": "runtimed", "image": "runtimed"}]},
        }
        spec = {"selector": {"matchLabels": labels}, "template": template}
        await self.api.send("POST", DEPLOYMENTS, {"metadata": {"name": "runtime-python"}, "spec": spec})

    async def submit(self, name, seconds, **spec):
        self.seconds_of[name] = seconds
        await self.api.create(run_manifest(NAMESPACE, name, runtime="python", **spec))

    async def step(self):
        """Let a moment pass. Raises AssertionError if the Pod of a Run is gone."""
        await asyncio.sleep(0.2)
        await self._copy_replicas()
        runs = (await self.api.send("GET", path_of("Run", NAMESPACE)))["items"]
        await self._keep_pods_ready()
        for run in runs:
            if pod := run.get("status", {}).get("assignedPod"):
                await self._execute(run["metadata"]["name"], pod)

    async def _copy_replicas(self):
        replicas = (await self.api.send("GET", f"{RUNTIMES}/python"))["spec"].get("replicas", 1)
        if replicas != self._replicas:
            self._replicas = replicas
            patch = {"spec": {"replicas": replicas}}
            await self.api.send("PATCH", f"{DEPLOYMENTS}/runtime-python", patch, content_type=MERGE_PATCH)

    async def _keep_pods_ready(self):
        listed = await self.api.send("GET", path_of("Pod", NAMESPACE) + "?labelSelector=runtime")
        names = {pod["metadata"]["name"] for pod in listed["items"]}
        self.removed |= self.pods - names
        self.pods = names
        for name in names:
            if self._next_heartbeat.get(name, 0) <= time.monotonic():
                self._next_heartbeat[name] = time.monotonic() + HEARTBEAT_SECONDS
                with suppress(NotFoundError):
                    await self.api.patch("Pod", NAMESPACE, name, {"status": alive()})

    async def _execute(self, name, pod):
        assert pod in self.pods, f"{pod} was removed with the Run {name}"
        if name not in self._started_at:
            self._started_at[name] = time.monotonic()
            await self.api.patch("Run", NAMESPACE, name, {"status": {"phase": "Running"}})
        elif time.monotonic() >= self._started_at[name] + self.seconds_of[name]:
            del self.seconds_of[name]
            await self.api.send("DELETE", path_of("Run", NAMESPACE, name))
