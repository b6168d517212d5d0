"""One free slot, and a proxy, for tests that disturb Berth's writes."""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass

from berth_server.placement.queueing.pending_rows import pending_item_of_row
from testkit.cluster.api import JSON, Api
from testkit.cluster.berth import Berth, serving, until
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Proxy, proxying
from testkit.cluster.tenant import BOTH_KINDS, Tenant, tenant_on


@dataclass(frozen=True)
class WriteWorld:
    """One slot for items of one kind, and a proxy between Berth and the API server."""

    cluster: Cluster
    api: Api
    proxy: Proxy
    namespace: str
    kind: str
    tenant: Tenant

    def serving(self) -> AbstractAsyncContextManager[Berth]:
        """Run Berth behind the proxy."""
        return serving(
            self.cluster.kubeconfig(server=self.proxy.url), config=BOTH_KINDS if self.kind == "Pod" else None
        )

    async def create(self, name: str) -> JSON:
        return await self.tenant.create(self.kind, name)

    async def get(self, name: str) -> JSON:
        return await self.api.get(self.kind, self.namespace, name)

    async def status(self, name: str) -> JSON:
        status: JSON = (await self.get(name)).get("status") or {}
        return status

    async def until_waits(self, berth: Berth, name: str) -> None:
        """Wait until the queue shows that the item was rejected for lack of capacity."""

        def waits() -> bool:
            shown = (pending_item_of_row(berth.service.reader, row) for row in berth.service.queue.rows())
            rows = (row for row in shown if (row.namespace, row.name) == (self.namespace, name))
            return any({"InsufficientCapacity", "TooManyPods"} & set(row.reasons) for row in rows)

        await until(waits, f"{name} waits for room")

    async def check(self, berth: Berth) -> None:
        """Check that exactly one item is assigned and counted, with no overcommit and no reservation left."""
        await until(lambda: berth.scheduled > 0, "an item is counted as scheduled")
        await berth.quiet()
        await self.tenant.caught_up()
        assert (self.tenant.assigned.total(), self.tenant.ledger.overcommits) == (1, [])
        assert berth.scheduled == 1
        await berth.quiet()
        assert berth.metric("berth_assumed") == 0
        assert berth.metric("berth_inflight_events") == 0


@asynccontextmanager
async def write_world(cluster: Cluster, kind: str = "Run") -> AsyncIterator[WriteWorld]:
    async with proxying(cluster) as proxy, tenant_on(cluster, {kind: [1]}) as tenant:
        yield WriteWorld(cluster, tenant.api, proxy, tenant.namespace, kind, tenant)
