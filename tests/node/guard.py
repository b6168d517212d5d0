"""The guard on a real node, with the values for kruntimes. The test plays runtimed, in Pods of a real Deployment.

Each step builds on those before it. To run them: `make node SCENARIO=guard`.
"""

import asyncio
import json
import secrets
import time
from contextlib import suppress
from typing import Final

import pytest
import pytest_asyncio

from berth_server.api.ports import KubeError
from testkit.cluster.kruntimes import HEARTBEAT_SECONDS, claim, run_manifest, succeed
from testkit.node.commands import PATIENCE, WAIT, eventually, sh, until_prints
from testkit.node.fixtures import node, release
from testkit.node.release import Release, container_id, heartbeat, is_ready, runtime_pod

__all__ = ["node", "release"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]
NAMESPACE: Final = "kruntimes-system"
PODS: Final = 2
SLOTS: Final = 2
RUN_SECONDS: Final = 20
INSTALL: Final = (
    f"helm upgrade --install berth charts/berth -n {NAMESPACE} --values examples/helm/kruntimes.yaml {WAIT}"
)
RESTART: Final = "kubectl -n data rollout restart deployment/runtime-bash"


class Pool:
    """Keeps every slot of `data/bash` busy, and records each Run whose Pod goes before the Run has ended."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.pods = {}
        self.started = {}
        self.lost = set()
        self._beats = {}

    async def play(self) -> None:
        while True:
            with suppress(KubeError):  # a Pod has just gone
                await self._step()
            await asyncio.sleep(0.3)

    async def _step(self) -> None:
        api = self.release.api
        # Pods are read first, so that a Run which is still active afterwards was active when its Pod went.
        pods = await self.release.items("Pod", "data")
        runs = await self.release.items("Run", "data")
        self.pods = {pod["metadata"]["name"]: pod for pod in pods if is_ready(pod)}
        for name in self.pods:
            if time.monotonic() > self._beats.get(name, 0):
                self._beats[name] = time.monotonic() + HEARTBEAT_SECONDS
                await heartbeat(api, "data", name)

        unfinished = [run for run in runs if run.get("status", {}).get("phase") != "Succeeded"]
        for run in unfinished:
            await self._execute(run)
        # kruntimes would fail the lost Runs.
        if len({run["metadata"]["name"] for run in unfinished} - self.lost) <= PODS * SLOTS:
            await api.create(run_manifest("data", secrets.token_hex(4), runtime="bash"))

    async def _execute(self, run) -> None:
        name = run["metadata"]["name"]
        pod = run.get("status", {}).get("assignedPod")
        if pod and pod not in self.pods:
            self.lost.add(name)
        elif pod and name not in self.started and await claim(self.release.api, run):
            self.started[name] = time.monotonic()
        elif name in self.started and time.monotonic() > self.started[name] + RUN_SECONDS:
            await succeed(self.release.api, run)

    async def until_whole(self, without=()) -> None:
        """Wait until the pool has only its replicas, all open and none among `without`."""

        async def check() -> None:
            pods = await self.release.items("Pod", "data")
            assert len(pods) == PODS
            assert all(is_ready(pod) and pod["metadata"]["name"] not in without for pod in pods)
            assert all(pod["metadata"].get("ownerReferences") for pod in pods)
            assert "berth.dev/" not in json.dumps([pod["metadata"]["annotations"] for pod in pods])

        await eventually(check)

    async def until_busy(self) -> None:
        async def check() -> None:
            runs = await self.release.items("Run", "data")
            young = {name for name, since in self.started.items() if time.monotonic() < since + RUN_SECONDS / 2}
            assert {run["status"]["assignedPod"] for run in runs if run["metadata"]["name"] in young} >= set(self.pods)
            assert len(self.pods) == PODS

        await eventually(check)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pool(release: Release):
    pod = runtime_pod("data", "bash", SLOTS)
    labels = {"runtime": "bash", "app": "kruntimes-bash"}
    template = {"metadata": {"labels": labels, "annotations": pod["metadata"]["annotations"]}, "spec": pod["spec"]}
    spec = {"replicas": PODS, "selector": {"matchLabels": labels}, "template": template}
    await sh("kubectl create namespace data")
    deployment = {"metadata": {"name": "runtime-bash"}, "spec": spec}
    await release.api.send("POST", "/apis/apps/v1/namespaces/data/deployments", deployment)
    played = Pool(release)
    playing = asyncio.create_task(played.play())
    yield played
    assert not playing.done(), playing.exception()
    playing.cancel()


async def kill_a_replica_and_the_leader(release: Release) -> None:
    holder = await sh(f"kubectl -n {NAMESPACE} get leases -o jsonpath={{.items[0].spec.holderIdentity}}")
    for name in ("berth-guard-0", holder.rpartition("_")[0]):
        pod = await release.api.get("Pod", NAMESPACE, name)
        await sh(f"ctr tasks kill --signal SIGKILL {container_id(pod)}")


async def until_doctor_reaches_both_replicas() -> None:
    doctor = f"kubectl -n {NAMESPACE} exec deploy/berth -- berth-server doctor --config /etc/berth/config/berth.yaml"
    await until_prints(f"{doctor} || true", "the API server reaches the guard: berth-guard-0, berth-guard-1")


async def test_install() -> None:
    await sh(f"kubectl create namespace {NAMESPACE}")
    await sh(f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted")
    await sh(INSTALL)
    await until_doctor_reaches_both_replicas()


async def test_a_rollout_fails_no_run_although_replicas_are_killed(release: Release, pool: Pool) -> None:
    await pool.until_busy()
    old_pods = set(pool.pods)
    await kill_a_replica_and_the_leader(release)
    await sh(RESTART)
    await pool.until_whole(without=old_pods)
    assert not pool.lost
    assert "still has" in await sh("kubectl -n data get events --field-selector reason=WaitingForRuns")


async def test_an_eviction_fails_no_run_although_replicas_are_killed(release: Release, pool: Pool) -> None:
    await until_doctor_reaches_both_replicas()
    await pool.until_busy()
    old_pods = set(pool.pods)
    await kill_a_replica_and_the_leader(release)
    # The cluster has one Node, which the killed containers need no scheduler to return to.
    output = await sh("kubectl drain $(kubectl get nodes -o name) --pod-selector app=kruntimes-bash")
    await sh("kubectl uncordon $(kubectl get nodes -o name)")
    assert "It gets no new Run" in output
    await pool.until_whole(without=old_pods)
    assert not pool.lost


@pytest.mark.parametrize(
    "removal",
    [f"{INSTALL} --set guard.enabled=false", f"helm uninstall berth -n {NAMESPACE} {WAIT}"],
    ids=["turned off", "uninstalled"],
)
async def test_no_marked_or_ownerless_pod_is_left_in_the_middle_of_a_rollout(pool: Pool, removal: str) -> None:
    await sh(INSTALL)
    await until_doctor_reaches_both_replicas()
    await pool.until_busy()
    old_pods = set(pool.pods)
    await sh(RESTART)
    await until_prints("kubectl -n data get pods -o yaml", "berth.dev/leaving")
    await sh(removal)
    await pool.until_whole(without=old_pods)
    kinds = "validatingwebhookconfigurations,validatingadmissionpolicies,clusterroles,serviceaccounts,jobs"
    assert "berth-guard" not in await sh(f"kubectl -n {NAMESPACE} get {kinds}")
