"""Startup: missing rights, missing APIs, the initial lists, and the `serve` command."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trustme
import yaml

from berth_server.config.file import Config
from berth_server.config.loading import parse_config
from berth_server.kube.client import sessions
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.informer import endpoint
from berth_server.objects.decode import version_of
from testkit.calls.listing import listed
from testkit.cluster.api import JSON, WritableKubernetesStore, admin
from testkit.cluster.berth import Berth, built, serving, until
from testkit.cluster.kruntimes import add_pod, in_parallel, run_manifest
from testkit.cluster.processes import CRDS, Cluster, install
from testkit.cluster.proxy import Request, passing, proxying
from testkit.e2e.process import Process

pytestmark = pytest.mark.cluster


@asynccontextmanager
async def starting(path: Path, config: Config | None = None) -> AsyncIterator[tuple[Berth, "asyncio.Task[None]"]]:
    """Start Berth in a background task, for cases in which startup blocks."""
    async with built(path, config) as berth:
        task = asyncio.create_task(berth.service.start())
        try:
            yield berth, task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await berth.service.stop()


def said(berth: Berth, part: str) -> list[str]:
    texts = (text for line, values in berth.log.lines for text in (line, values.get("reason", "")))
    return [text for text in texts if part in text]


async def test_rights_that_lack(shared_cluster: Cluster) -> None:
    """Berth logs the API server's error once, and finishes starting as soon as the right is granted."""
    role: JSON = {"kind": "ClusterRole", "name": "cluster-admin", "apiGroup": "rbac.authorization.k8s.io"}
    binding = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "nobody"},
        "roleRef": role,
        "subjects": [{"kind": "User", "name": "nobody", "apiGroup": "rbac.authorization.k8s.io"}],
    }
    bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
    async with admin(shared_cluster) as api, starting(shared_cluster.kubeconfig("nobody")) as (berth, started):
        forbidden = 'User "nobody" cannot list resource "nodes"'
        await until(lambda: bool(said(berth, forbidden)), "it says so")
        await asyncio.sleep(1)
        assert len(said(berth, forbidden)) == 1
        assert not berth.service.ingest.synced
        await api.send("POST", bindings, binding)
        try:
            await asyncio.wait_for(started, 60)
        finally:
            await api.send("DELETE", f"{bindings}/nobody")
        assert berth.service.ingest.synced


async def test_a_server_that_is_not_trusted(
    shared_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Berth logs the untrusted certificate and the cause once, and finishes starting when the CA file is fixed."""
    monkeypatch.setattr(sessions, "_RENEW_PAUSE_SECONDS", 0.1)
    authority, path = tmp_path / "ca.crt", shared_cluster.kubeconfig()
    authority.write_bytes(trustme.CA().cert_pem.bytes())
    content = yaml.safe_load(path.read_text())
    content["clusters"][0]["cluster"] = {"server": shared_cluster.url, "certificate-authority": str(authority)}
    path.write_text(yaml.safe_dump(content))
    line = (
        f"no connection to {shared_cluster.url}: its certificate is not trusted by context test in {path}: "
        "self-signed certificate in certificate chain"
    )
    async with admin(shared_cluster) as api, starting(path) as (berth, started):
        await until(lambda: bool(said(berth, line)), "it says so")
        await asyncio.sleep(1)
        assert said(berth, "certificate") == [line]
        assert not berth.service.ingest.synced
        authority.write_bytes(shared_cluster.certificate.read_bytes())
        await asyncio.wait_for(started, 60)
        namespace = await api.new_namespace()
        created = await api.create(run_manifest(namespace, "a"))
        await until(lambda: created["metadata"]["uid"] in berth.service.state.items, "the Run is seen")
        await api.clear(namespace)


async def test_a_required_kind_that_is_not_there_yet(bare_cluster: Cluster) -> None:
    """With `kinds.run.mode: schedule`, Berth logs the missing CRD once and is ready as soon as it is installed."""
    config = Config(run_mode="schedule")
    async with admin(bare_cluster) as api, starting(bare_cluster.kubeconfig(), config) as (berth, started):
        line = "the API server has no runs.kruntimes.io of kruntimes.io/v1alpha1: waiting until its CRD is installed"
        await until(lambda: bool(said(berth, line)), "it says so")
        await asyncio.sleep(1)
        assert [text for text in said(berth, "runs.kruntimes.io") if "workflowruns" not in text] == [line]
        assert not berth.service.ingest.synced
        install(bare_cluster, CRDS / "runs.yaml")
        await asyncio.wait_for(started, 60)
        assert berth.service.ingest.synced
        namespace = await api.new_namespace()
        created = await api.create(run_manifest(namespace, "a"))
        await until(lambda: created["metadata"]["uid"] in berth.service.state.items, "the Run is seen")


async def test_lists_come_in_pages(shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A paginated list is a consistent snapshot, even if objects change between pages."""
    monkeypatch.setattr(endpoint, "PAGE", 3)
    async with admin(shared_cluster) as api, proxying(shared_cluster) as proxy:
        namespace = await api.new_namespace()
        await in_parallel(api.create(run_manifest(namespace, f"r{index}")) for index in range(10))
        asked: list[Request] = []

        def is_list(request: Request) -> bool:
            return "limit=3" in request.target

        async def between(exchange: object) -> None:
            await api.create(run_manifest(namespace, f"late{len(asked)}"))
            asked.append(proxy.seen[-1])
            await passing(exchange)  # type: ignore[arg-type]

        proxy.on(is_list, between, times=100)
        async with Connection(Source(str(shared_cluster.kubeconfig(server=proxy.url))), "berth-tests") as connection:
            listing = await listed(WritableKubernetesStore(connection), "Run")
        names = [each.metadata.name for each in listing.resources if each.metadata.namespace == namespace]
        assert sorted(names) == sorted(["late0", *(f"r{index}" for index in range(10))])
        assert all(version_of(each) <= listing.version for each in listing.resources)
        assert len(asked) >= 4
        await api.clear(namespace)


async def test_of_namespaces_only_the_metadata_is_asked_for(shared_cluster: Cluster) -> None:
    """The list and the watch fetch only metadata."""
    config = parse_config("kinds: {pod: {mode: read}}")
    async with admin(shared_cluster) as api, proxying(shared_cluster) as proxy:
        proxy.on(lambda request: "/v1/namespaces?" in request.target, passing, times=2)
        async with serving(shared_cluster.kubeconfig(server=proxy.url), config=config) as berth:
            namespace = await api.new_namespace()
            related = berth.service.state.related
            await until(lambda: ("Pod", "Namespace", "", namespace) in related, "the namespace is seen")
        assert [b"as=PartialObjectMetadata" in request.head for request in proxy.seen] == [True, True]


async def test_the_command(shared_cluster: Cluster) -> None:
    """`berth-server serve --cluster kubernetes` places a Run and exits cleanly on SIGTERM."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        flags = ("--cluster", "kubernetes", "--kubeconfig", str(shared_cluster.kubeconfig()), "--log-format", "json")
        process = Process(*flags, "--listen", "127.0.0.1:0", "--metrics-listen", "off")
        try:
            await asyncio.to_thread(process.until_serving)
            await add_pod(api, namespace, "p", {"runs": 1})
            await api.create(run_manifest(namespace, "a"))
            async with asyncio.timeout(60):
                while (await api.get("Run", namespace, "a")).get("status", {}).get("phase") != "Scheduled":
                    await asyncio.sleep(0.05)
            process.signal(signal.SIGTERM)
            assert await asyncio.to_thread(process.exit_code) == 0
        finally:
            process.close()
        await api.clear(namespace)
