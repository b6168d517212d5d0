"""A namespace with its own candidates, a load of arriving items, and an observer of every assignment.

It connects directly to the API server, never to Berth or through a proxy.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from itertools import count
from math import inf
from typing import Any, Final

from berth_server.api.ports import EventType, KubeError, NotFoundError, ObjectRef
from berth_server.config.file import Config, PodsConfig
from testkit.cluster.api import JSON, Api, admin, path_of
from testkit.cluster.berth import PATIENCE, until
from testkit.cluster.kruntimes import add_pod, beating, run_manifest
from testkit.cluster.observer import Amounts, Ledger, changes
from testkit.cluster.processes import Cluster

SCHEDULER: Final = "berth"
BOTH_KINDS: Final = Config(pods=PodsConfig("schedule", (SCHEDULER,)))
RUN_SECONDS: Final = 0.5
"""How long an item of the load uses its slot."""


class Tenant:
    """`assigned`: assignment counts by kind. `waiting`: UIDs of unassigned items. `nodes`: the names of its Nodes."""

    def __init__(self, api: Api, namespace: str, group: asyncio.TaskGroup) -> None:
        self.api = api
        self.namespace = namespace
        self.assigned: Counter[str] = Counter()
        self.waiting: set[str] = set()
        self.nodes: list[str] = []
        self._capacity: dict[str, Amounts] = {}
        self.ledger = Ledger(self._capacity)
        self._versions: dict[str, int] = {}
        self._numbers = count()
        self._group = group
        self._tasks: set[asyncio.Task[None]] = set()

    async def add_candidate(self, kind: str, slots: int) -> JSON:
        """Create a Runtime Pod or a Node with capacity for `slots` items of the kind."""
        name = f"{self.namespace}-{next(self._numbers)}"
        if kind == "Run":
            pod = await add_pod(self.api, self.namespace, name, {"runs": slots})
            self._capacity[pod["metadata"]["uid"]] = {"runs": slots}
            return pod
        self._capacity[name] = {"pods": slots}
        self.nodes.append(name)
        room = {"cpu": "64", "memory": "64Gi", "pods": str(slots)}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"tenant": self.namespace}}}
        made = await self.api.create({**node, "status": {"allocatable": room, "capacity": room}})
        # The API server gives new Nodes the not-ready taint.
        return await self.api.update({**made, "spec": {}})

    async def create(self, kind: str, name: str) -> JSON:
        """Create an item that takes one slot."""
        if kind == "Run":
            return await self.api.create(run_manifest(self.namespace, name))
        containers, metadata = [{"name": "main", "image": "main:1"}], {"namespace": self.namespace, "name": name}
        spec = {"schedulerName": SCHEDULER, "nodeSelector": {"tenant": self.namespace}, "containers": containers}
        return await self.api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})

    @asynccontextmanager
    async def loaded(self, rates: Mapping[str, float], backlog: float = inf) -> AsyncIterator[None]:
        """Create items of each kind at `rates` per second, and delete each RUN_SECONDS after its assignment.

        Creation pauses while `backlog` items of the kind are unassigned, so that a slow machine is not swamped.
        """
        over = asyncio.Event()
        handlers = [self.begin(self._arrive(kind, rate, backlog, over)) for kind, rate in rates.items()]
        try:
            yield
        finally:
            over.set()
            await asyncio.wait(handlers)

    async def next_bind(self, kind: str = "") -> float:
        """Wait for the next assignment of a kind (default: of any); return when it was seen."""
        before = self.assigned.copy()
        await until(lambda: any(kind in {"", each} for each in self.assigned - before), f"a {kind or 'next'} bind")
        return time.monotonic()

    async def caught_up(self) -> None:
        """Wait until the observer has seen the current version of every item."""
        for kind in self._versions:
            items = (await self.api.send("GET", path_of(kind, self.namespace)))["items"]
            newest = max((int(each["metadata"]["resourceVersion"]) for each in items), default=0)
            async with asyncio.timeout(PATIENCE):
                while self._versions[kind] < newest:
                    await asyncio.sleep(0.02)

    def begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a background task until `stop`. If it raises, the test fails at once."""
        task = self._group.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def stop(self) -> None:
        """Cancel the background tasks."""
        for task in self._tasks:
            task.cancel()

    async def witness(self, cluster: Cluster, kind: str, since: int) -> None:
        """Check every change of a kind after version `since`, until cancelled."""
        self._versions[kind] = since
        async with aclosing(changes(cluster, kind, since)) as events:
            async for event in events:
                assert event.resource is not None
                self._versions[kind], metadata = event.version, event.resource.metadata
                if metadata.namespace != self.namespace or metadata.uid in self._capacity:
                    continue
                if event.type is EventType.ADDED:
                    self.waiting.add(metadata.uid)
                if self.ledger.translate(event):
                    self.assigned[kind] += 1
                    self.waiting.discard(metadata.uid)
                    if metadata.name.startswith("load-"):
                        _ = self.begin(self._finish(ObjectRef(kind, self.namespace, metadata.name)))

    async def _arrive(self, kind: str, rate: float, backlog: float, over: asyncio.Event) -> None:
        async def create() -> None:
            # The API server may be down. The next item is created anyway.
            with suppress(KubeError):
                await self.create(kind, f"load-{next(self._numbers)}")

        async with asyncio.TaskGroup() as creating:
            due, sent = time.monotonic(), self.assigned[kind]
            while not over.is_set():
                if sent - self.assigned[kind] < backlog:
                    creating.create_task(create())
                    sent += 1
                due += 1 / rate
                await asyncio.sleep(due - time.monotonic())

    async def _finish(self, ref: ObjectRef) -> None:
        # Retry, because an undeleted item keeps its slot forever, and a few outages would use up all slots.
        while True:
            await asyncio.sleep(RUN_SECONDS)
            with suppress(KubeError):
                with suppress(NotFoundError):
                    await self.api.delete(ref)
                return


@asynccontextmanager
async def tenant_on(cluster: Cluster, slots: Mapping[str, Sequence[int]]) -> AsyncIterator[Tenant]:
    """Create a Tenant, and delete its objects afterwards. `slots`: the size of each candidate, by item kind."""
    async with admin(cluster) as api, asyncio.TaskGroup() as group:
        tenant = Tenant(api, await api.new_namespace(), group)
        try:
            made = {kind: [await tenant.add_candidate(kind, size) for size in sizes] for kind, sizes in slots.items()}
            for kind in slots:
                _ = tenant.begin(tenant.witness(cluster, kind, cluster.revision()))
            async with beating(api, made.get("Run", ())):
                yield tenant
        finally:
            tenant.stop()
            await api.clear(tenant.namespace)
            for name in tenant.nodes:
                await api.delete(ObjectRef("Node", "", name))
