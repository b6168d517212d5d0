"""The chart's guard as two processes with only its own rights, beside the real controllers and kubectl."""

import asyncio
import os
import signal
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random

import aiohttp
import pytest

from berth_server.api.ports import KubeError, ThrottledError
from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.kube.client.connection import MERGE_PATCH
from berth_server.kube.election.lease import LEASES
from testkit import release
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, account_token, server_kubeconfig, write_server_files
from testkit.chart.rendering import CHART
from testkit.cluster import runtime
from testkit.cluster.admission import CONFIGURATIONS
from testkit.cluster.api import admin, connected, path_of
from testkit.cluster.controllers import OWN_ACCOUNTS, controlling
from testkit.cluster.guard import NAME, Replica, guarding
from testkit.cluster.polling import events_of
from testkit.cluster.processes import Cluster, Process
from testkit.cluster.terminal import Terminal
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.files import markdown
from testkit.kruntimes.manifests import job, session, task, workflow_run
from testkit.kruntimes.real_api import install_controller_crds

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
DATA = runtime.NAMESPACE
PODS = 3
LOAD = PODS * runtime.SLOTS + 1
IS_TAKEN_OVER = f"jsonpath={{.metadata.ownerReferences[?(@.controller==true)].name}}={NAME}"
DRAIN, _, ROLL_OUT, SHRINK, *_ = markdown.examples("tasks/change-a-runtime", "sh")
TURN_OFF = f"helm upgrade berth {CHART} -n {NAMESPACE} --set guard.enabled=false"
UNINSTALL = f"helm uninstall berth -n {NAMESPACE}"


@dataclass
class Stage:
    """A Runtime on the Node `worker-1`. Its `pool` fails the test if a Run loses its Pod."""

    cluster: Cluster
    pool: runtime.Pool
    server: Process
    replicas: list[Replica]
    terminal: Terminal
    rng: Random
    stack: ExitStack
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

    async def submit_mixed_work(self):
        """Keep two tasks, two Workflows and a session going."""
        kruntimes = self.pool.kruntimes
        workflows = count()
        while True:
            number = next(self.numbers)
            sessions = [name for name in self.pool.unfinished if name.startswith("session")]
            if sum(name.startswith("task") for name in self.pool.unfinished) < 2:
                await self.pool.submit(f"task-{number}", self.rng.uniform(2, 6))
            if len(kruntimes.unfinished("WorkflowRun")) < 2:
                steps = [self.rng.randint(1, 4) for _ in range(3)]
                first = job(*steps, runtime=runtime.NAME)
                second = job(1, 1, needs=["a"], runtime=runtime.NAME)
                await kruntimes.create(workflow_run(f"ci-{next(workflows)}", a=first, b=second))
            if not sessions:
                await kruntimes.create(session(f"session-{number}", runtime=runtime.NAME, lease_seconds=8))
            await asyncio.sleep(1)

    async def replace_processes(self, command, folder):
        """Replace the server, and then each replica of the guard, as the Deployment and the StatefulSet would."""
        successor = server_of(command, self.cluster, folder)
        successor.start()
        self.stack.callback(successor.kill)
        await terminate(self.server)
        self.server = successor

        deployed = await self.pool.api.send("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{NAME}")
        for number in (1, 0):
            await terminate(self.replicas[number])
            replica = Replica(self.cluster, f"{NAME}-{number}", deployed["spec"]["template"], folder, command=command)
            replica.start()
            self.stack.callback(replica.kill)
            self.replicas[number] = replica
            await asyncio.to_thread(replica.join_service)
            await self.until_reached(replica)

    async def until_reached(self, replica):
        probe = {"metadata": {"name": "probe", "labels": {"berth.dev/probe": replica.name}}}
        with suppress(ThrottledError):
            while await self.pool.api.send("POST", LEASES.path(DATA) + "?dryRun=All", probe):
                await self.pool.step()

    async def fill_for_good(self):
        for number in range(PODS):
            await self.pool.submit(f"endless-{number}", inf)
        await self.until(lambda: len(self.pool.running) == PODS, runs=0)

    async def evict(self, pod, namespace=DATA):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        await self.pool.api.send("POST", path_of("Pod", namespace, pod) + "/eviction", eviction)

    async def release_one(self):
        """Shrink the Runtime while all its Pods are busy, and return the Pod that the guard takes over."""
        await self.fill_for_good()
        await self.terminal.output(SHRINK)
        while not (released := await self.marked()):
            await self.pool.step()
        (name,) = released
        await self.terminal.output(f"kubectl -n {DATA} wait pod {name} --for '{IS_TAKEN_OVER}'")
        return name

    async def until_gone(self, pods):
        """Unlike `until`, this accepts that they go with their Runs."""
        async with asyncio.timeout(90):
            while pods & await self.living():
                await asyncio.sleep(0.2)

    async def living(self):
        pods = (await self.pool.api.send("GET", path_of("Pod", DATA)))["items"]
        return {pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    async def marked(self):
        pods = (await self.pool.api.send("GET", path_of("Pod", DATA)))["items"]
        return {pod["metadata"]["name"] for pod in pods if "berth.dev/leaving" in pod["metadata"]["annotations"]}


async def terminate(process):
    os.kill(process.pid, signal.SIGTERM)
    await asyncio.to_thread(process.wait, 60)
    process.kill()


@pytest.fixture
def longest_wait():
    return ""


@pytest.fixture
def first_commit():
    """The release that is installed at first, or "" for this checkout."""
    return ""


def server_of(command, cluster, folder):
    source = ("--config", str(folder / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, folder))
    ports = ("--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", "off")
    return Process([command, "serve", *source, *ports, *PATIENT_LEASE], folder / "server.log")


@pytest.fixture
async def stage(chart, new_cluster, tmp_path, seed, longest_wait, first_commit):
    command = release.server_command(tmp_path / "old", first_commit) if first_commit else COMMAND
    folder = tmp_path / "old/charts/berth" if first_commit else CHART
    cluster = new_cluster()
    install_controller_crds(cluster)
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": DATA}})
    cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "worker-1"}})
    cluster.call("POST", runtime.RUNTIME.rpartition("/")[0], runtime.manifest(image="v1", replicas=PODS))
    for guard in ({"enabled": False}, {"timeout": longest_wait}):  # the first is a revision to roll back to
        rendered = chart.install(cluster.kubeconfig(), NAMESPACE, {"guard": guard}, folder=folder)
    write_server_files(rendered, tmp_path)
    server = server_of(command, cluster, tmp_path)

    with ExitStack() as stack:
        server.start()
        stack.callback(server.kill)
        replicas = stack.enter_context(guarding(cluster, rendered, tmp_path, command=command))
        stack.enter_context(controlling(cluster, "deployment", "replicaset", "garbage-collector", flags=OWN_ACCOUNTS))
        async with admin(cluster) as api, runtime.watched_pool(api) as pool:
            made = Stage(cluster, pool, server, replicas, Terminal(cluster, tmp_path), Random(seed), stack)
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


async def test_a_workflow_finishes_across_a_rollout(stage):
    kruntimes = stage.pool.kruntimes
    await kruntimes.create(workflow_run("ci", build=job(8, 1, 1, runtime=runtime.NAME)))
    await stage.until(lambda: stage.pool.running, runs=0)
    await stage.terminal.output(ROLL_OUT)
    await stage.until(lambda: not kruntimes.unfinished("WorkflowRun") or "v1" not in stage.pool.pods.values(), runs=0)
    assert kruntimes.phases("WorkflowRun") == {"ci": "Succeeded"}


async def drain(stage):
    await stage.terminal.output(DRAIN)


async def roll_out(stage):
    await stage.terminal.output(ROLL_OUT)
    while "v1" in stage.pool.pods.values():
        await stage.pool.step()


async def scale_down(stage):
    await stage.terminal.output(SHRINK)
    while len(stage.pool.pods) == PODS:
        await stage.pool.step()


async def upgrade_the_nodes(stage):
    """Each drain also restarts Berth, and one replica of the guard."""
    for number, replica in enumerate(stage.replicas, start=1):
        stage.pool.kubelets.node = f"worker-{number + 1}"
        stage.cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": stage.pool.kubelets.node}})
        draining = asyncio.create_task(stage.terminal.output(DRAIN.replace("worker-1", f"worker-{number}")))
        await asyncio.sleep(stage.rng.uniform(0, 5))
        for process in (stage.server, replica):
            await terminate(process)
            process.start()
        await draining


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "disrupt",
    [roll_out, *(pytest.param(each, marks=pytest.mark.slow) for each in (drain, scale_down, upgrade_the_nodes))],
)
async def test_no_task_session_or_workflow_fails_or_hangs(stage, disrupt):
    kruntimes = stage.pool.kruntimes
    submitting = asyncio.create_task(stage.submit_mixed_work())
    await stage.until(lambda: kruntimes.phases("WorkflowRun").get("ci-0") == "Succeeded", runs=0)
    await disrupt(stage)
    submitting.cancel()

    async with asyncio.timeout(120):
        await stage.until(lambda: not kruntimes.unfinished() and not kruntimes.unfinished("WorkflowRun"), runs=0)
    phases = kruntimes.phases() | kruntimes.phases("WorkflowRun")
    ends = {(name.partition("-")[0], phase) for name, phase in phases.items()}
    assert ends == {("task", "Succeeded"), ("ci", "Succeeded"), ("session", "Timeout")}  # a session ends by its lease
    assert not kruntimes.journal.missed_files


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("first_commit", ["4f93a3443"], ids=["0.13.0"])
async def test_an_upgrade_and_a_rollback_during_a_drain_fail_no_job(stage, tmp_path):
    kruntimes = stage.pool.kruntimes
    kruntimes.workflows.gap = 3  # a Pod looks idle for most of a job
    changes = [
        (f"helm upgrade berth {CHART} -n {NAMESPACE}", COMMAND),
        (f"helm rollback berth -n {NAMESPACE}", str(tmp_path / "old/berth-server")),
    ]
    for number, (helm, command) in enumerate(changes, start=1):
        jobs = {name: job(*[1] * 15, runtime=runtime.NAME) for name in "abc"}
        await kruntimes.create(workflow_run(f"ci-{number}", **jobs))
        await stage.until(lambda: stage.pool.running, runs=0)
        old_pods = set(stage.pool.pods)
        stage.pool.kubelets.node = f"worker-{number + 1}"
        stage.cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": stage.pool.kubelets.node}})
        draining = asyncio.create_task(stage.terminal.output(DRAIN.replace("worker-1", f"worker-{number}")))
        while not await stage.marked():
            await stage.pool.step()

        await stage.terminal.output(helm)
        await stage.replace_processes(command, tmp_path)
        await stage.until(draining.done, runs=0)
        draining.result()
        await stage.until(lambda: not kruntimes.unfinished("WorkflowRun") and len(stage.pool.ready) == PODS, runs=0)
        assert kruntimes.phases("WorkflowRun")[f"ci-{number}"] == "Succeeded"
        assert old_pods <= stage.pool.removed
    assert not kruntimes.journal.missed_files


async def test_a_replica_set_goes_on_after_it_has_deleted_an_idle_pod(stage):
    for replicas in (1, PODS):
        await stage.pool.api.send("PATCH", runtime.RUNTIME, {"spec": {"replicas": replicas}}, content_type=MERGE_PATCH)
        async with asyncio.timeout(120):  # a ReplicaSet that has missed a deletion stops for five minutes
            await stage.until(lambda replicas=replicas: len(stage.pool.pods) == replicas, runs=0)


async def test_a_released_pod_stops_no_drain_and_goes_only_with_the_guard(stage):
    """No hook runs in a rollback."""
    released = await stage.release_one()
    await stage.terminal.output("kubectl drain worker-1 --dry-run=server --timeout=60s")

    replicas = await stage.living() - {released}
    await stage.terminal.output(f"kubectl -n {DATA} delete deployment runtime-python --cascade=foreground --wait=false")
    await stage.until_gone(replicas)
    assert released in await stage.living()

    await stage.terminal.output(f"helm rollback berth 1 -n {NAMESPACE}")
    await stage.until_gone({released})


@pytest.mark.parametrize("removal", [TURN_OFF, UNINSTALL], ids=["turned off", "uninstalled"])
async def test_helm_removes_no_guard_that_empties_a_busy_pod_unless_told_to(stage, removal):
    released = await stage.release_one()
    objects = f"kubectl -n {NAMESPACE} get all,configmaps,validatingwebhookconfigurations,clusterroles -o name"
    before = await stage.terminal.output(objects)
    refused = await stage.terminal.run(removal)
    assert refused.returncode
    assert f"{DATA}/{released}. Try again when they have gone, or add --no-hooks" in refused.stderr
    assert await stage.terminal.output(objects) == before
    assert released in await stage.living()

    await stage.terminal.output(f"{removal} --no-hooks")
    assert NAME not in await stage.terminal.output(objects.replace("all,", "statefulsets,"))


@pytest.mark.parametrize("removal", [TURN_OFF, UNINSTALL], ids=["turned off", "uninstalled"])
@pytest.mark.parametrize("ending", ["the Pod has gone", "the guard is down"])
async def test_a_refused_removal_of_the_guard_can_be_repeated(stage, removal, ending):
    released = await stage.release_one()
    assert (await stage.terminal.run(removal)).returncode
    if ending == "the guard is down":
        for replica in stage.replicas:
            replica.kill()
    else:
        for run in stage.pool.running:
            await stage.pool.cancel(run)
        await stage.until(lambda: released in stage.pool.removed, runs=0)
    await stage.terminal.output(removal)


async def test_a_release_can_be_kept_after_a_refused_uninstall(stage):
    await stage.release_one()
    assert (await stage.terminal.run(UNINSTALL)).returncode
    await stage.terminal.output(f"helm rollback berth 2 -n {NAMESPACE}")
    assert "STATUS: deployed" in await stage.terminal.output(f"helm status berth -n {NAMESPACE}")


async def test_the_token_is_not_enough_to_have_a_pod_deleted(stage):
    configuration = stage.cluster.call("GET", f"{CONFIGURATIONS}/{NAME}")
    url = f"https://127.0.0.1:{stage.replicas[0].port}{configuration['webhooks'][0]['clientConfig']['service']['path']}"
    request = {"uid": "1", "operation": "DELETE", "resource": {"resource": "pods"}, "namespace": DATA}
    request["userInfo"] = {"username": "system:serviceaccount:kube-system:replicaset-controller"}
    async with aiohttp.ClientSession() as http:
        for pod in stage.pool.pods:
            answer = await http.post(url, json={"request": request | {"name": pod}}, ssl=False)
            assert "has no ReplicaSet with more Pods" in await answer.text()
    assert not await stage.marked()


async def test_a_pod_that_a_budget_keeps_is_not_closed(stage):
    await stage.fill_for_good()
    pod = min(stage.pool.pods)
    await stage.terminal.output(f"kubectl -n {DATA} create pdb all --selector runtime=python --min-available {PODS}")
    with pytest.raises(ThrottledError, match=r"guard\.berth\.dev.* disruption budget"):
        await stage.evict(pod)
    assert not await stage.marked()

    await stage.terminal.output(f"kubectl -n {DATA} delete pdb all")
    with pytest.raises(ThrottledError, match="still has 1 Run"):
        await stage.evict(pod)


async def test_no_busy_pod_passes_when_200_are_evicted_at_once(stage):
    api = stage.pool.api
    names = [f"runtime-many-{number}" for number in range(200)]
    for name in names:  # in another namespace than the played kruntimes
        metadata = {"namespace": "default", "name": name}
        labels = {"runtime": "many", "app": "kruntimes-many", "pod-template-hash": "h"}
        spec = {"nodeName": "worker-1", "containers": [{"name": "c", "image": "c"}]}
        await api.send("POST", path_of("Pod", "default"), {"metadata": metadata | {"labels": labels}, "spec": spec})
        await api.patch("Pod", "default", name, {"status": {"phase": "Running"}})
        await api.create(task(name, "sleep 1", runtime="many") | {"metadata": metadata})
        await api.patch("Run", "default", name, {"status": {"phase": "Running", "assignedPod": name}})

    # Berth's own client gives up a connection after five seconds, and 200 handshakes on a busy machine take longer.
    connector = aiohttp.TCPConnector(limit=0, ssl=False)
    headers = {"Authorization": f"Bearer {stage.cluster.tokens['admin']}"}
    patience = aiohttp.ClientTimeout(total=None)
    async with aiohttp.ClientSession(stage.cluster.url, connector=connector, headers=headers, timeout=patience) as http:

        async def evict(name):
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            answer = await http.post(path_of("Pod", "default", name) + "/eviction", json=eviction)
            return answer.status, "still has 1 Run" in await answer.text()

        assert Counter(await asyncio.gather(*map(evict, names))) == {(429, True): len(names)}


@pytest.mark.parametrize("longest_wait", ["3s"])
async def test_a_run_beyond_the_timeout_is_lost_and_reported_once(stage):
    await stage.fill_for_good()
    pod = min(stage.pool.pods)
    with pytest.raises(ThrottledError, match=r"still has 1 Run: endless-\d\. .* or in [23]s"):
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

    assert await state_in_doctor(stage, "default") == "ok"  # as another release of Berth sees this guard
    states = [await state_in_doctor(stage)]
    for replica in stage.replicas:
        replica.kill()
        states.append(await state_in_doctor(stage))
    assert states == ["ok", "warning", "failed"]
    await stage.evict(second)


async def state_in_doctor(stage, lease_namespace=NAMESPACE):
    stage.cluster.tokens["server"] = account_token(stage.cluster, "berth")
    user = "server" if lease_namespace == NAMESPACE else "admin"
    settings = Settings(kubeconfig=str(stage.cluster.kubeconfig(user)), lease_namespace=lease_namespace)
    (finding,) = [finding async for finding in examine(settings, Config()) if finding.check == "guard"]
    assert ("which right it lacks" in finding.remedy) == ("gets no answer" in finding.says)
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

    while "WaitingForRuns" not in [event["reason"] for event in await events_of(api, DATA)]:
        await stage.pool.step()  # until the guard's watch shows the mark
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

        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "web"}}
        with pytest.raises(KubeError, match="only in a dry run"):
            await api.send("POST", path_of("Pod", "default", "web") + "/eviction", eviction)
        await api.send("POST", path_of("Pod", "default", "web") + "/eviction?dryRun=All", eviction)
        assert "deletionTimestamp" not in (await api.get("Pod", "default", "web"))["metadata"]

        containers = (await stage.pool.api.get("Pod", DATA, min(stage.pool.pods)))["spec"]["containers"]
        other_image = {"spec": {"containers": [each | {"image": "other"} for each in containers]}}
        with pytest.raises(KubeError, match="only the metadata"):
            await api.patch("Pod", DATA, min(stage.pool.pods), other_image, status=False)
        with pytest.raises(KubeError, match="cannot patch"):
            await api.patch("Pod", DATA, min(stage.pool.pods), {"status": {"phase": "Failed"}})
