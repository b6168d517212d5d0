"""After etcd is restored from a backup, Berth's view follows the restored state without a restart."""

from collections.abc import Callable

import pytest

from testkit.cluster.api import JSON, path_of
from testkit.cluster.berth import serving, until
from testkit.cluster.kruntimes import in_parallel, succeed
from testkit.cluster.processes import Cluster
from testkit.cluster.watch_world import watch_world
from testkit.fakes.clock import rest

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


WRITES = 300


def config_map(namespace: str, name: str) -> JSON:
    """Build an object that Berth does not watch."""
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": namespace, "name": name}}


async def test_an_etcd_that_is_restored(new_cluster: Callable[[], Cluster]) -> None:
    """The view returns to the objects in the backup and drops later ones. Berth logs the restore once."""
    cluster = new_cluster()
    async with watch_world(cluster) as here, serving(cluster.kubeconfig()) as berth:
        await here.create("ended", "deleted", "same")
        await until(lambda: berth.scheduled == 3, "three are placed")
        await berth.quiet()
        # Block on purpose: a child process dies with the thread that started it, and Berth is idle meanwhile.
        cluster.save()
        await rest()  # lets the event loop notice connections that were closed meanwhile
        # Write more than the restart itself does, so that the restored store has a lower resource version.
        writes = [f"n{number}" for number in range(WRITES)]
        await in_parallel(here.api.create(config_map(here.namespace, name)) for name in writes)
        await here.create("later", "latest")
        await until(lambda: berth.scheduled == 5, "five are placed")
        await succeed(here.api, await here.api.get("Run", here.namespace, "ended"))
        await here.api.send("DELETE", path_of("Run", here.namespace, "deleted"))
        await until(lambda: len(berth.service.state.items) == 4, "one is gone")
        await berth.quiet()
        seen = berth.service.ingest.watch_caches["Run"].version
        cluster.restore()
        await rest()
        assert cluster.revision() < seen
        names = {"ended", "deleted", "same"}
        await until(
            lambda: {item.name for item in berth.service.state.items.values()} == names, "the view is the backup"
        )
        await here.same(berth)
        assert all(item.assigned_uid for item in berth.service.state.items.values())
        assert len([line for line, _ in berth.log.lines if "after a restore" in line]) == 1
        await here.create("new")
        await until(lambda: berth.scheduled == 6, "what is new is placed")
        await berth.quiet()
        await here.same(berth)
        assert berth.metric("berth_assumed") == 0
        assert berth.metric("berth_overcommitted_candidates") == 0
