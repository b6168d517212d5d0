"""Runs the Store contract against a real API server."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from testkit.cluster.api import WritableKubernetesStore, admin, path_of
from testkit.cluster.kruntimes import run_manifest
from testkit.cluster.processes import Cluster
from testkit.contracts.store import StoreContract, Subject

pytestmark = pytest.mark.cluster


class TestContract(StoreContract):
    """Runs the same suite as the embedded store."""

    @pytest.fixture
    async def subject(self, shared_cluster: Cluster) -> AsyncIterator[Subject]:
        """A new namespace. To drop history, compact etcd and restart the API server, which empties its watch cache."""

        async def forget_history() -> None:
            shared_cluster.compact()
            shared_cluster.apiserver.kill()
            shared_cluster.apiserver.start()
            await asyncio.to_thread(shared_cluster.wait_ready)

        async with admin(shared_cluster) as api:
            store = WritableKubernetesStore(api.connection)
            yield Subject(store, await api.new_namespace(), forget_history)


async def test_a_short_watch_shows_that_other_writes_changed_no_run(shared_cluster: Cluster) -> None:
    """A new leader relies on this, to save a list after its own write of the Lease."""
    async with admin(shared_cluster) as api:
        store, namespace = WritableKubernetesStore(api.connection), await api.new_namespace()
        before = await store.newest("Run")
        created = await api.create(run_manifest(namespace, "a"))
        await api.new_namespace()
        want, newest = int(created["metadata"]["resourceVersion"]), await store.newest("Run")
        assert newest > want
        assert await store.last_change("Run", before, newest) == want


@pytest.mark.parametrize("page", [500, 1], ids=["one-page", "a-large-namespace"])
async def test_the_version_to_reach_is_that_of_the_last_write(shared_cluster, monkeypatch, page):
    monkeypatch.setattr("berth_server.kube.informer.endpoint.PAGE", page)
    async with admin(shared_cluster) as api:
        store, namespace = WritableKubernetesStore(api.connection), await api.new_namespace()
        before = await store.newest("Run")
        created = [await api.create(run_manifest(namespace, name)) for name in "ab"]
        await api.new_namespace()
        for scope in (namespace, ""):
            assert await store.version_to_reach("Run", before, scope) == int(created[1]["metadata"]["resourceVersion"])


@pytest.mark.parametrize("release", ["1.38", "1.34"])
async def test_a_quiet_watch_need_only_reach_its_last_change(bare_cluster_of, release):
    """The etcd of 1.34 is too old to tell the watch cache of writes to other resources."""
    async with admin(bare_cluster_of(release)) as api:
        store, namespace = WritableKubernetesStore(api.connection), await api.new_namespace()
        before = await store.newest("Pod")
        metadata = {"name": "a", "labels": {"runtime": "python"}}
        pod = {"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "c"}]}}
        created = await api.send("POST", path_of("Pod", namespace), pod)
        await api.new_namespace()
        want = int(created["metadata"]["resourceVersion"])
        assert [await store.last_served_change("Pod", since) for since in (before, want)] == [want, want]
