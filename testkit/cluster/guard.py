"""Runs the chart's guard as two processes with its own account, behind the chart's Services."""

import base64
import re
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from testkit.chart.installed import NAMESPACE, account_token
from testkit.chart.rendering import Json, Rendered
from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.cluster.processes import Cluster, Process
from testkit.cluster.processes import unverified as unverified_tls
from testkit.e2e.process import COMMAND
from testkit.programs.ports import free_port

NAME: Final = "berth-guard"
SECRET: Final = f"/api/v1/namespaces/{NAMESPACE}/secrets/{NAME}-credentials"


class Replica(Process):
    """What a kubelet would run for one Pod of the guard's StatefulSet. It listens on loopback."""

    def __init__(self, cluster: Cluster, name: str, pod: Json, folder: Path, metrics: str = "off", command=COMMAND):
        self.name = name
        self.port = free_port()
        self._cluster = cluster
        own = folder / f"{name}-{self.port}"
        own.mkdir()
        for volume in pod["spec"].get("volumes", ()):
            secret = volume["secret"]
            stored = cluster.call("GET", f"/api/v1/namespaces/{NAMESPACE}/secrets/{secret['secretName']}")
            for file, data in stored["data"].items():
                (own / file).write_bytes(base64.b64decode(data))

        source = kubeconfig(own, unverified(cluster), guard={"token": account_token(cluster, NAME)})
        (container,) = pod["spec"]["containers"]
        arguments = [re.sub(r"=(/dev/shm|/etc/berth/\w+)/", f"={own}/", argument) for argument in container["args"]]
        flags = (f"--kubeconfig={source}", f"--listen=127.0.0.1:{self.port}", f"--metrics-listen={metrics}")
        super().__init__([command, *arguments, *flags], folder / f"{name}.log")

    def join_service(self) -> None:
        """Wait until it is ready, and make it the endpoint of its Service."""
        self.wait_until(lambda: is_ready(self.port))
        metadata = {"namespace": NAMESPACE, "name": self.name, "labels": {"kubernetes.io/service-name": self.name}}
        endpoints = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata,
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": True}}],
            "ports": [{"name": "webhook", "port": self.port, "protocol": "TCP"}],
        }
        self._cluster.preload([(f"endpointslices/{NAMESPACE}/{self.name}", endpoints)])  # the API rejects loopback


@contextmanager
def guarding(
    cluster: Cluster, rendered: Rendered, folder: Path, metrics: str = "off", command: str = COMMAND
) -> Iterator[list[Replica]]:
    """Yield the replicas of an installed release once they are ready.

    `metrics` is the address of the first replica's metrics.
    """
    template = rendered["StatefulSet"]["spec"]["template"]
    with ExitStack() as stack:
        replicas = []
        for name in (f"{NAME}-0", f"{NAME}-1"):
            replica = Replica(cluster, name, template, folder, "off" if replicas else metrics, command)
            replica.start()
            stack.callback(replica.kill)
            replicas.append(replica)
            # `doctor` looks for these Pods.
            pod = {"metadata": template["metadata"] | {"name": name}, "spec": template["spec"]}
            cluster.call("POST", f"/api/v1/namespaces/{NAMESPACE}/pods", pod)
        for replica in replicas:
            replica.join_service()
        yield replicas


def is_ready(port: int) -> bool:
    """Whether the guard on this port has listed all that it follows."""
    try:
        with urllib.request.urlopen(f"https://127.0.0.1:{port}/readyz", context=unverified_tls(), timeout=10):
            return True
    except OSError:
        return False
