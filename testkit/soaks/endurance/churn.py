"""Simulates a busy cluster, tick by tick. No name is reused, so any state that is kept by name would pile up."""

from collections import Counter, defaultdict
from itertools import count
from random import Random
from typing import Final

from berth_server.api.ports import ObjectRef
from berth_server.kube.client.connection import MERGE_PATCH
from berth_server.kube.memory.store import EmbeddedStore
from testkit.builders import Json, avoids, run, runtime_pod, term
from testkit.cluster.api import Api
from testkit.cluster.kruntimes import alive, in_parallel
from testkit.groups.group_objects import member_run, pod_group
from testkit.pods import OURS, node_json, pod_json

TICK_SECONDS: Final = 10
RUNS_A_TICK: Final = 28
"""On average: 10,080 an hour."""
PODS_A_TICK: Final = 3
EARLY_PODS_A_TICK: Final = 24
"""Pods of another scheduler, in the first hour. They fill the cache of 8,192 label sets, which otherwise takes 8 h."""
CANDIDATES: Final = 10
"""The number of candidates of each kind. One is replaced every minute."""
_MINUTE: Final = 60 // TICK_SECONDS


class EmbeddedWrites:
    """The writes of other components to an embedded store."""

    def __init__(self, store: EmbeddedStore) -> None:
        self._store = store

    async def create(self, thing: Json) -> Json:
        """Create an object without its status; return it as stored."""
        return await self._store.create(thing)

    async def set_status(self, thing: Json, status: Json) -> None:
        """Patch the object's status at its current version."""
        version = int(self._store.get(_ref(thing))["metadata"]["resourceVersion"])
        await self._store.patch_status(_ref(thing), status, version=version)

    async def delete(self, thing: Json) -> None:
        await self._store.delete(_ref(thing))


class ApiWrites:
    """Like EmbeddedWrites, for a real API server."""

    def __init__(self, api: Api) -> None:
        self._api = api

    async def create(self, thing: Json) -> Json:
        return await self._api.send("POST", _path(thing).rpartition("/")[0], thing)

    async def set_status(self, thing: Json, status: Json) -> None:
        await self._api.send("PATCH", f"{_path(thing)}/status", {"status": status}, content_type=MERGE_PATCH)

    async def delete(self, thing: Json) -> None:
        """Remove the object's finalizers, since no controller would, and delete it."""
        if thing["metadata"].get("finalizers"):
            await self._api.send("PATCH", _path(thing), {"metadata": {"finalizers": None}}, content_type=MERGE_PATCH)
        await self._api.send("DELETE", _path(thing), {"gracePeriodSeconds": 0})


class Churn:
    """`created`: counts by kind. `versions`: the newest created version by kind. `lost`: a Run that fits nowhere."""

    def __init__(self, writes: EmbeddedWrites | ApiWrites, seed: int) -> None:
        self.created: Counter[str] = Counter()
        self.versions: dict[str, int] = {}
        self.lost = ""
        self._writes = writes
        self._random = Random(seed)
        self._names = (f"x{number}" for number in count())
        self._tick = 0
        self._ending: defaultdict[int, list[Json]] = defaultdict(list)

    async def tick(self, stamp: str) -> None:
        """Delete expired objects, create new ones, and send heartbeats with the timestamp `stamp`."""
        await in_parallel(map(self._end, self._ending.pop(self._tick, ())), 8)
        for minutes in range(1, CANDIDATES) if self._tick == 0 else ():
            await self._add_candidates(minutes)
        if self._tick % _MINUTE == 0:
            await self._add_candidates(CANDIDATES)
            await self._add_odd_ones()
        beating = [each for things in self._ending.values() for each in things if _is_runtime_pod(each)]
        await in_parallel((self._writes.set_status(each, alive(stamp)) for each in beating), 8)
        # Runs arrive in bursts, so candidates are sometimes full and some items are deleted while pending.
        items = [self._run() for _ in range(self._random.randint(0, 2 * RUNS_A_TICK))]
        items += [self._pod() for _ in range(PODS_A_TICK)]
        if self._tick < 58 * _MINUTE:
            items += [self._pod("another") for _ in range(EARLY_PODS_A_TICK)]
        await in_parallel((self._add(item, self._random.randint(1, 4)) for item in items), 8)
        self._tick += 1

    def _run(self) -> Json:
        name = next(self._names)
        if self._random.random() < 0.5:
            return run(name)
        return run(name, labels={"job": name}, affinity=avoids(term(job=name)))

    def _pod(self, scheduler: str = OURS) -> Json:
        name = next(self._names)
        return pod_json(name, scheduler=scheduler, labels={"job": name}, tolerations=[{"operator": "Exists"}])

    async def _add_candidates(self, minutes: int) -> None:
        node = node_json(next(self._names), cpu="1")
        await self._writes.set_status(await self._add(node, minutes * _MINUTE), node["status"])
        await self._add(self._runtime_pod("py"), minutes * _MINUTE)

    async def _add_odd_ones(self) -> None:
        """Add a gang in its own pool, a Run without a pool, and a cancelled Run."""
        gang, self.lost = next(self._names), next(self._names)
        members = [member_run(next(self._names), gang, runtime=gang) for _ in range(3)]
        others = [run(self.lost, runtime=self.lost), run(next(self._names), termination={"mode": "Immediate"})]
        for thing in (*members, pod_group(gang, 3), self._runtime_pod(gang), *others):
            await self._add(thing, _MINUTE)

    def _runtime_pod(self, runtime: str) -> Json:
        spec = {"containers": [{"name": "runtimed", "image": "runtimed"}]}
        return {**runtime_pod(next(self._names), runtime=runtime, capacity={"runs": 9}), "spec": spec}

    async def _add(self, thing: Json, ticks: int) -> Json:
        kept = {key: thing["metadata"].get(key) for key in ("namespace", "name", "labels", "annotations")}
        kind = thing["kind"]
        version = "kruntimes.io/v1alpha1" if kind == "Run" else "v1"
        made = await self._writes.create({"apiVersion": version, **thing, "metadata": kept})
        self.created[kind] += 1
        self.versions[kind] = max(self.versions.get(kind, 0), int(made["metadata"]["resourceVersion"]))
        self._ending[self._tick + ticks].append(made)
        return made

    async def _end(self, thing: Json) -> None:
        if thing["kind"] == "Run" and self._random.random() < 0.25:
            await self._writes.set_status(thing, {"phase": "Succeeded"})
        await self._writes.delete(thing)


def _is_runtime_pod(thing: Json) -> bool:
    return thing["kind"] == "Pod" and "runtime" in thing["metadata"]["labels"]


def _ref(thing: Json) -> ObjectRef:
    return ObjectRef(thing["kind"], thing["metadata"].get("namespace") or "", thing["metadata"]["name"])


def _path(thing: Json) -> str:
    ref, root = _ref(thing), "apis" if "/" in thing["apiVersion"] else "api"
    scope = f"/namespaces/{ref.namespace}" if ref.namespace else ""
    return f"/{root}/{thing['apiVersion']}{scope}/{ref.kind.lower()}s/{ref.name}"
