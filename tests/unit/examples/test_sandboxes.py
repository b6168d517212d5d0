"""The set-up of docs/tasks/sandboxes.md: its wrapper, and its scaler beside agents who give up after five seconds."""

import re
from random import Random

import pytest
from kubernetes_asyncio import client as kube

from berth.v1.inspection_service_pb2 import RuntimeSummary
from berth_server.api.paging import ListQuery
from berth_server.rpc.codec.responses import encoded
from examples import runtime_scaler as scaler
from examples import sandboxes
from testkit.builders import runtime_pod
from testkit.kruntimes.controller import is_ready
from testkit.kruntimes.runtimed import as_go_writes
from testkit.kruntimes.virtual import virtual_cluster
from testkit.paths import ROOT

PAGE = (ROOT / "docs/tasks/sandboxes.md").read_text()
SET_UP = {flag: int(value) for flag, value in re.findall(r"--(spare|period|max)=(\d+)", PAGE)}
WINDOW_SECONDS = 600
START_SECONDS = 10


class Runs:
    """Stands in for the SDK's client of Runs. Each read gets the next status, and the last one stays."""

    def __init__(self, *statuses):
        self.stored = {}
        self._statuses = list(statuses)
        self.replace = None

    def create(self, _namespace, run):
        self.stored["box-1"] = run | {"metadata": run["metadata"] | {"name": "box-1"}}
        return self.stored["box-1"]

    def get(self, _namespace, name):
        status = self._statuses.pop(0) if len(self._statuses) > 1 else self._statuses[0]
        if isinstance(status, Exception):
            raise status
        return self.stored[name] | {"status": status}

    def delete(self, _namespace, name):
        del self.stored[name]


def as_the_sdk_writes(**spec):
    return {"metadata": {"generateName": "box-"}, "spec": {"runtime": "py", "env": [], "mode": {"session": {}}, **spec}}


@pytest.mark.parametrize("phase", ["Scheduled", "Ready", "Failed"])
def test_an_answered_run_is_returned_with_its_labels(monkeypatch, phase):
    monkeypatch.setattr(sandboxes, "POLL_SECONDS", 0)
    runs = sandboxes.TeamRuns(Runs({}, {"phase": "Pending"}, {"phase": phase}), "a", priority_class="high", wait=60)
    run = runs.create("data", as_the_sdk_writes())
    assert run["status"]["phase"] == phase
    assert run["metadata"]["labels"] == {"berth.dev/team": "a", "berth.dev/priority-class": "high"}


@pytest.mark.parametrize(
    ("status", "want_error", "want_words"),
    [
        pytest.param({"phase": "Pending", "message": "0/2 runtime pods"}, sandboxes.NoSandboxError, "0/2", id="full"),
        pytest.param({}, sandboxes.NoSandboxError, "has not answered", id="no scheduler"),
        pytest.param(ConnectionError("reset"), ConnectionError, "reset", id="a failed read"),
    ],
)
def test_a_run_without_a_pod_is_deleted(status, want_error, want_words):
    inner = Runs(status)
    with pytest.raises(want_error, match=want_words):
        sandboxes.TeamRuns(inner, "a", wait=0).create("data", as_the_sdk_writes())
    assert not inner.stored


@pytest.mark.parametrize("seconds", [1, 59, 60, 61, 600, 3600, 3601, 36000, 90061])
def test_runtimed_can_start_what_the_wrapper_creates(seconds):
    spec = as_the_sdk_writes(timeout=f"{seconds}s")["spec"]
    assert sandboxes.startable(spec) == as_go_writes(spec)


@pytest.mark.parametrize("values", [[""], ["x"], ["0", "", " "]], ids=["empty", "set", "mixed"])
def test_runtimed_can_start_a_sandbox_with_variables(values):
    env = [{"name": f"V{number}", "value": value} for number, value in enumerate(values)]
    written = sandboxes.startable(as_the_sdk_writes(env=env)["spec"])
    assert written == as_go_writes(written)
    assert [{"value": ""} | variable for variable in written["env"]] == env


class ScaledPool:
    """The scaler's decisions, and a Deployment whose Pods take START_SECONDS."""

    def __init__(self, cluster):
        self.berth = cluster.berth
        self.cache = cluster.kruntimes.cache
        self.policy = scaler.Policy(1, SET_UP["max"], WINDOW_SECONDS // SET_UP["period"], spare=SET_UP["spare"])
        self.replicas = 1
        self.ready_at = {}

    async def step(self, now):
        pods = self.cache.all("Pod")
        for number in range(self.replicas - len(pods)):
            self.ready_at[f"p{now}-{number}"] = now + START_SECONDS
            self.berth.put(runtime_pod(f"p{now}-{number}", capacity={"runs": 1}, phase="Pending", ready="False"))
        for name in [name for name, at in self.ready_at.items() if at == now and name in pods]:
            await self.berth.set_status("Pod", name, phase="Running")
            await self.berth.set_ready(name)
        by_cost = sorted(
            pods, key=lambda name: (is_ready(pods[name]), int(annotations_of(pods[name]).get(scaler.COST, 0)))
        )
        for name in by_cost[: max(len(pods) - self.replicas, 0)]:
            await self.berth.delete("Pod", name)

    async def scale(self):
        pods = {name: as_typed(pod) for name, pod in self.cache.all("Pod").items()}
        rows = (await self.berth.inspector.list_runtimes(ListQuery(kind="Run", include_pods=True))).rows
        ready = sum(map(is_ready, self.cache.all("Pod").values()))
        counts = {"replicas": len(pods), "updated_replicas": len(pods), "ready_replicas": ready}
        deployment = kube.V1Deployment(
            metadata=kube.V1ObjectMeta(generation=1),
            spec=kube.V1DeploymentSpec(replicas=self.replicas, selector={}, template={}),
            status=kube.V1DeploymentStatus(observed_generation=1, **counts),
        )
        pool = scaler.pool_of(self.replicas, pods, deployment, encoded(RuntimeSummary, rows[0]))
        step = self.policy.decide(pool)
        for name, stage in step.stages.items() - pool.stages.items():
            annotations = scaler.annotations_for(stage, pods[name].metadata.annotations)
            await self.berth.change("Pod", name, {"metadata": {"annotations": annotations}})
        self.replicas = step.replicas


def annotations_of(pod):
    return pod["metadata"]["annotations"]


def as_typed(pod):
    metadata = kube.V1ObjectMeta(annotations=annotations_of(pod), labels={"pod-template-hash": "h"})
    return kube.V1Pod(metadata=metadata, status=kube.V1PodStatus(phase=pod["status"]["phase"]))


@pytest.mark.slow
@pytest.mark.parametrize("stream", range(2))
async def test_agents_get_their_sandboxes_and_the_pool_shrinks_afterwards(seed, stream):
    rng = Random(f"{seed} {stream}")
    arrivals = [30.0]
    while len(arrivals) < 60:
        arrivals.append(arrivals[-1] + rng.expovariate(1 / (1.1 * START_SECONDS)))
    opens = {f"box-{number}": int(at) for number, at in enumerate(arrivals)}
    closes = {name: at + rng.randint(30, 300) for name, at in opens.items()}

    async with virtual_cluster() as cluster:
        kruntimes = cluster.kruntimes
        pool = ScaledPool(cluster)
        for now in range(max(closes.values()) + WINDOW_SECONDS + 20):
            await pool.step(now)
            for name in [name for name, at in opens.items() if at == now]:
                await kruntimes.open_sandbox(name, patience=5)
            for name in [name for name, at in closes.items() if at == now and name in kruntimes.unfinished()]:
                await kruntimes.terminate(name, "Drain")
            await cluster.run_for(1)
            if now % SET_UP["period"] == 0:
                await pool.scale()

    phases = kruntimes.phases()
    assert set(phases.values()) == {"Succeeded"}
    assert len(phases) >= 0.95 * len(opens)
    assert not kruntimes.journal.interrupted
    assert len(kruntimes.cache.all("Pod")) == SET_UP["spare"]
