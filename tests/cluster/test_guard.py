"""The chart's guard as two processes with only its own rights, beside the real controllers and kubectl."""

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random

import pytest

from berth_server.api.ports import KubeError, ThrottledError
from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, account_token, server_kubeconfig, write_server_files
from testkit.cluster import runtime
from testkit.cluster.api import admin, connected, path_of
from testkit.cluster.controllers import OWN_ACCOUNTS, controlling
from testkit.cluster.guard import NAME, guarding
from testkit.cluster.polling import events_of
from testkit.cluster.processes import Cluster, Process
from testkit.cluster.terminal import Terminal
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.files import markdown
from testkit.kruntimes.manifests import job, workflow_run
from testkit.kruntimes.real_api import install_controller_crds

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
DATA = runtime.NAMESPACE
PODS = 3
LOAD = PODS * runtime.SLOTS + 1
IS_TERMINATING = "jsonpath={.metadata.deletionTimestamp}"
IS_TAKEN_OVER = f"jsonpath={{.metadata.ownerReferences[?(@.controller==true)].name}}={NAME}"
DRAIN, _, ROLL_OUT, SHRINK, *_ = markdown.examples("tasks/change-a-runtime", "sh")


@dataclass
class Stage:
    """A Runtime on the Node `worker-1`. Its `pool` fails the test if a Run loses its Pod."""

    cluster: Cluster
    pool: runtime.Pool
    replicas: list[Process]
    terminal: Terminal
    rng: Random
    numbers: count = field(default_factory=count)

    async def until(self, condition, *, runs=LOAD, seconds=(2, 6)):
        """Keep that many Runs in the pool until the condition holds."""
        while not condition():
            while len(self.pool.unfinished) < runs:
                await self.pool.submit(f"r{next(self.numbers)}", self.rng.uniform(*seconds))
            await self.pool.step()

    async def run_under_load(self, script):
        await self.until(lambda: len(self.pool.running) == PODS * runtime.SLOTS)
        running = asyncio.create_task(self.terminal.output(script))
        await self.until(running.done)
        return running.result()

    async def fill_for_good(self):
        for number in range(PODS):
            await self.pool.submit(f"endless-{number}", inf)
        await self.until(lambda: len(self.pool.running) == PODS, runs=0)

    async def evict(self, pod, **options):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}, "deleteOptions": options}
        await self.pool.api.send("POST", path_of("Pod", DATA, pod) + "/eviction", eviction)

    async def living(self):
        pods = (await self.pool.api.send("GET", path_of("Pod", DATA)))["items"]
        return {pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    async def marked(self):
        pods = (await self.pool.api.send("GET", path_of("Pod", DATA)))["items"]
        return {pod["metadata"]["name"] for pod in pods if "berth.dev/leaving" in pod["metadata"]["annotations"]}


@pytest.fixture
def longest_wait():
    return "5m"


@pytest.fixture
async def stage(chart, new_cluster, tmp_path, seed, longest_wait):
    cluster = new_cluster()
    install_controller_crds(cluster)
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": DATA}})
    cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "worker-1"}})
    cluster.call("POST", runtime.RUNTIME.rpartition("/")[0], runtime.manifest(image="v1", replicas=PODS))
    values = {"kinds": {"run": {"mode": "schedule"}}, "guard": {"enabled": True, "timeout": longest_wait}}
    chart.install(cluster.kubeconfig(), NAMESPACE, values | {"guard": {"enabled": False}})  # a revision to roll back to
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, values)
    write_server_files(rendered, tmp_path)
    source = ("--config", str(tmp_path / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, tmp_path))
    ports = ("--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", "off")
    server = Process([COMMAND, "serve", *source, *ports, *PATIENT_LEASE], tmp_path / "server.log")

    with ExitStack() as stack:
        server.start()
        stack.callback(server.kill)
        replicas = stack.enter_context(guarding(cluster, rendered, tmp_path))
        stack.enter_context(controlling(cluster, "deployment", "replicaset", "garbage-collector", flags=OWN_ACCOUNTS))
        async with admin(cluster) as api, runtime.watched_pool(api) as pool:
            made = Stage(cluster, pool, replicas, Terminal(cluster, tmp_path), Random(seed))
            pool.kubelets.node = "worker-1"
            await made.until(lambda: len(pool.ready) == PODS, runs=0)
            pool.kubelets.node = "worker-2"
            yield made


async def test_a_drain_fails_no_run_although_a_replica_is_dead(stage):
    old_pods = set(stage.pool.pods)
    stage.replicas[0].kill()
    await stage.run_under_load(DRAIN)
    assert stage.pool.removed == old_pods


async def test_a_rollout_and_a_scale_down_fail_no_run(stage):
    pool = stage.pool
    await stage.run_under_load(ROLL_OUT)
    await stage.until(lambda: len(pool.pods) == PODS and "v1" not in pool.pods.values())
    await stage.run_under_load(SHRINK)
    await stage.until(lambda: len(pool.pods) == pool.spec["replicas"] < PODS)
    assert not await stage.marked()


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="the guard closes a Pod to a job's next step")
async def test_a_workflow_finishes_across_a_rollout(stage):
    kruntimes = stage.pool.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(8, 1, 1, runtime=runtime.NAME)))
    await stage.until(lambda: stage.pool.running, runs=0)
    await stage.terminal.output(ROLL_OUT)
    await stage.until(lambda: not kruntimes.unfinished("WorkflowRun") or "v1" not in stage.pool.pods.values(), runs=0)
    assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}


async def test_a_replica_set_goes_on_after_it_has_deleted_an_idle_pod(stage):
    for replicas in (1, PODS):
        await stage.pool.api.send("PATCH", runtime.RUNTIME, {"spec": {"replicas": replicas}}, content_type=MERGE_PATCH)
        async with asyncio.timeout(120):  # a ReplicaSet that has missed a deletion stops for five minutes
            await stage.until(lambda replicas=replicas: len(stage.pool.pods) == replicas, runs=0)


async def test_a_released_pod_stops_no_drain_and_goes_only_with_the_guard(stage):
    """No hook runs in a rollback, and `helm uninstall` and Argo CD delete the webhooks in the same way."""
    pool = stage.pool
    await stage.fill_for_good()
    await stage.terminal.output(SHRINK)
    while not (released := await stage.marked()):
        await pool.step()
    (name,) = released
    await stage.terminal.output(f"kubectl -n {DATA} wait pod {name} --for '{IS_TAKEN_OVER}'")
    await stage.terminal.output("kubectl drain worker-1 --dry-run=server --timeout=60s")

    await stage.terminal.output(f"kubectl -n {DATA} delete deployment runtime-python --cascade=foreground --wait=false")
    await stage.terminal.output(f"kubectl -n {DATA} wait pods -l pod-template-hash --for {IS_TERMINATING}")
    assert await stage.living() == released

    await stage.terminal.output(f"helm rollback berth 1 -n {NAMESPACE}")
    await stage.terminal.output(f"kubectl -n {DATA} wait pods --all --for {IS_TERMINATING} --timeout=90s")


@pytest.mark.parametrize("longest_wait", ["3s"])
async def test_a_run_beyond_the_timeout_is_lost_and_reported_once(stage):
    await stage.fill_for_good()
    pod = min(stage.pool.pods)
    with pytest.raises(ThrottledError, match=r"still has 1 Run: endless-\d\. .* or in 3s"):
        await stage.evict(pod)
    await asyncio.sleep(3)
    await stage.evict(pod)

    reasons = []
    while "RunsLost" not in reasons:
        await asyncio.sleep(2)
        events = await events_of(stage.pool.api, DATA)
        reasons = [event["reason"] for event in events if event.get("reportingController") == "berth.dev/guard"]
    assert sorted(reasons) == ["RunsLost", "WaitingForRuns"]


async def test_what_passes_untouched(stage):
    """A dry run, a user's deletion, and everything once the guard is down. `doctor` notices each dead replica."""
    await stage.fill_for_good()
    first, second, _ = stage.pool.pods
    await stage.terminal.output("kubectl drain worker-1 --dry-run=server --timeout=60s")
    await stage.terminal.output(f"kubectl -n {DATA} delete pod {first} --wait=false")
    assert not await stage.marked()

    states = [await state_in_doctor(stage)]
    for replica in stage.replicas:
        replica.kill()
        states.append(await state_in_doctor(stage))
    assert states == ["ok", "warning", "failed"]
    await stage.evict(second)


async def state_in_doctor(stage):
    stage.cluster.tokens["server"] = account_token(stage.cluster, "berth")
    settings = Settings(kubeconfig=str(stage.cluster.kubeconfig("server")), lease_namespace=NAMESPACE)
    (finding,) = [finding async for finding in examine(settings, Config()) if finding.check == "guard"]
    return finding.state.value


async def test_no_workspace_is_bound_to_a_leaving_pod(stage):
    api = stage.pool.api
    await stage.fill_for_good()
    leaving, staying, _ = stage.pool.pods
    stage.pool.kruntimes.are_controllers_down = True  # the test chooses the Pods in place of the hash

    async def bind(name, pod):
        await api.patch("PersistentWorkspace", DATA, name, {"status": {"phase": "Bound", "boundPod": pod}})

    for name in ("old", "new"):
        head = {"apiVersion": "kruntimes.io/v1alpha1", "kind": "PersistentWorkspace"}
        await api.create(head | {"metadata": {"namespace": DATA, "name": name}, "spec": {"runtime": "python"}})
    await bind("old", leaving)
    with pytest.raises(ThrottledError):
        await stage.evict(leaving)

    with pytest.raises(ThrottledError, match="a workspace would be lost"):
        await bind("new", leaving)
    await bind("new", staying)
    await api.patch("PersistentWorkspace", DATA, "old", {"status": {"phase": "Lost"}})


async def test_the_rights_reach_only_runtime_pods(stage):
    foreign = {
        "web": {"runtime": "python", "app": "kruntimes-python"},
        "runtime-a": {"runtime": "python"},
        "runtime-b": {"runtime": "python", "app": "web"},
        "runtime-c": {},
    }
    stage.cluster.tokens["guard"] = account_token(stage.cluster, NAME)
    async with connected(stage.cluster.kubeconfig("guard")) as api:
        for name, labels in foreign.items():
            pod = {"metadata": {"name": name, "labels": labels}, "spec": {"containers": [{"name": "c", "image": "c"}]}}
            await stage.pool.api.send("POST", path_of("Pod", "default"), pod)
            with pytest.raises(KubeError, match="ValidatingAdmissionPolicy 'berth-guard'"):
                await api.patch("Pod", "default", name, {"metadata": {"annotations": {"a": "b"}}}, status=False)
            with pytest.raises(KubeError, match="ValidatingAdmissionPolicy 'berth-guard'"):
                await api.send("DELETE", path_of("Pod", "default", name))

        other_image = {"spec": {"containers": [{"name": "runtimed", "image": "other"}]}}
        with pytest.raises(KubeError, match="only the metadata"):
            await api.patch("Pod", DATA, min(stage.pool.pods), other_image, status=False)
        with pytest.raises(KubeError, match="cannot patch"):
            await api.patch("Pod", DATA, min(stage.pool.pods), {"status": {"phase": "Failed"}})
