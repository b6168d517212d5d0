"""The guard keeps its own certificate and token, whichever tool deploys it, and may change nothing else."""

import asyncio
import base64
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

import pytest

from berth_server.api.ports import KubeError, ThrottledError
from berth_server.app.doctor import examine
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.guard.credentials import generate
from berth_server.kube.client.connection import MERGE_PATCH
from testkit import release
from testkit.chart.installed import NAMESPACE, account_token
from testkit.chart.rendering import CHART
from testkit.cluster.admission import CONFIGURATIONS
from testkit.cluster.api import admin, connected, path_of
from testkit.cluster.guard import NAME, SECRET, guarding
from testkit.cluster.polling import eventually
from testkit.cluster.terminal import Terminal
from testkit.kruntimes.manifests import task

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
WEBHOOKS = f"{CONFIGURATIONS}/{NAME}"
POD = "runtime-py-1"
RENDER = f"helm template berth {CHART} -n {NAMESPACE} --set guard.enabled=true --no-hooks"
UPGRADE = f"helm upgrade --install berth {CHART} -n {NAMESPACE}"
JSON_PATCH = "application/json-patch+json"


class Stage:
    """A cluster with a Runtime Pod that runs a task."""

    def __init__(self, cluster, api, folder, stack):
        self.cluster = cluster
        self.api = api
        self.terminal = Terminal(cluster, folder)
        self._folder = folder
        self._stack = stack

    async def start_guard(self):
        deployed = await self.api.send("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{NAME}")
        self.replicas = self._stack.enter_context(guarding(self.cluster, {"StatefulSet": deployed}, self._folder))
        await self.until_guarded()

    async def until_guarded(self):
        """Wait until both replicas refuse the probe of `doctor`."""
        leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases?dryRun=All"
        for replica in self.replicas:
            probe = {"metadata": {"name": "probe", "labels": {"berth.dev/probe": replica.name}}}
            with pytest.raises(ThrottledError):  # noqa: PT012
                while await self.api.send("POST", leases, probe):
                    await asyncio.sleep(0.05)

    async def evict(self):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": POD}}
        await self.api.send("POST", path_of("Pod", "default", POD) + "/eviction", eviction)

    async def evict_in_vain(self):
        with pytest.raises(ThrottledError, match="still has 1 Run"):
            await self.evict()

    async def drain_during(self, script):
        running = asyncio.create_task(self.terminal.output(script))
        while not running.done():
            await self.evict_in_vain()
            await asyncio.sleep(0.05)
        await running
        await self.evict_in_vain()

    def credentials(self):
        clients = [each["clientConfig"] for each in self.cluster.call("GET", WEBHOOKS)["webhooks"]]
        return {(each.get("caBundle"), each["service"].get("path")) for each in clients}


@pytest.fixture
async def stage(new_cluster, tmp_path):
    cluster = new_cluster()
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    async with admin(cluster) as api:
        metadata = {"name": POD, "labels": {"runtime": "py", "app": "kruntimes-py", "pod-template-hash": "h"}}
        spec = {"nodeName": "worker", "containers": [{"name": "c", "image": "c"}]}
        await api.send("POST", path_of("Pod", "default"), {"metadata": metadata, "spec": spec})
        await api.patch("Pod", "default", POD, {"status": {"phase": "Running"}})
        await api.create(task("a", "sleep 1", runtime="py") | {"metadata": {"namespace": "default", "name": "a"}})
        await api.patch("Run", "default", "a", {"status": {"phase": "Running", "assignedPod": POD}})
        with ExitStack() as stack:
            yield Stage(cluster, api, tmp_path, stack)


@pytest.mark.parametrize(
    "deploy",
    [
        pytest.param(f"{RENDER} | kubectl apply -f -", id="kubectl apply"),
        pytest.param(f"{RENDER} | kubectl apply --server-side -f -", id="server-side"),
        pytest.param(UPGRADE, id="helm upgrade"),
    ],
)
async def test_a_busy_pod_is_protected_throughout_repeated_syncs(stage, deploy):
    await stage.terminal.output(deploy)
    await stage.start_guard()
    before = stage.credentials()
    await stage.drain_during(f"{deploy}; {deploy}")
    assert stage.credentials() == before
    assert sum(replica.log.read_text().count("generated a certificate") for replica in stage.replicas) == 1


async def come_from_0_12_0(stage, folder):
    """Install the release in whose chart Helm generated the credentials, and the one after it."""
    for commit in ("2be7dc8d", "4f93a3443"):
        release.export(folder / commit, "charts/berth", commit=commit)
        await stage.terminal.output(UPGRADE.replace(str(CHART), f"{commit}/charts/berth"))
    await stage.start_guard()


async def test_helm_keeps_the_credentials_that_it_has_generated(stage, tmp_path):
    await come_from_0_12_0(stage, tmp_path)
    before = stage.credentials()
    await stage.drain_during(f"{UPGRADE}; {UPGRADE}; helm rollback berth 2 -n {NAMESPACE}")
    assert stage.credentials() == before
    assert not any("generated a certificate" in replica.log.read_text() for replica in stage.replicas)


async def test_helm_can_upgrade_after_new_credentials_and_a_rollback(stage, tmp_path):
    await come_from_0_12_0(stage, tmp_path)
    before = stage.credentials()
    await stage.terminal.output(f"kubectl delete --raw {SECRET}; {UPGRADE}")
    await eventually(stage.api, WEBHOOKS, lambda _: stage.credentials() not in (before, {(None, None)}))
    await stage.terminal.run(f"helm rollback berth 1 -n {NAMESPACE}")  # Helm 4 stops halfway, at a conflict
    await stage.terminal.output(UPGRADE)
    await stage.until_guarded()
    await stage.evict_in_vain()


async def test_a_certificate_for_other_names_is_replaced(stage):
    await stage.terminal.output(UPGRADE)
    data = generate({f"{NAME}-{number}.elsewhere.svc" for number in (0, 1)}, datetime.now(UTC))
    encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
    await stage.api.send("PATCH", SECRET, {"data": encoded}, content_type=MERGE_PATCH)
    await stage.start_guard()
    await stage.evict_in_vain()


@pytest.mark.parametrize("is_running", [False, True], ids=["from the start", "later"])
async def test_without_the_right_on_workflow_runs_it_protects_tasks_and_says_so(stage, is_running):
    await stage.terminal.output(UPGRADE)
    if is_running:
        await stage.start_guard()
    role = f"/apis/rbac.authorization.k8s.io/v1/clusterroles/{NAME}"
    await stage.api.send("PATCH", role, put("/rules/3/resources", ["runs"]), content_type=JSON_PATCH)
    if not is_running:
        await stage.start_guard()

    lack = "cannot list workflowruns.kruntimes.io, so the guard lets a Pod go between two steps"
    await eventually(stage.api, role, lambda _: all(lack in each.log.read_text() for each in stage.replicas))
    findings = examine(Settings(kubeconfig=str(stage.cluster.kubeconfig())), Config())
    warnings = [each.says async for each in findings if (each.check, each.state.value) == ("guard", "warning")]
    assert "may not list workflowruns" in warnings[0]
    await stage.evict_in_vain()

    await stage.api.patch("Run", "default", "a", {"status": {"phase": "Succeeded"}})
    while True:
        with suppress(ThrottledError):
            await stage.evict()
            break


async def test_lost_credentials_are_replaced(stage):
    await stage.terminal.output(UPGRADE)
    await stage.start_guard()
    seen = stage.credentials()

    await stage.drain_during(f"kubectl delete --raw {SECRET}")
    damage = f"""kubectl -n {NAMESPACE} patch secret {NAME}-credentials -p '{{"data": {{"tls.key": "eA=="}}}}'"""
    replace = f"{RENDER} --show-only templates/guard-webhooks.yaml | kubectl replace -f -"
    for script in (UPGRADE, damage, replace):
        await stage.terminal.output(script)
        secret = await eventually(stage.api, SECRET, lambda found: len(found.get("data", {}).get("tls.key", "")) > 4)
        assert secret["data"]["ca.crt"] not in dict(seen)
        current = secret["data"]["ca.crt"], "/" + base64.b64decode(secret["data"]["token"]).decode()
        await eventually(stage.api, WEBHOOKS, lambda _, current=current: stage.credentials() == {current})
        seen.add(current)
        await stage.until_guarded()
        await stage.evict_in_vain()


def put(path, value):
    return [{"op": "add", "path": path, "value": value}]


OF_METADATA = [
    put("/metadata/labels/a", "b"),
    put("/metadata/annotations", {"a": "b"}),
    put("/metadata/finalizers", ["example.com/a"]),
    put("/metadata/ownerReferences", [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "a"}]),
]
OF_WEBHOOKS = [
    put("/webhooks/1/name", "other.example.com"),
    put("/webhooks/1/rules/0/resources", ["secrets"]),
    put("/webhooks/1/failurePolicy", "Fail"),
    put("/webhooks/1/matchPolicy", "Exact"),
    put("/webhooks/1/sideEffects", "None"),
    put("/webhooks/1/timeoutSeconds", 30),
    put("/webhooks/1/admissionReviewVersions", ["v1beta1"]),
    put("/webhooks/1/objectSelector", {}),
    put("/webhooks/3/namespaceSelector", {}),
    put("/webhooks/1/clientConfig", {"url": "https://127.0.0.1:1/"}),
    put("/webhooks/1/clientConfig/service/name", "other"),
    put("/webhooks/1/clientConfig/service/namespace", "other"),
    put("/webhooks/1/clientConfig/service/port", 1),
    put("/webhooks/1/clientConfig/service/path", "/a/b"),
    [{"op": "remove", "path": "/webhooks/1/matchConditions"}],
    [{"op": "remove", "path": "/webhooks/1"}],
    [{"op": "remove", "path": "/webhooks"}],
    [{"op": "copy", "from": "/webhooks/1", "path": "/webhooks/-"}, *put("/webhooks/-1/name", "more.example.com")],
]


@pytest.mark.parametrize("version", ["1.38", "1.34"])
async def test_the_account_may_change_only_its_certificate_and_token(bare_cluster_of, chart, version):
    cluster = bare_cluster_of(version)
    chart.install(cluster.kubeconfig(), NAMESPACE, {"guard": {"enabled": True}})
    cluster.tokens["guard"] = account_token(cluster, NAME)
    async with connected(cluster.kubeconfig("guard")) as api:

        async def refusal(path, change, content_type=JSON_PATCH):
            try:
                await api.send("PATCH", f"{path}?dryRun=All&fieldManager=test", change, content_type=content_type)
            except KubeError as error:
                return str(error)
            return ""

        while not await refusal(SECRET, OF_METADATA[0]):  # a new policy takes a second
            await asyncio.sleep(0.1)
        for change in (*OF_METADATA, *OF_WEBHOOKS):
            assert f"Policy '{NAME}-credentials'" in await refusal(WEBHOOKS, change), change
        for change in (*OF_METADATA, put("/immutable", value=True)):
            assert "may change only" in await refusal(SECRET, change), change

        first, *_ = cluster.call("GET", WEBHOOKS)["webhooks"]
        head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        applied = head | {"metadata": {"name": NAME}, "webhooks": [first | {"name": "more.example.com"}]}
        for content_type in ("application/apply-patch+yaml", MERGE_PATCH):
            assert "may change only" in await refusal(WEBHOOKS, applied, content_type)

        assert not await refusal(WEBHOOKS, put("/webhooks/1/clientConfig/service/path", "/a"))
        assert not await refusal(SECRET, put("/data", {"token": "eA=="}))
        assert "cannot patch" in await refusal(f"{CONFIGURATIONS}/other", [])
        assert "cannot patch" in await refusal(SECRET.replace(f"{NAME}-credentials", "berth-tls"), [])

        cluster.call("DELETE", WEBHOOKS)
        assert "forbidden" in await refusal(WEBHOOKS, applied, "application/apply-patch+yaml")
