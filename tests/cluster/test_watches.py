"""Broken watches: no event is lost or duplicated, and the metrics report the age of the view."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec
import pytest

from berth_server.kube.cluster import KubernetesStore
from berth_server.kube.informer.backoff import SHORT_WATCH_SECONDS
from testkit.cluster.api import JSON, path_of
from testkit.cluster.berth import Berth, serving, until
from testkit.cluster.faults import answering, breaking_objects, passing_broken_objects
from testkit.cluster.kruntimes import run_manifest, succeed
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Exchange, Proxy
from testkit.cluster.watch_world import SLOTS, WatchWorld, watch_world

pytestmark = pytest.mark.cluster

AGE = "berth_watch_last_event_age_seconds"
RESTARTS = "berth_watch_restarts_total"
DEPTH = 2000


@asynccontextmanager
async def watching(cluster: Cluster) -> AsyncIterator[tuple[WatchWorld, Berth]]:
    """Serve through the proxy, with two Runs placed and their watch open."""
    async with watch_world(cluster) as here, serving(cluster.kubeconfig(server=here.proxy.url)) as berth:
        await here.create("a", "b")
        await until(lambda: berth.scheduled == 2, "both are placed")
        yield here, berth


def restarts(berth: Berth, cause: str) -> int:
    """Return the number of restarts of the Run watch with that cause."""
    return int(berth.metric(RESTARTS, resource="runs", cause=cause))


def runs_watches(proxy: Proxy) -> list[Exchange]:
    """Return the watches of Runs that are open."""
    return [each for each in proxy.watches if each.request.is_watch_of("runs")]


def runs_watch(proxy: Proxy) -> Exchange:
    """Return the one watch of Runs that is open."""
    (found,) = runs_watches(proxy)
    return found


async def test_a_watch_that_is_cut(shared_cluster: Cluster) -> None:
    """The watch resumes from its last version without a relist, and delivers the events that it missed."""
    async with watching(shared_cluster) as (here, berth):
        for round_ in range(3):
            runs_watch(here.proxy).reset()
            await here.create(f"c{round_}")
            await until(lambda: restarts(berth, "error") == round_ + 1, "the watch is opened anew")  # noqa: B023
            await until(lambda: berth.scheduled == 3 + round_, "the new Run is placed")  # noqa: B023
        await here.check(berth, 5)
        assert restarts(berth, "gone") == 0


async def test_a_watch_that_goes_silent(shared_cluster: Cluster) -> None:
    """The age metric rises while the watch is silent, and falls after the watch times out and is reopened."""
    async with watching(shared_cluster) as (here, berth):
        store = berth.service.store
        assert isinstance(store, KubernetesStore)
        # An open watch keeps its original timeout, so reopen it before silencing it.
        store._informers["Run"]._endpoint._silence = 3.0
        old = runs_watch(here.proxy)
        old.reset()
        await until(lambda: old not in (found := runs_watches(here.proxy)) and bool(found), "the watch is opened anew")
        runs_watch(here.proxy).silent = True
        await here.create("c")
        await until(lambda: berth.metric(AGE, resource="runs") > 2.5, "the age rises")
        assert berth.scheduled == 2
        await until(lambda: berth.metric(AGE, resource="runs") < 1.0, "the age falls")
        assert restarts(berth, "error") == 2
        await here.check(berth, 3)


@pytest.mark.parametrize("code", [400, 401, 403, 404, 409, 422, 429, 500, 503, 504])
async def test_an_error_event(shared_cluster: Cluster, code: int) -> None:
    """After any ERROR event other than 410, the watch resumes from its last version."""
    async with watching(shared_cluster) as (here, berth):
        status = {"kind": "Status", "code": code, "message": "injected", "metadata": {}}
        here.proxy.on(
            lambda request: request.is_watch_of("runs"), answering(200, {"type": "ERROR", "object": status}), times=2
        )
        runs_watch(here.proxy).reset()
        await here.create("c")
        await here.check(berth, 3)
        assert restarts(berth, "error") == 3
        assert restarts(berth, "gone") == 0


@pytest.mark.parametrize("code", [401, 403, 429, 500, 503])
async def test_a_watch_that_is_refused(shared_cluster: Cluster, code: int) -> None:
    """A watch that gets an HTTP error with Retry-After is retried, and the error is logged once."""
    async with watching(shared_cluster) as (here, berth):
        refusal = answering(code, {"kind": "Status", "code": code, "message": "injected"}, retry_after="1")
        here.proxy.on(lambda request: request.is_watch_of("runs"), refusal, times=3)
        await asyncio.sleep(SHORT_WATCH_SECONDS)  # the reset of a younger watch would be the error that is logged
        runs_watch(here.proxy).reset()
        await here.create("c")
        await here.check(berth, 3)
        assert len([line for line in berth.log.lines if "injected" in str(line)]) == 1
        assert restarts(berth, "gone") == 0


GONE = {"kind": "Status", "code": 410, "reason": "Expired", "message": "too old resource version: 1 (2)"}


@pytest.mark.parametrize(
    ("code", "body"),
    [
        pytest.param(200, {"type": "ERROR", "object": GONE}, id="in the stream"),
        pytest.param(410, GONE, id="as a status"),
    ],
)
async def test_gone(shared_cluster: Cluster, code: int, body: JSON) -> None:
    """After a 410, Berth relists and compares the result with its view by UID, so no change is lost."""
    async with watching(shared_cluster) as (here, berth):
        release = asyncio.Event()

        async def gone(exchange: Exchange) -> None:
            await release.wait()
            await answering(code, body)(exchange)

        here.proxy.on(lambda request: request.is_watch_of("runs"), gone)
        a, b = [await here.api.get("Run", here.namespace, name) for name in ("a", "b")]
        runs_watch(here.proxy).reset()
        await until(lambda: bool(here.proxy.seen), "the watch is opened anew")
        await succeed(here.api, a)
        await here.api.send("DELETE", path_of("Run", here.namespace, "b"))
        await here.create("b", "c")
        release.set()
        await until(lambda: b["metadata"]["uid"] not in berth.service.state.items, "the old b is gone")
        await here.check(berth, 4)
        assert restarts(berth, "gone") == 1


async def test_a_deeply_nested_run(shared_cluster: Cluster) -> None:
    """One tenant's Run is read at any depth and blocks no other Run, from a watch and from the initial list."""
    async with watching(shared_cluster) as (here, berth):
        raw = run_manifest(here.namespace, "deep", runtime="none", env=[{"name": "A", "valueFrom": {}}])
        nested = b'{"inline":' * DEPTH + b"{}" + b"}" * DEPTH
        body = msgspec.json.encode(raw).replace(b'"valueFrom":{}', b'"valueFrom":' + nested)
        assert nested in body
        answer = await here.api.connection.request("POST", path_of("Run", here.namespace), body=body)
        assert answer.code == 201
        view = berth.service.ingest.watch_caches["Run"]
        await until(lambda: (here.namespace, "deep") in view.known, "the deep one is seen")
        await here.create("c")
        await until(lambda: berth.scheduled == 3, "c is placed as a and b were")
        async with serving(shared_cluster.kubeconfig(), driven=False) as another:
            assert another.service.ingest.watch_caches["Run"].undecodable == view.undecodable == 0
            assert len(another.service.state.items) == len(berth.service.state.items)
        await here.api.send("DELETE", path_of("Run", here.namespace, "deep"))
        await until(lambda: (here.namespace, "deep") not in view.known, "the deep one is gone")


async def test_objects_that_cannot_be_decoded(shared_cluster: Cluster) -> None:
    """In a watch or a list, an undecodable object is removed if it was deleted, and otherwise keeps its last state."""
    async with watching(shared_cluster) as (here, berth):
        await here.create("c", "d")
        await until(lambda: berth.scheduled == 4, "all are placed")
        await berth.quiet()
        a, b, c, d = [await here.api.get("Run", here.namespace, name) for name in "abcd"]
        view, items = berth.service.ingest.watch_caches["Run"], berth.service.state.items
        runs_watch(here.proxy).rewrite = breaking_objects
        await here.api.send("DELETE", path_of("Run", here.namespace, "a"))
        await until(lambda: a["metadata"]["uid"] not in items, "a is gone")
        await here.api.send("DELETE", path_of("Run", here.namespace, "b"))
        await here.create("b")
        await until(lambda: view.undecodable == 1, "the new b is told of")
        assert b["metadata"]["uid"] not in items
        release = asyncio.Event()

        async def gone(exchange: Exchange) -> None:
            await release.wait()
            await answering(410, GONE)(exchange)

        here.proxy.on(lambda request: request.is_watch_of("runs"), gone)
        here.proxy.on(lambda request: request.is_list_of("runs"), passing_broken_objects)
        runs_watch(here.proxy).reset()
        await until(lambda: bool(here.proxy.seen), "the watch is opened anew")
        await here.api.send("DELETE", path_of("Run", here.namespace, "d"))
        release.set()
        await until(lambda: d["metadata"]["uid"] not in items, "d is gone by a list of what can't be decoded")
        assert c["metadata"]["uid"] in items
        assert {uid for uid, item in items.items() if item.namespace == here.namespace} == {c["metadata"]["uid"]}
        new = await here.api.get("Run", here.namespace, "b")
        await succeed(here.api, c)
        await here.api.update(new | {"metadata": new["metadata"] | {"labels": {"changed": "yes"}}})
        await here.check(berth, 5)


async def load(here: WatchWorld, count: int) -> None:
    """Create Runs one at a time, and retry while the API server is unavailable."""
    for index in range(count):
        while True:
            try:
                await here.create(f"load{index}")
            except Exception as error:  # noqa: BLE001 -- the server is down or starting, or the write was applied
                if "already exists" in str(error):
                    break
                await asyncio.sleep(0.1)
            else:
                break


@pytest.mark.slow
async def test_the_server_is_killed_under_load(new_cluster: Callable[[], Cluster]) -> None:
    """The API server is killed twice during binds. Each Run is placed once, and the view's age rises and falls."""
    cluster = new_cluster()
    async with watch_world(cluster) as here, serving(cluster.kubeconfig()) as berth:
        loading = asyncio.create_task(load(here, SLOTS - 20))
        for placed in (15, 50):
            await until(lambda: berth.scheduled >= placed, f"{placed} Runs are placed")  # noqa: B023
            cluster.apiserver.kill()
            await until(lambda: berth.metric(AGE, resource="runs") > 1.0, "the age rises")
            cluster.apiserver.start()
            await asyncio.to_thread(cluster.wait_ready)
            await until(lambda: berth.metric(AGE, resource="runs") < 1.0, "the age falls")
        await loading
        await here.check(berth, SLOTS - 20)


@pytest.mark.slow
async def test_history_is_compacted_while_the_server_is_away(new_cluster: Callable[[], Cluster]) -> None:
    """The watch's version is compacted away during the restart, so Berth relists to find the changes."""
    cluster = new_cluster()
    async with watch_world(cluster) as here, serving(cluster.kubeconfig()) as berth:
        await here.create("a", "b")
        await until(lambda: berth.scheduled == 2, "both are placed")
        await berth.quiet()
        await here.same(berth)
        cluster.apiserver.kill()
        cluster.compact()
        cluster.apiserver.start()
        await asyncio.to_thread(cluster.wait_ready)
        await here.create(*(f"c{index}" for index in range(20)))
        await until(lambda: berth.scheduled == 22, "all are placed")
        await berth.quiet()
        await here.same(berth)
        assert restarts(berth, "gone") >= 1
        assert berth.metric("berth_assumed") == 0
        assert berth.metric("berth_overcommitted_candidates") == 0
