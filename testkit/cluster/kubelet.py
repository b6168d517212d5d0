"""Stands in for the kubelets of all Nodes of a test cluster. No container runs.

    async with fake_kubelet(cluster, stop_seconds=lambda pod: 2.0) as kubelet:
        await kubelet.add_node("n1", {"cpu": "8"}, labels={"rack": "a"})
        ...  # a bound Pod becomes Running and Ready, and a deleted one disappears after two seconds

It admits every Pod, also one that does not fit. It survives restarts of the API server, and shares no rule with Berth.
Start the API server with `gates.admission_flags()`, because nothing here removes the taint of a new Node.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any, Final, NamedTuple

import aiohttp

from testkit.cluster.http_client import http_client
from testkit.cluster.processes import Cluster

JSON = dict[str, Any]
CAPACITY: Final = {"cpu": "8", "memory": "32Gi", "ephemeral-storage": "100Gi", "pods": "110"}
_RETRY_SECONDS: Final = 0.2
_OUTAGES: Final = (aiohttp.ClientError, OSError)
# An API server that is starting refuses even the admin for a moment.
_TEMPORARY: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS)
_OUTDATED: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
_ENDED: Final = ("Succeeded", "Failed")
_ATTACHMENTS: Final = "/apis/storage.k8s.io/v1/volumeattachments"
_STORAGE: Final = (
    _ATTACHMENTS,
    "/apis/storage.k8s.io/v1/csidrivers",
    "/api/v1/persistentvolumes",
    "/api/v1/persistentvolumeclaims",
    "/api/v1/configmaps",
    "/api/v1/secrets",
)


class Exit(NamedTuple):
    """How long the containers of a Pod run, and their exit code."""

    seconds: float
    code: int = 0


class Kubelet:
    """Follows all Pods and Nodes. See `fake_kubelet` for the arguments."""

    def __init__(
        self,
        http: aiohttp.ClientSession,
        stop_seconds: Callable[[JSON], float],
        exit_of: Callable[[JSON], Exit | None],
        gets_ready: Callable[[JSON], bool] = lambda _: True,
        *,
        attaches: bool = False,
    ) -> None:
        self.dead: set[str] = set()
        """The Nodes on which no Pod starts or stops any more."""
        self.bound: dict[str, str] = {}
        """The name of every Pod that has had a Node, by UID."""
        self._gets_ready = gets_ready
        self._attaches = attaches
        self._storage: dict[tuple[str, str, str], JSON] = {}
        """By kind, namespace and name. A VolumeAttachment is under its Node and its volume."""
        self.stop_code = 0
        """The exit code of a deleted Pod. With 0, a Job may count it as succeeded."""
        self._http = http
        self._stop_seconds = stop_seconds
        self._exit_of = exit_of
        self._tasks = asyncio.TaskGroup()
        self._workers: dict[str, asyncio.Task[None]] = {}
        self._stopping: set[str] = set()

    async def add_node(
        self,
        name: str,
        capacity: Mapping[str, str] | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        **status: Any,
    ) -> None:
        """Register a Ready Node. `capacity` is merged into `CAPACITY`, and `status` into its status."""
        resources = {**CAPACITY, **(capacity or {})}
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": _now(), "lastTransitionTime": _now()}
        all_labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", **(labels or {})}
        node = {
            "metadata": {"name": name, "labels": all_labels},
            "status": {"capacity": resources, "allocatable": resources, "conditions": [ready], **status},
        }
        if self._attaches:
            node["metadata"]["annotations"] = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
        await self._write("POST", "/api/v1/nodes", node)

    async def run(self) -> None:
        """Follow the cluster until cancelled."""
        async with self._tasks:
            self._tasks.create_task(self._watch("/api/v1/pods?watch=1&fieldSelector=spec.nodeName!=", self._on_pod))
            self._tasks.create_task(self._watch("/api/v1/nodes?watch=1", self._on_node))
            for path in _STORAGE if self._attaches else ():
                self._tasks.create_task(self._watch(f"{path}?watch=1", self._on_storage))

    async def _watch(self, path: str, handle: Callable[[str, JSON], None]) -> None:
        # A watch without a version starts with the current objects, so no list is needed after an outage.
        while True:
            with suppress(*_OUTAGES):
                async with self._http.get(path, raise_for_status=True) as response:
                    async for line in response.content:
                        event = json.loads(line) if line.endswith(b"\n") else {"type": "ERROR"}
                        if event["type"] != "ERROR":
                            handle(event["type"], event["object"])
            await asyncio.sleep(_RETRY_SECONDS)

    def _on_node(self, change: str, node: JSON) -> None:
        """Make the capacity allocatable, as a kubelet does when someone adds or removes an extended resource."""
        metadata, status = node["metadata"], node["status"]
        capacity, allocatable = _extended(status.get("capacity", {})), _extended(status.get("allocatable", {}))
        if change != "DELETED" and capacity != allocatable:
            patch = {
                "metadata": {"resourceVersion": metadata["resourceVersion"]},
                "status": {"allocatable": dict.fromkeys(allocatable) | capacity},
            }
            self._tasks.create_task(self._write("PATCH", f"/api/v1/nodes/{metadata['name']}/status", patch))

    def _on_storage(self, change: str, thing: JSON) -> None:
        """Keep the spec, and confirm a new attachment as a CSI driver would."""
        kind, metadata, spec = thing["kind"], thing["metadata"], thing.get("spec", {"exists": True})
        key = kind, metadata.get("namespace", ""), metadata["name"]
        if kind == "VolumeAttachment":
            key = kind, spec["nodeName"], spec["source"]["persistentVolumeName"]
            if change == "ADDED":
                path = f"{_ATTACHMENTS}/{metadata['name']}/status"
                self._tasks.create_task(self._write("PATCH", path, {"status": {"attached": True}}))
        self._storage[key] = {} if change == "DELETED" else spec

    def _can_start(self, pod: JSON) -> bool:
        """Whether it has its volumes, and the ConfigMaps and Secrets that its containers take variables from."""
        sources = [source for container in pod["spec"]["containers"] for source in container.get("envFrom", ())]
        for kind, field in (("ConfigMap", "configMapRef"), ("Secret", "secretRef")):
            required = [source[field] for source in sources if field in source and not source[field].get("optional")]
            if not all(self._storage.get((kind, pod["metadata"]["namespace"], one["name"])) for one in required):
                return False
        return all(self._can_mount(pod, volume) for volume in pod["spec"].get("volumes", ()))

    def _can_mount(self, pod: JSON, volume: JSON) -> bool:
        if "persistentVolumeClaim" not in volume:
            return True
        claim = "PersistentVolumeClaim", pod["metadata"]["namespace"], volume["persistentVolumeClaim"]["claimName"]
        name = self._storage.get(claim, {}).get("volumeName", "")
        driver = self._storage.get(("PersistentVolume", "", name), {}).get("csi", {}).get("driver", "")
        needs_attachment = self._storage.get(("CSIDriver", "", driver), {}).get("attachRequired", True)
        return not needs_attachment or bool(self._storage.get(("VolumeAttachment", pod["spec"]["nodeName"], name)))

    def _on_pod(self, change: str, pod: JSON) -> None:
        uid = pod["metadata"]["uid"]
        self.bound[uid] = pod["metadata"]["name"]
        if change == "DELETED":
            self._stopping.discard(uid)
            self._cancel_worker(uid)
        elif pod["spec"]["nodeName"] in self.dead:
            self._cancel_worker(uid)
        elif "deletionTimestamp" in pod["metadata"]:
            if uid not in self._stopping:
                self._stopping.add(uid)
                self._start_worker(uid, self._stop_pod(pod))
        elif uid not in self._workers and pod["status"]["phase"] not in _ENDED:
            self._start_worker(uid, self._run_pod(pod))

    def _start_worker(self, uid: str, work: Coroutine[None, None, None]) -> None:
        self._cancel_worker(uid)
        self._workers[uid] = self._tasks.create_task(work)

    def _cancel_worker(self, uid: str) -> None:
        if uid in self._workers:
            self._workers.pop(uid).cancel()

    async def _run_pod(self, pod: JSON) -> None:
        while self._attaches and not self._can_start(pod):
            await asyncio.sleep(_RETRY_SECONDS)
        await self._report(pod, None)
        ending = self._exit_of(pod)
        if ending is not None:
            await asyncio.sleep(ending.seconds)
            await self._report(pod, ending.code)

    async def _stop_pod(self, pod: JSON) -> None:
        metadata = pod["metadata"]
        grace = metadata.get("deletionGracePeriodSeconds", 0)
        # The API server turns a patch of a Pod that nothing keeps into a deletion by name, which can hit a new Pod.
        is_kept = grace or metadata.get("finalizers")
        if is_kept and pod["status"]["phase"] not in _ENDED:
            await asyncio.sleep(min(self._stop_seconds(pod), grace))
            # The Job controller keeps its finalizer on a Pod until the Pod has ended.
            await self._report(pod, self.stop_code)
        await self._write("DELETE", _path(pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}})

    async def _report(self, pod: JSON, exit_code: int | None) -> None:
        status = _status(pod, exit_code, gets_ready=self._gets_ready(pod))
        # The UID protects a new Pod of the same name.
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
        await self._write("PATCH", f"{_path(pod)}/status", patch)

    async def _write(self, method: str, path: str, body: JSON) -> None:
        """Repeat a write until it is applied or its object has changed. Raises RuntimeError if it is invalid."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        while True:
            with suppress(*_OUTAGES):
                async with self._http.request(method, path, json=body, headers={"Content-Type": content_type}) as reply:
                    text = await reply.text()
                if reply.ok or reply.status in _OUTDATED:
                    return
                if reply.status < HTTPStatus.INTERNAL_SERVER_ERROR and reply.status not in _TEMPORARY:
                    if _is_about_uid(json.loads(text)):
                        return
                    raise RuntimeError(f"the fake kubelet cannot {method} {path}: {text}")
            await asyncio.sleep(_RETRY_SECONDS)


@asynccontextmanager
async def fake_kubelet(
    cluster: Cluster,
    *,
    stop_seconds: Callable[[JSON], float] = lambda _: 0.0,
    exit_of: Callable[[JSON], Exit | None] = lambda _: None,
    gets_ready: Callable[[JSON], bool] = lambda _: True,
    attaches: bool = False,
) -> AsyncIterator[Kubelet]:
    """Run the kubelet in this event loop. If it failed, its error is raised at the end.

    `stop_seconds` returns how long a deleted Pod takes to stop; its grace period is the limit. `exit_of` returns when
    a Pod ends by itself, or None if it runs until it is deleted. `gets_ready` returns whether it passes its probes.
    With `attaches`, a Pod starts only once the attach-detach controller has attached its CSI volumes, and the
    ConfigMaps and Secrets of its `envFrom` exist.
    """
    async with http_client(
        limit=100,
        base_url=cluster.url,
        headers={"Authorization": f"Bearer {cluster.tokens['admin']}", "User-Agent": "fake-kubelet"},
        timeout=aiohttp.ClientTimeout(total=None),
        read_bufsize=2**21,  # a watch event must fit
    ) as http:
        kubelet = Kubelet(http, stop_seconds, exit_of, gets_ready, attaches=attaches)
        task = asyncio.create_task(kubelet.run())
        try:
            yield kubelet
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


def _status(pod: JSON, exit_code: int | None, *, gets_ready: bool) -> JSON:
    """Return the status of a Pod whose containers have exited with this code, or still run if it is None."""
    running = exit_code is None
    ready = running and gets_ready
    if running:
        phase, state = "Running", {"running": {"startedAt": _now()}}
    else:
        phase, state = "Failed" if exit_code else "Succeeded", {"terminated": {"exitCode": exit_code}}
    truths = {"PodScheduled": True, "Initialized": True, "ContainersReady": ready, "Ready": ready}
    conditions = [{"type": kind, "status": str(true), "lastTransitionTime": _now()} for kind, true in truths.items()]
    shared = {"imageID": "", "ready": ready, "started": running, "restartCount": 0, "state": state}
    containers = [{"name": spec["name"], "image": spec["image"], **shared} for spec in pod["spec"]["containers"]]
    started = pod["status"].get("startTime") or _now()
    return {"phase": phase, "startTime": started, "conditions": conditions, "containerStatuses": containers}


def _extended(resources: Mapping[str, str]) -> dict[str, str]:
    return {name: amount for name, amount in resources.items() if "/" in name}


def _is_about_uid(failure: JSON) -> bool:
    return any(cause.get("field") == "metadata.uid" for cause in failure.get("details", {}).get("causes", ()))


def _path(pod: JSON) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}"


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
