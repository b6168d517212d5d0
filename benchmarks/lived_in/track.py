"""Gives a running scheduler work on a real API server, and times it.

Objects go straight to etcd, so that the API server's time goes to the scheduler and not to this program.
"""

import asyncio
import time
import uuid
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import grpc
import msgspec
from google.protobuf.any_pb2 import Any as KeyAndValue  # its fields 1 and 2 are those of etcd's PutRequest

from benchmarks.peers.schedulers import Scheduler, cpu_seconds, fail_on_exit
from berth_server.api.ports import KubeError, NotFoundError, ThrottledError
from testkit.builders import Json
from testkit.cluster.api import Api, admin
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.processes import Cluster
from testkit.lived_in.loading import collection, key_of
from testkit.lived_in.objects import stored

PATIENCE_SECONDS: Final = 600
_TIMED: Final = "example.com/timed"
_METADATA: Final = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
"""A watch of whole Pods would share its encoding with Berth's, and not with kube-scheduler's."""
_BATCH: Final = 500
"""More objects at once can overflow a watch, and the new list would count as the scheduler's work."""
_IDLE_CORES: Final = 0.025
_PAUSE_SECONDS: Final = 0.2


@dataclass(frozen=True, slots=True)
class Load:
    """Pending Pods with the objects that they need."""

    objects: Sequence[Json]
    window: int = 40
    """The most Pods that wait at once."""
    churn: Sequence[Json] = ()
    """One of these is written after each binding, so a slower scheduler gets no more of them."""


class Lap(NamedTuple):
    """The result of one load."""

    rate: float
    """Pods bound per second."""
    cpu: float
    """CPU seconds per Pod, until the scheduler is idle again."""


class Track:
    """One running scheduler. Create it with `started`."""

    def __init__(self, api: Api, etcd: grpc.aio.Channel) -> None:
        self.pids: Sequence[int] = ()
        self.start_seconds = 0.0
        """From the start of the process to its first binding."""
        self.written: set[str] = set()
        self._api = api
        self._etcd = etcd
        self._bound: dict[str, float] = {}
        """When each timed Pod was bound, by UID."""

    async def time(self, load: Load) -> Lap:
        """Wait until the Pods of a load are bound. Then delete its objects."""
        pods = [_timed(thing) for thing in load.objects if thing["kind"] == "Pod"]
        await self.add([thing for thing in load.objects if thing["kind"] != "Pod"])
        await self.until_idle()
        uids, sent, done = {pod["metadata"]["uid"] for pod in pods}, 0, 0
        began, before = time.monotonic(), cpu_seconds(self.pids)
        async with asyncio.timeout(PATIENCE_SECONDS):
            while done < len(pods):
                more = pods[sent : min(sent + 50, done + load.window)]
                sent += len(more)
                await self.put(more)
                await asyncio.sleep(0.02)
                earlier, done = done, len(uids & self._bound.keys())
                await self.put(load.churn[earlier:done])
        seconds = max(self._bound[uid] for uid in uids) - began
        await self.until_idle()
        lap = Lap(len(pods) / seconds, (cpu_seconds(self.pids) - before) / len(pods))
        await self.remove(load.objects)
        return lap

    async def waits(self, load: Load) -> list[float]:
        """Create the Pods of a load one at a time, and return the seconds that each has waited. Then delete the load.

        The churn is spread over the pauses between the Pods.
        """
        pods = [_timed(thing) for thing in load.objects if thing["kind"] == "Pod"]
        await self.add([thing for thing in load.objects if thing["kind"] != "Pod"])
        await self.until_idle()
        waits = []
        for number, pod in enumerate(pods):
            began = time.monotonic()
            await self.put([pod])
            waits.append(await self._binding_of(pod) - began)
            await self.put(load.churn[number :: len(pods)])
            await asyncio.sleep(_PAUSE_SECONDS)
        await self.remove(load.objects)
        return waits

    async def add(self, objects: Sequence[Json]) -> None:
        """Store objects, and wait until the scheduler has had the chance to read them."""
        for start in range(0, len(objects), _BATCH):
            await self.put(batch := objects[start : start + _BATCH])
            for last in {thing["kind"]: thing for thing in batch}.values():
                await self._until_cached(last)
            await self.catch_up()

    async def remove(self, objects: Sequence[Json]) -> None:
        """Undo `add`."""
        for start in range(0, len(objects), _BATCH):
            await self.delete(map(key_of, objects[start : start + _BATCH]))
            await self.catch_up()

    async def catch_up(self) -> None:
        """Wait until the scheduler has bound a new Pod that requests nothing."""
        spec = {"priority": 0, "containers": [{"name": "main", "image": "main:1"}]}
        pod = _timed(stored("Pod", uuid.uuid4().hex, "default", spec=spec, status={"phase": "Pending"}))
        await self.put([pod])
        await self._binding_of(pod)
        await self.delete([key_of(pod)])

    async def _binding_of(self, pod: Json) -> float:
        """Wait until a timed Pod is bound, and return when the watch has shown that."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            while pod["metadata"]["uid"] not in self._bound:  # noqa: ASYNC110 -- the watch notes the time
                await asyncio.sleep(0.02)
        return self._bound[pod["metadata"]["uid"]]

    async def put(self, objects: Iterable[Json]) -> None:
        """Store objects, each with its own revision."""
        values = {key_of(thing): msgspec.json.encode(thing) for thing in objects}
        self.written.update(values)
        await in_parallel(self._call("Put", key, value) for key, value in values.items())

    async def delete(self, keys: Iterable[str]) -> None:
        """Delete objects by their keys in etcd."""
        gone = list(keys)
        self.written.difference_update(gone)
        await in_parallel(self._call("DeleteRange", key) for key in gone)

    async def follow_bindings(self) -> None:
        """Note the bindings of timed Pods, until cancelled."""
        params = {"watch": "1", "resourceVersion": "0", "labelSelector": _TIMED, "fieldSelector": "spec.nodeName!="}
        while True:
            watch = self._api.connection.stream(
                "/api/v1/pods", params=params, accept=_METADATA, silence=PATIENCE_SECONDS
            )
            # The API server may be busy or restart. A restart can cut the last line of the watch short.
            with suppress(KubeError, msgspec.DecodeError):
                async with watch as response:
                    async for line in response.content:
                        uid = msgspec.json.decode(line)["object"]["metadata"].get("uid", "")
                        self._bound.setdefault(uid, time.monotonic())
            await asyncio.sleep(0.1)

    async def _call(self, method: str, key: str, value: bytes = b"") -> None:
        request = KeyAndValue(type_url=f"/registry/{key}", value=value)
        await self._etcd.unary_unary(f"/etcdserverpb.KV/{method}")(request.SerializeToString())

    async def until_pods_are_cached(self) -> None:
        """Wait until an API server that has just started can list Pods."""
        await self._until_served(f"/api/v1/pods?limit=1&resourceVersion=0&labelSelector={_TIMED}")

    async def _until_cached(self, thing: Json) -> None:
        await self._until_served(f"{collection(thing)}/{thing['metadata']['name']}?resourceVersion=0")

    async def _until_served(self, path: str) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while True:
                with suppress(NotFoundError, ThrottledError):
                    await self._api.send("GET", path)
                    return
                await asyncio.sleep(0.05)

    async def until_idle(self) -> None:
        """Wait for a quiet second, for 15 s at most."""
        for _ in range(15):
            before = cpu_seconds(self.pids)
            await asyncio.sleep(1)
            if cpu_seconds(self.pids) - before < _IDLE_CORES:
                return


@asynccontextmanager
async def started(
    cluster: Cluster, objects: Sequence[Json], scheduler: Scheduler, config: Mapping[str, Any]
) -> AsyncIterator[Track]:
    """Run a scheduler on a cluster that has `objects`, from its first binding on. Then restore those objects."""
    address = cluster.etcd_url.removeprefix("http://")
    async with admin(cluster) as api, grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as etcd:
        track = Track(api, etcd)
        # The last scheduler was killed, and the next must not wait for its Lease to expire.
        await track.delete(["leases/default/berth", "leases/kube-system/kube-scheduler"])
        began = time.monotonic()
        with scheduler(cluster, config) as track.pids:
            async with asyncio.TaskGroup() as tasks:
                helpers = [tasks.create_task(track.follow_bindings()), tasks.create_task(fail_on_exit(track.pids))]
                await track.catch_up()
                track.start_seconds = time.monotonic() - began
                yield track
                for helper in helpers:
                    helper.cancel()
        original = {key_of(thing): thing for thing in objects}
        victims = {key for key, thing in original.items() if thing["kind"] == "Pod"} - cluster.stored_keys("pods")
        await track.delete(track.written - original.keys())
        await track.put(original[key] for key in track.written | victims)


def _timed(pod: Json) -> Json:
    """Return a Pod as if it had just been created, with the label that the watch selects."""
    metadata = pod["metadata"]
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    labels = metadata.get("labels", {}) | {_TIMED: "yes"}
    return pod | {"metadata": metadata | {"labels": labels, "uid": str(uuid.uuid4()), "creationTimestamp": created}}
