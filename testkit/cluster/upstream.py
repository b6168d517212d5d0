"""Runs the [sig-scheduling] specs of Kubernetes' e2e suite, unchanged, with Berth as the only scheduler.

Berth has the configuration and the ServiceAccount of its chart, and the Nodes are fake. The suite is built from the API
server's Go module. Run as a program, this module builds it if it is missing and prints its folder.
"""

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from testkit.chart.rendering import Chart
from testkit.cluster.binaries import RELEASE, build, cache_of
from testkit.cluster.controllers import CLEANUP, VOLUMES, controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.cluster.kubelet import JSON, Kubelet, fake_kubelet
from testkit.cluster.processes import Cluster
from testkit.e2e.process import ANY_PORT, process
from testkit.programs.cache import UnavailableError

SUITE: Final = "scheduling-e2e"
MISSING: Final = "Kubernetes' e2e suite is not built: run make upstream-suite"
APISERVER_FLAGS: Final = (*scheduling_flags(), "--allow-privileged")
"""Some specs create privileged Pods."""
SUITE_SECONDS: Final = 600
"""After this, the suite fails the running spec and writes its report. A spec waits five minutes before it gives up."""
_CONTROLLERS: Final = ("replicaset", "replicationcontroller", "podgroup-protection", *VOLUMES, *CLEANUP)
# The spec of asynchronous preemption takes 15 s for each Node, and its victims are gone after 80 s.
_ZONES: Final = ("a", "b", "c")
_NAMESPACE: Final = "berth"
_VALUES: Final = {
    "kinds": {"pod": {"mode": "schedule", "schedulerNames": ["default-scheduler"]}},
    "groups": {"podGroup": "v1beta1", "compositePodGroup": "v1beta1"},
    "preemption": {"enabled": True},
    "acceptSharedNodes": True,  # kube-scheduler does not run
    "tls": {"mode": "disabled"},
}


class Spec(NamedTuple):
    """The result of one spec. `failure` is empty if it passed."""

    name: str
    failure: str


def program() -> Path:
    """Return the path that the suite has once it is built."""
    return cache_of(RELEASE) / SUITE


@asynccontextmanager
async def scheduled_by_berth(cluster: Cluster, chart: Chart, config: JSON | None = None) -> AsyncIterator[None]:
    """Run everything that the specs need beside an API server. `config` is merged into Berth's configuration."""
    _, gates = workload_flags()
    with controlling(cluster, *_CONTROLLERS, flags=(gates,)), _installed(cluster, chart, config or {}):
        async with fake_kubelet(cluster, stop_seconds=_pre_stop_seconds) as kubelet:
            await _add_nodes(cluster, kubelet)
            yield


async def run_specs(cluster: Cluster, *selection: str) -> list[Spec]:
    """Run the specs that these flags of Ginkgo select, one after the other."""
    return await _run_suite(
        cluster.folder,
        f"--kubeconfig={cluster.kubeconfig()}",
        f"--num-nodes={len(_ZONES)}",
        # No container runs, so a namespace needs no ServiceAccount and there are no logs to collect.
        "--e2e-verify-service-account=false",
        "--dump-logs-on-failure=false",
        *selection,
    )


async def list_specs(folder: Path, *selection: str) -> list[str]:
    """Return the names of the specs that these flags of Ginkgo select. Needs no cluster."""
    specs = await _run_suite(folder, "--ginkgo.dry-run", *selection)
    return [spec.name for spec in specs]


async def _run_suite(folder: Path, *flags: str) -> list[Spec]:
    report, log = folder / "specs.json", folder / "specs.log"
    report.unlink(missing_ok=True)
    with log.open("wb") as output:
        suite = await asyncio.create_subprocess_exec(
            program(),
            *("--provider=skeleton", f"--e2e-output-dir={folder}", f"--ginkgo.json-report={report}"),
            *("--ginkgo.seed=1", "--ginkgo.no-color", "--ginkgo.v", f"--ginkgo.timeout={SUITE_SECONDS}s", *flags),
            stdout=output,
            stderr=output,
        )
    try:
        await suite.wait()
    finally:
        if suite.returncode is None:
            suite.kill()
            await suite.wait()
    assert report.is_file(), f"the suite wrote no report: {log.read_text(errors='replace')[-2000:]}"
    return list(_specs_in(json.loads(report.read_text())))


def _specs_in(report: list[JSON]) -> Iterator[Spec]:
    for spec in report[0]["SpecReports"]:
        # A spec that the selection leaves out has no failure. One that skips itself has, and must not go unnoticed.
        failure = spec.get("Failure")
        if spec["LeafNodeType"] != "It" or (spec["State"] == "skipped" and not failure):
            continue
        name = " ".join([*spec["ContainerHierarchyTexts"], spec["LeafNodeText"]])
        if spec["State"] == "passed":
            yield Spec(name, "")
        else:
            location = failure["Location"]
            yield Spec(
                name, f"{spec['State']} at {location['FileName']}:{location['LineNumber']}: {failure['Message']}"
            )


@contextmanager
def _installed(cluster: Cluster, chart: Chart, config: JSON) -> Iterator[None]:
    """Install the chart, and run the server as its Pod would. Fails if the server lacked a right."""
    rendered = chart.install(cluster.kubeconfig(), _NAMESPACE, _VALUES | {"config": config})
    account = rendered["Deployment"]["spec"]["template"]["spec"]["serviceAccountName"]
    granted = cluster.call("POST", f"/api/v1/namespaces/{_NAMESPACE}/serviceaccounts/{account}/token", {"spec": {}})
    credentials = kubeconfig(cluster.folder, unverified(cluster), server={"token": granted["status"]["token"]})
    config_file = cluster.folder / "berth.yaml"
    config_file.write_text(rendered.config)
    ports = ("--listen", ANY_PORT, "--health-listen", ANY_PORT, "--metrics-listen", "off")
    with process("--config", str(config_file), "--kubeconfig", credentials, *ports) as server:
        server.until("leading")
        try:
            yield
        finally:
            server.signal(signal.SIGTERM)
            exit_code = server.exit_code()
            (cluster.folder / "berth.log").write_text("\n".join([*server.said, server.stderr()]))
        assert exit_code == 0, server.stderr()
    # Only a refusal by RBAC names the user. Bindings in a terminating namespace are forbidden too.
    denials = [line for line in server.said if f"system:serviceaccount:{_NAMESPACE}:{account}" in line]
    assert not denials, f"the chart's roles lack a right: {denials[0]}"


async def _add_nodes(cluster: Cluster, kubelet: Kubelet) -> None:
    for number, zone in enumerate(_ZONES):
        name = f"node-{zone}"
        # The specs of host ports need an address other than 127.0.0.1. Nothing connects to it.
        addresses = [{"type": "InternalIP", "address": f"127.0.0.{number + 2}"}]
        await kubelet.add_node(name, labels={"topology.kubernetes.io/zone": zone}, addresses=addresses)
        # Many specs first wait a minute for each Node to run Pods whose names contain these three.
        system_pod = {
            "metadata": {"name": f"kube-proxy-fluentd-elasticsearch-node-problem-detector-{zone}"},
            "spec": {"nodeName": name, "containers": [{"name": "main", "image": "main"}]},
        }
        cluster.call("POST", "/api/v1/namespaces/kube-system/pods", system_pod)


def _pre_stop_seconds(pod: JSON) -> float:
    """Return how long the Pod's preStop hook sleeps. Specs use one to keep a victim terminating."""
    hook = pod["spec"]["containers"][0].get("lifecycle", {}).get("preStop", {})
    return hook.get("sleep", {}).get("seconds", 0)


if __name__ == "__main__":
    try:
        print(build({SUITE: "./e2e"}, RELEASE))
    except UnavailableError as error:
        sys.exit(str(error))
