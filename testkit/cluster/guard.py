"""Runs the chart's guard as two processes with its own account, and points the chart's webhooks at them."""

import base64
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from testkit.chart.installed import NAMESPACE, account_token
from testkit.chart.rendering import Rendered
from testkit.cluster.admission import CONFIGURATIONS
from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.cluster.processes import Cluster, Process
from testkit.cluster.processes import unverified as unverified_tls
from testkit.e2e.process import COMMAND
from testkit.programs.ports import free_port

NAME: Final = "berth-guard"


@contextmanager
def guarding(cluster: Cluster, rendered: Rendered, folder: Path, metrics: str = "off") -> Iterator[list[Process]]:
    """Yield the replicas of an installed release once they are ready. They listen on loopback.

    `metrics` is the address of the first replica's metrics.
    """
    own = folder / "guard"
    own.mkdir()
    for file, data in rendered.named("Secret", NAME)["data"].items():
        (own / file).write_bytes(base64.b64decode(data))
    source = kubeconfig(own, unverified(cluster), guard={"token": account_token(cluster, NAME)})
    (container,) = rendered["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    arguments = [argument.replace("/etc/berth/guard", str(own)) for argument in container["args"]]
    ports = {f"{NAME}-{number}": free_port() for number in range(2)}
    _route(cluster, ports)

    with ExitStack() as stack:
        replicas = []
        for name, port in ports.items():
            own_metrics = "off" if replicas else metrics
            flags = (f"--kubeconfig={source}", f"--listen=127.0.0.1:{port}", f"--metrics-listen={own_metrics}")
            replica = Process([COMMAND, *arguments, *flags], folder / f"{name}.log")
            replica.start()
            stack.callback(replica.kill)
            replicas.append(replica)
            # `doctor` looks for these Pods.
            template = rendered["StatefulSet"]["spec"]["template"]
            pod = {"metadata": template["metadata"] | {"name": name}, "spec": template["spec"]}
            cluster.call("POST", f"/api/v1/namespaces/{NAMESPACE}/pods", pod)
        for replica, port in zip(replicas, ports.values(), strict=True):
            replica.wait_until(lambda port=port: is_ready(port))
        yield replicas


def _route(cluster: Cluster, ports: dict[str, int]) -> None:
    configuration = cluster.call("GET", f"{CONFIGURATIONS}/{NAME}")
    for webhook in configuration["webhooks"]:
        service = webhook["clientConfig"].pop("service")
        webhook["clientConfig"]["url"] = f"https://127.0.0.1:{ports[service['name']]}{service['path']}"
    cluster.call("PUT", f"{CONFIGURATIONS}/{NAME}", configuration)


def is_ready(port: int) -> bool:
    """Whether the guard on this port has listed all that it follows."""
    try:
        with urllib.request.urlopen(f"https://127.0.0.1:{port}/readyz", context=unverified_tls(), timeout=10):
            return True
    except OSError:
        return False
