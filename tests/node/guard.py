"""The guard on a real node, with the values for kruntimes. kruntimes is played, and its Pods are real.

Each step builds on those before it. To run them: `make node SCENARIO=guard`.
"""

import asyncio
import json
import secrets
import time
from typing import Final

import pytest
import pytest_asyncio

from testkit.kruntimes.manifests import job, runtime, task, workflow_run
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.real_api import CONTROLLER_CRDS, playing
from testkit.node.commands import PATIENCE, WAIT, eventually, sh, until_prints
from testkit.node.daemons import PAUSE_IMAGE
from testkit.node.fixtures import node, release
from testkit.node.release import Release, container_id, is_ready

__all__ = ["node", "release"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]
NAMESPACE: Final = "kruntimes-system"
PODS: Final = 2
SLOTS: Final = 2
RUN_SECONDS: Final = 20
INSTALL: Final = (
    f"helm upgrade --install berth charts/berth -n {NAMESPACE} --values examples/helm/kruntimes.yaml {WAIT}"
)


class Pool:
    """Keeps every slot of `data/bash` busy."""

    def __init__(self, release: Release, kruntimes: Kruntimes) -> None:
        self.release = release
        self.kruntimes = kruntimes
        self.pods = kruntimes.runtimeds
        self.lost = kruntimes.journal.interrupted

    async def keep_busy(self) -> None:
        while True:
            if len(self.kruntimes.unfinished() - set(self.lost)) <= PODS * SLOTS:
                await self.kruntimes.create(task(secrets.token_hex(4), f"sleep {RUN_SECONDS}", runtime="bash"))
            await asyncio.sleep(0.3)

    async def start_workflow(self, name: str) -> None:
        """Return once the first step of its first job runs."""
        jobs = {"build": job(15, 2, 2, runtime="bash"), "test": job(2, 2, needs=["build"], runtime="bash")}
        await self.kruntimes.create(workflow_run(name, **jobs))

        async def check() -> None:
            assert any(run.startswith(name) for run in self.kruntimes.executing())

        await eventually(check)

    async def until_succeeded(self, workflow: str) -> None:
        async def check() -> None:
            assert self.kruntimes.phases("WorkflowRun")[workflow] == "Succeeded"

        await eventually(check)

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
            young = [start for start in self.kruntimes.journal.starts if time.time() < start.at + RUN_SECONDS / 2]
            assert {start.pod for start in young} >= set(self.pods)
            assert len(self.pods) == PODS

        await eventually(check)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pool(release: Release):
    await sh(f"kubectl create namespace data; kubectl apply -f {CONTROLLER_CRDS}")
    await sh("kubectl wait crd --all --for condition=Established")
    async with playing(release.api, "data") as kruntimes:
        await kruntimes.create(runtime("bash", PAUSE_IMAGE, slots=SLOTS, replicas=PODS, daemonImage=PAUSE_IMAGE))
        played = Pool(release, kruntimes)
        submitting = asyncio.create_task(played.keep_busy())
        yield played
        assert not submitting.done(), submitting.exception()
        submitting.cancel()


async def roll_out() -> None:
    variables = [{"name": "VERSION", "value": secrets.token_hex(4)}]
    patch = [{"op": "add", "path": "/spec/template/spec/containers/0/env", "value": variables}]
    await sh(f"kubectl -n data patch runtime bash --type json --patch '{json.dumps(patch)}'")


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
    await pool.start_workflow("rolled")
    await kill_a_replica_and_the_leader(release)
    await roll_out()
    await pool.until_whole(without=old_pods)
    await pool.until_succeeded("rolled")
    assert not pool.lost
    assert "still has" in await sh("kubectl -n data get events --field-selector reason=WaitingForRuns")


async def test_an_eviction_fails_no_run_although_replicas_are_killed(release: Release, pool: Pool) -> None:
    await until_doctor_reaches_both_replicas()
    await pool.until_busy()
    old_pods = set(pool.pods)
    await pool.start_workflow("drained")
    await kill_a_replica_and_the_leader(release)
    # The cluster has one Node, which the killed containers need no scheduler to return to.
    output = await sh("kubectl drain $(kubectl get nodes -o name) --pod-selector app=kruntimes-bash")
    await sh("kubectl uncordon $(kubectl get nodes -o name)")
    assert "It gets no new work" in output
    await pool.until_whole(without=old_pods)
    await pool.until_succeeded("drained")
    assert not pool.lost


@pytest.mark.parametrize(
    "removal",
    [f"{INSTALL} --set guard.enabled=false", f"helm uninstall berth -n {NAMESPACE} {WAIT}"],
    ids=["turned off", "uninstalled"],
)
async def test_the_guard_is_removed_only_once_that_fails_no_run(pool: Pool, removal: str) -> None:
    await sh(INSTALL)
    await until_doctor_reaches_both_replicas()
    await pool.until_busy()
    old_pods = set(pool.pods)
    await roll_out()
    await until_prints("kubectl -n data get pods -o yaml", "berth.dev/leaving")
    assert "or add --no-hooks to go on regardless" in await sh(f"{removal} 2>&1 || true")
    await pool.until_whole(without=old_pods)
    await sh(removal)
    assert not pool.lost
    kinds = "validatingwebhookconfigurations,validatingadmissionpolicies,clusterroles,serviceaccounts,jobs"
    assert "berth-guard" not in await sh(f"kubectl -n {NAMESPACE} get {kinds}")
