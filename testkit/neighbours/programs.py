"""Installs and runs Kueue, Karpenter and operators on a test API server. Call these on the main thread."""

import json
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trustme
import yaml

from testkit.cluster.api import JSON
from testkit.cluster.processes import Cluster, Process, install, install_crd
from testkit.groups.declared_gangs import COSCHEDULING, VOLCANO, crd_of
from testkit.neighbours.binaries import OPERATORS, TOOLS
from testkit.programs.needs import skip
from testkit.programs.ports import free_port

KUEUE_API: Final = "kueue.x-k8s.io/v1beta2"
KARPENTER_APIS: Final = ("karpenter.sh/v1", "karpenter.kwok.sh/v1alpha1")


@dataclass(frozen=True)
class Operator:
    """An operator of sigs.k8s.io, with the configuration that it needs for the tests."""

    project: str
    program: str
    api: str
    config: JSON


JOB_SET: Final = Operator("jobset", "jobset", "jobset.x-k8s.io/v1alpha2", {"featureGates": {"ElasticJobSet": True}})
LEADER_WORKER_SET: Final = Operator(
    "lws", "cmd", "leaderworkerset.x-k8s.io/v1", {"gangSchedulingManagement": {"schedulerProvider": "volcano"}}
)


@contextmanager
def operating(cluster: Cluster, operator: Operator) -> Iterator[None]:
    """Run an operator, with its webhooks for its own kind and for Pods."""
    folder, port, health = OPERATORS.require(), free_port(), free_port()
    manifests = folder / "sigs.k8s.io" / operator.project
    install_crd(cluster, crd_of(VOLCANO, has_status=False))
    for path in manifests.glob("*.x-k8s.io_*.yaml"):
        install_crd(cluster, yaml.load(path.read_text(), yaml.CSafeLoader))
    client = _serve_tls(cluster.folder, port)
    _register_webhooks(cluster, manifests / "manifests.yaml", client, "", operator.api.partition("/")[0])
    config = {
        "apiVersion": f"config.{operator.project}.x-k8s.io/v1alpha1",
        **_manager_config(cluster, port, health),
        "internalCertManagement": {"enable": False},
        **operator.config,
    }
    path = cluster.folder / f"{operator.project}.json"
    path.write_text(json.dumps(config))
    with _running(cluster, folder / operator.program, (f"--config={path}",), health):
        yield


@contextmanager
def karpenter(cluster: Cluster, *more_flags: str) -> Iterator[None]:
    """Run Karpenter. It creates Nodes, which the caller must make Ready."""
    folder, health = TOOLS.require(), free_port()
    _require_own_network("Karpenter listens on all addresses")
    for crd in (*folder.glob("karpenter.*.yaml"), *folder.glob("autoscaling.*.yaml")):
        install(cluster, crd)
    flags = ("--disable-leader-election", f"--health-probe-port={health}", f"--metrics-port={free_port()}")
    with _running(cluster, folder / "kwok", (*flags, *more_flags), health):
        yield


@contextmanager
def kuberay(cluster: Cluster, *flags: str) -> Iterator[None]:
    """Run KubeRay. The PodGroups of its batch schedulers are installed too."""
    folder, health = OPERATORS.require(), free_port()
    _require_own_network("KubeRay calls the dashboard of each Ray cluster")
    for source in (COSCHEDULING, VOLCANO):
        install_crd(cluster, crd_of(source, has_status=False))
    for path in (folder / "github.com/ray-project/kuberay/ray-operator").glob("*.yaml"):
        install_crd(cluster, yaml.load(path.read_text(), yaml.CSafeLoader))
    quiet = ("--enable-leader-election=false", "--metrics-addr=0", f"--health-probe-bind-address=127.0.0.1:{health}")
    with _running(cluster, folder / "ray-operator", (*quiet, *flags), health):
        yield


@contextmanager
def kueue(cluster: Cluster, *, with_pods: bool = False) -> Iterator[None]:
    """Run Kueue for Jobs, with its webhooks. `with_pods` adds the other built-in kinds, as a default install does."""
    api_groups, frameworks = (("", "apps"), ("pod", "deployment", "statefulset")) if with_pods else ((), ())
    folder, port, health = TOOLS.require(), free_port(), free_port()
    client = _serve_tls(cluster.folder, port)
    for path in folder.glob("kueue.*.yaml"):
        crd = yaml.load(path.read_text(), yaml.CSafeLoader)
        crd["spec"]["versions"] = [version for version in crd["spec"]["versions"] if version["storage"]]
        # One version needs no conversion, but Kueue does not start before it has put its authority there.
        webhook = {"clientConfig": client, "conversionReviewVersions": ["v1"]}
        crd["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
        install_crd(cluster, crd)
    cluster.call("POST", "/api/v1/namespaces/kube-system/secrets", {"metadata": {"name": "kueue-webhook-server-cert"}})
    _register_webhooks(cluster, folder / "manifests.yaml", client, "batch", "kueue.x-k8s.io", *api_groups)
    config = {
        "apiVersion": f"config.{KUEUE_API}",
        **_manager_config(cluster, port, health),
        "namespace": "kube-system",
        "integrations": {"frameworks": ["batch/job", *frameworks]},
        "featureGates": {"VisibilityOnDemand": False},
    }
    (cluster.folder / "kueue.json").write_text(json.dumps(config))
    with _running(cluster, folder / "kueue", (f"--config={cluster.folder / 'kueue.json'}",), health):
        yield


def _require_own_network(why: str) -> None:
    if Path("/proc/net/route").read_text(encoding="ascii").count("\n") > 1:
        skip(f"{why}, so it needs the network namespace of make test-neighbours")


def _manager_config(cluster: Cluster, port: int, health: int) -> JSON:
    return {
        "kind": "Configuration",
        "webhook": {"host": "127.0.0.1", "port": port, "certDir": str(cluster.folder)},
        "health": {"healthProbeBindAddress": f"127.0.0.1:{health}"},
        "metrics": {"bindAddress": "0"},
        "leaderElection": {"leaderElect": False},
    }


def _serve_tls(folder: Path, port: int) -> JSON:
    """Write a certificate for the loopback address, and return the `clientConfig` that trusts it."""
    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1")
    issued.cert_chain_pems[0].write_to_path(folder / "tls.crt")
    issued.private_key_pem.write_to_path(folder / "tls.key")
    return {"url": f"https://127.0.0.1:{port}", "caBundle": b64encode(authority.cert_pem.bytes()).decode()}


def _register_webhooks(cluster: Cluster, manifests: Path, client: JSON, *api_groups: str) -> None:
    for configuration in yaml.safe_load_all(manifests.read_text()):
        hooks = [
            hook | {"clientConfig": client | {"url": client["url"] + hook["clientConfig"]["service"]["path"]}}
            for hook in configuration["webhooks"]
            if hook["rules"][0]["apiGroups"][0] in api_groups
        ]
        path = f"/apis/{configuration['apiVersion']}/{configuration['kind'].lower()}s"
        cluster.call("POST", path, configuration | {"webhooks": hooks})


@contextmanager
def _running(cluster: Cluster, binary: Path, flags: tuple[str, ...], health: int) -> Iterator[None]:
    # An empty environment, because a developer's variables name a real cluster.
    command = ["/usr/bin/env", "-i", f"KUBECONFIG={cluster.kubeconfig()}", str(binary), *flags]
    process = Process(command, cluster.folder / f"{binary.name}.log")
    process.start()
    try:
        process.wait_until(lambda: _is_ready(health), 120)
        yield
    finally:
        process.kill()


def _is_ready(port: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=10):
            return True
    except OSError:
        return False
