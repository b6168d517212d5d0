"""Runtime Pods with capacity for 100 Runs, and a proxy, for tests that disturb Berth's watches."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from testkit.cluster.api import JSON, Api, admin, path_of
from testkit.cluster.berth import Berth, until
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.observer import replayed
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Proxy, proxying

SLOTS = 100


@dataclass(frozen=True)
class WatchWorld:
    """Capacity for 100 Runs on four Pods. `since` is a resource version from before the first Run."""

    cluster: Cluster
    api: Api
    proxy: Proxy
    namespace: str
    pods: list[JSON]
    since: int

    async def create(self, *names: str) -> None:
        await in_parallel(self.api.create(run_manifest(self.namespace, name)) for name in names)

    async def check(self, berth: Berth, want: int) -> None:
        """All Runs are placed once, within capacity at every version, and Berth's view is the API server's."""
        await until(lambda: berth.scheduled >= want, f"{want} Runs are scheduled")
        await berth.quiet()
        observer = replayed(self.cluster, self.since, *self.pods)
        for namespace in {each.resource.metadata.namespace for each in observer.events if each.resource is not None}:
            if namespace != self.namespace:
                observer.forget(namespace)
        assigned = observer.judge()
        assert len(assigned) == want
        assert max(assigned.values()) == 1
        assert berth.scheduled == want
        assert berth.metric("berth_assumed") == 0
        await self.same(berth)

    async def same(self, berth: Berth) -> None:
        """Wait until Berth's view of every Run matches the API server."""
        listing = await self.api.send("GET", path_of("Run", self.namespace))
        want = {
            (each["metadata"]["uid"], int(each["metadata"]["resourceVersion"])): each["status"].get(
                "assignedPodUID", ""
            )
            for each in listing["items"]
        }

        def believed() -> dict[tuple[str, int], str]:
            items = berth.service.state.items.values()
            return {(each.uid, each.version): each.assigned_uid for each in items if each.namespace == self.namespace}

        await until(lambda: believed() == want, "the view is the API server's")


@asynccontextmanager
async def watch_world(cluster: Cluster) -> AsyncIterator[WatchWorld]:
    async with admin(cluster) as api, proxying(cluster) as proxy:
        namespace, since = await api.new_namespace(), cluster.revision()
        pods = [await add_pod(api, namespace, f"p{index}", {"runs": SLOTS // 4}) for index in range(4)]
        async with beating(api, pods):
            yield WatchWorld(cluster, api, proxy, namespace, pods, since)
        await api.clear(namespace)
