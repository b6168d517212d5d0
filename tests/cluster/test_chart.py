"""Tests the chart on a real API server: every object is accepted, and the RBAC rules suffice for the server."""

import asyncio
import base64
import json
import os
import subprocess
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
import yaml
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub

from berth_server.api.ports import ConflictError
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.exchange import Response
from berth_server.kube.election.election import LeaseRecord
from berth_server.kube.election.lease import LeaseClient
from testkit.chart.binaries import Binaries
from testkit.chart.installed import NAMESPACE, account_token, server_kubeconfig
from testkit.chart.rendering import Chart
from testkit.cluster.api import Api, admin
from testkit.cluster.berth import until
from testkit.cluster.creating import DEFAULT_PODS, add_pod
from testkit.cluster.processes import Cluster
from testkit.e2e.process import ANY_PORT, COMMAND, environment, process
from testkit.programs.ports import free_port

pytestmark = pytest.mark.cluster
MORE = {
    "strategy": {"type": "Recreate"},
    "socket": {"enabled": True},
    "networkPolicy": {"enabled": True},
    "grafanaDashboard": {"enabled": True},
    "kinds": {"pod": {"mode": "schedule"}},
    "acceptSharedNodes": True,
}


@pytest.mark.parametrize("values", [pytest.param({}, id="defaults"), pytest.param(MORE, id="more")])
async def test_the_api_server_takes_every_object(
    shared_cluster: Cluster, tools: Binaries, chart: Chart, values: dict[str, object], tmp_path: Path
) -> None:
    """Uses a server-side dry run with strict validation, so unknown fields are errors."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        rendered = chart.render(values, namespace)
        file = tmp_path / "rendered.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": rendered.objects}))
        process = await asyncio.create_subprocess_exec(
            *(str(tools.kubectl), "--kubeconfig", str(shared_cluster.kubeconfig())),
            *("apply", "--dry-run=server", "--validate=strict", "-f", str(file)),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        said, wrong = await process.communicate()
        await api.clear(namespace)
    assert process.returncode == 0, wrong.decode()
    assert len(said.decode().splitlines()) == len(rendered.objects)
    assert yaml.safe_load(rendered.config)["leaseNamespace"] == namespace


@pytest.mark.parametrize(
    ("values", "want_hook"),
    [
        pytest.param({}, True, id="its own Lease"),
        pytest.param({"role": "reader"}, False, id="readers write no Lease"),
        pytest.param({"leaderElection": {"leaseName": "theirs"}}, False, id="a shared Lease stays"),
    ],
)
def test_helm_deletes_only_the_lease_of_the_release(shared_cluster, chart, values, want_hook):
    flags = ("--dry-run=server", "--kubeconfig", str(shared_cluster.kubeconfig()))
    assert bool(chart.render(values, flags=flags, operator=False).all("Lease")) is want_hook


# --- helm install on a cluster without CRDs. No kubelet runs, so the tests start what the Pods would. ----------------

LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/berth"
FLOW_CONTROL = "/apis/flowcontrol.apiserver.k8s.io/v1"


@pytest.mark.parametrize("release", ["1.38", "1.34"])
def test_a_default_install_explains_pods_and_binds_none(bare_cluster_of, release, chart, tmp_path):
    """The server has the chart's configuration, certificate and account. The caller is the chart's viewer."""
    cluster = bare_cluster_of(release)
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE)
    assert rendered["Lease"]["metadata"]["annotations"]["helm.sh/hook"] == "post-delete"
    resources = {"cpu": "4", "memory": "8Gi", "pods": "110"}
    status = {"allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]}
    node = cluster.call("POST", "/api/v1/nodes", {"metadata": {"name": "node"}, "status": status})
    cluster.call("PUT", "/api/v1/nodes/node", node | {"spec": {}})  # removes the not-ready taint
    add_pod(cluster, "large", "default-scheduler", "64")
    add_pod(cluster, "ours", "berth", "1")

    for name, data in rendered.named("Secret", "berth-tls")["data"].items():
        (tmp_path / name).write_bytes(base64.b64decode(data))
    (tmp_path / "berth.yaml").write_text(rendered.config.replace("/etc/berth/tls", str(tmp_path)))
    (tmp_path / "token").write_text(account_token(cluster, rendered["Pod"]["spec"]["serviceAccountName"], "berth"))
    flags = ("--config", str(tmp_path / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, tmp_path))
    health = f"127.0.0.1:{free_port()}"
    with process(*flags, "--listen", ANY_PORT, "--health-listen", health, "--metrics-listen", "off") as server:
        variables = environment() | {
            "PATH": f"{Path(COMMAND).parent}{os.pathsep}{os.defpath}",
            "BERTH_SERVER": server.until_serving(),
            "BERTH_CA_FILE": str(tmp_path / "ca.crt"),
            "BERTH_TOKEN_FILE": str(tmp_path / "token"),
        }
        server.until("leading")
        with grpc.insecure_channel(health) as channel:
            probe = HealthCheckRequest(service=rendered.container["readinessProbe"]["grpc"]["service"])
            assert HealthStub(channel).Check(probe, timeout=60).status == HealthCheckResponse.SERVING

        def run(*command):
            done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)
            assert (done.returncode, done.stderr) == (0, ""), done.stdout
            return done.stdout

        assert "cpu" in run("berth", "why", "pod/large", "--namespace", "default")
        assert "would fit on node" in run("berth", "why", "pod/ours", "--namespace", "default")
        run(*rendered["Pod"]["spec"]["containers"][0]["command"])
    assert [pod["spec"].get("nodeName") for pod in cluster.call("GET", DEFAULT_PODS)["items"]] == [None, None]
    assert not [line for line in server.said if "forbidden" in line]


def record_responses(monkeypatch):
    """Return a list that receives the method, status code and priority level UID of each request."""
    sent, headers_seen = [], ContextVar("headers")
    request, response_of = Connection.request, Response.of

    def keep_headers(code, body, headers):
        headers_seen.set(headers)
        return response_of(code, body, headers)

    async def record(self, method, path, **options):
        response = await request(self, method, path, **options)
        sent.append((method, response.code, headers_seen.get()["X-Kubernetes-PF-PriorityLevel-UID"]))
        return response

    monkeypatch.setattr(Response, "of", keep_headers)
    monkeypatch.setattr(Connection, "request", record)
    return sent


async def test_renewals_have_another_priority_level_than_binds(bare_cluster, chart, tmp_path, monkeypatch):
    cluster = bare_cluster
    chart.install(cluster.kubeconfig(), NAMESPACE, {"kinds": {"pod": {"mode": "schedule"}}, "acceptSharedNodes": True})
    add_pod(cluster, "ours", "berth", "1")
    levels = cluster.call("GET", f"{FLOW_CONTROL}/prioritylevelconfigurations")["items"]
    level_of = {each["metadata"]["uid"]: each["metadata"]["name"] for each in levels}
    schemas = [f"{FLOW_CONTROL}/flowschemas/berth-{name}" for name in ("lease", "scheduler")]
    await until(lambda: all(cluster.call("GET", path)["status"] for path in schemas), "they are in force")
    path = server_kubeconfig(cluster, tmp_path)
    recorded = record_responses(monkeypatch)

    async with Connection(Source(path), "berth-tests") as connection:

        def take_requests():
            sent = [(method, code, level_of[uid]) for method, code, uid in recorded]
            recorded.clear()
            return sent

        async def renewals():
            """Renew twice, and return the requests. Each must be in the priority level of leader election."""
            record = await lease.read(10)
            for _ in range(2):
                record = await lease.write(replace(record, transitions=record.transitions + 1), record.version, 10)
            sent = take_requests()
            assert {level for _, _, level in sent} == {"leader-election"}
            return [f"{method} {code}" for method, code, _ in sent if method != "GET"]

        binding = {"metadata": {"name": "ours"}, "target": {"name": "node"}}
        await Api(connection).send("POST", f"{DEFAULT_PODS}/ours/binding", binding)
        assert take_requests() == [("POST", 201, "workload-high")]

        lease, stamp = LeaseClient(connection, NAMESPACE, "berth"), "2026-01-01T00:00:00.000000Z"
        await lease.write(LeaseRecord(holder="me", duration=15, renewed=stamp, acquired=stamp), "", 10)
        stored = cluster.call("GET", LEASE)
        theirs = {"labels": {"a": "b"}, "annotations": {"c": "d"}}
        cluster.call("PUT", LEASE, stored | {"metadata": stored["metadata"] | theirs})
        assert await renewals() == ["POST 201", "PUT 200", "PUT 200"]
        assert theirs.items() <= cluster.call("GET", LEASE)["metadata"].items()

        record = await lease.read(10)
        cluster.call("DELETE", LEASE)
        with pytest.raises(ConflictError):
            await lease.write(record, record.version, 10)
        assert await lease.read(10) is None
