"""The server starts without an optional resource whose list fails, and holds back only what depends on it."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from berth_server.api.ports import Listing
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.client.exchange import Response
from berth_server.kube.cluster import KubernetesStore
from berth_server.kube.memory.edits import merge_patch
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Absence
from berth_server.placement.context.ingest import OPTIONAL_SECONDS, Ingest
from berth_server.state.cluster import ClusterState
from testkit.builders import NOW, metadata
from testkit.calls.replays import check_replay
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.groups.declared_gangs import COSCHEDULING, DISRUPTION_MODE, VOLCANO
from testkit.harness import new_metrics
from testkit.kinds import pod_kind
from testkit.pods import SCHEDULING, claim_json, node_json, node_of, pod_json
from testkit.victims.preempting import KINDS, Preempting

OPTIONAL = [kind for kind, followed in KINDS.followed.items() if followed.optional]


def page(following=""):
    items = [{"metadata": metadata(f"j{following}", "ns", following, 1)}] if following else []
    return Response(
        200, json.dumps({"metadata": {"resourceVersion": "1", "continue": following}, "items": items}).encode()
    )


class SickServer:
    """Answers the lists of some kinds with `pages`, each after `delay`. Other lists are empty, and watches silent."""

    def __init__(self, clock, kinds, pages, delay):
        self.paths = {KINDS.followed[kind].api.path() for kind in kinds}
        self._clock, self._pages, self._delay = clock, pages, delay

    async def request(self, _method, path, *, params=None, **_):
        if path not in self.paths:
            return page()
        await self._clock.sleep(self._delay)
        return self._pages[int(params.get("continue", 0))]

    @asynccontextmanager
    async def stream(self, *_, **__):
        yield await asyncio.Future()


@asynccontextmanager
async def starting(monkeypatch, kinds, pages, delay):
    clock = FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    server = SickServer(clock, kinds, pages, delay)
    store = KubernetesStore(server, Scheme(KINDS.followed, KINDS.decoder), new_metrics(KINDS), NullLog(), clock)
    ingest = Ingest(store, ClusterState(NOW), KINDS, clock, NullLog())
    start = asyncio.create_task(ingest.start(needs_all=False))
    yield clock, server, ingest, start
    await ingest.stop()


def absences(ingest):
    return {kind: view.absent for kind, view in ingest.watch_caches.items() if view.absent}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("kinds", [["Job"], OPTIONAL], ids=["one", "all"])
@pytest.mark.parametrize(
    ("pages", "delay"),
    [
        pytest.param([Response(500, b"")], 0, id="500"),
        pytest.param([Response(429, b"", "30")], 0, id="429"),
        pytest.param([Response(400, b"")], 0, id="400"),
        pytest.param([Response(200, b"<html>")], 0, id="not JSON"),
        pytest.param([Response(504, b"")], 60, id="hanging"),
        pytest.param([page("1"), Response(500, b"")], 0, id="a later page"),
    ],
)
async def test_the_start_goes_on_and_the_list_is_retried(monkeypatch, kinds, pages, delay):
    async with starting(monkeypatch, kinds, pages, delay) as (clock, server, ingest, start):
        await clock.run_for(2 * OPTIONAL_SECONDS)
        start.result()
        assert (ingest.synced, ingest.age("Job")) == (True, 0)
        assert absences(ingest) == dict.fromkeys(kinds, Absence.UNAVAILABLE)
        server.paths.clear()
        await clock.run_for(60)
        assert (absences(ingest), len(ingest.state.related)) == ({}, 0)


@pytest.mark.parametrize(
    ("kind", "pages"),
    [
        pytest.param("Pod", [Response(500, b"")], id="Pods"),
        pytest.param("PodGroup", [Response(500, b"")], id="the groups that are configured"),
        pytest.param("Job", [page(str(number)) for number in range(1, 99)], id="a long list that advances"),
    ],
)
async def test_what_the_start_waits_for(monkeypatch, kind, pages):
    async with starting(monkeypatch, [kind], pages, 4) as (clock, server, ingest, start):
        await clock.run_for(100)
        assert (start.done(), ingest.synced) == (False, False)
        server.paths.clear()
        await clock.run_for(20)
        assert (start.done(), absences(ingest)) == (True, {})


async def without(kinds, things):
    """Start a scheduler that knows nothing of `kinds`. Return it, and a function that lets their lists succeed."""
    accepting_splits = Kinds([run_kind(), pod_kind(replace(SCHEDULING, accepts_split=True))])
    harness = await Preempting(node_json(cpu="2"), *things, kinds=accepting_splits).start()
    ingest, healthy = harness.service.ingest, asyncio.Event()

    async def update(kind):
        ingest.replace(Listing(kind, ingest.watch_caches[kind].version, ()))
        await healthy.wait()
        await harness.relist(kind)

    waiting = asyncio.create_task(ingest.wait_for_optional({kind: asyncio.create_task(update(kind)) for kind in kinds}))
    await harness.clock.run_for(OPTIONAL_SECONDS)
    await waiting
    await harness.run_for(20, step=5)
    return harness, healthy.set


VOLUME = {
    "apiVersion": "v1",
    "kind": "PersistentVolume",
    "metadata": metadata("pv", "", "pv", 1),
    "spec": {"csi": {"driver": "disk", "volumeHandle": "h"}},
}
STORAGE = ["PersistentVolumeClaim", "PersistentVolume", "CSINode", "CSIDriver", "VolumeAttachment"]
LOW, URGENT = pod_json("low", cpu="2", on="n1"), pod_json(cpu="1", priority=9)
CLAIMING = [
    pod_json(cpu="1", priority=9, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]),
    claim_json("data", "pv"),
    VOLUME,
]


def gang(source, names, **fields):
    whole = {"metadata": {"annotations": {DISRUPTION_MODE: "all"}}}
    groups = [merge_patch(group, whole) for group in source.groups("g", 2)]
    return [*groups, *(source.join(pod_json(name, cpu="1", **fields), "g", 2) for name in names)]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("kind", "things", "want_evicted"),
    [
        *(pytest.param(kind, CLAIMING, [], id=f"a bind without {kind}") for kind in STORAGE),
        *(pytest.param(kind, [*CLAIMING, LOW], ["low"], id=f"a preemptor without {kind}") for kind in STORAGE),
        pytest.param("PodDisruptionBudget", [URGENT, LOW], ["low"], id="budgets"),
        pytest.param(COSCHEDULING.kind, gang(COSCHEDULING, "ab"), [], id="a gang is not split"),
        pytest.param(VOLCANO.kind, [URGENT, *gang(VOLCANO, "xy", on="n1")], ["x", "y"], id="a unit goes whole"),
    ],
)
async def test_what_depends_on_it_waits_until_it_is_listed(kind, things, want_evicted, tmp_path):
    harness, heal = await without([kind], things)
    assert (node_of(harness, "a"), harness.evicted) == ("", [])
    await check_replay(harness, tmp_path)
    heal()
    await harness.run_for(40, step=5)
    assert sorted(harness.evicted) == want_evicted
    assert "n1" in (node_of(harness, "a"), harness.nominated("a"))


async def test_other_pods_are_bound_and_may_preempt():
    kinds = [kind for kind in OPTIONAL if kind != "PodDisruptionBudget"]
    harness, _ = await without(kinds, [URGENT, LOW, pod_json("small", cpu="0")])
    assert (node_of(harness, "small"), harness.evicted) == ("n1", ["low"])
    info = await harness.inspector.server_info()
    assert {view.kind for view in info.views if view.absent is Absence.UNAVAILABLE and view.limitation} == set(kinds)
    await harness.service.ingest.stop()
