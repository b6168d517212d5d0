"""Runs the real kube-controller-manager beside a test API server, with a chosen set of controllers.

    with controlling(cluster, *WORKLOADS, *VOLUMES):
        ...  # a Deployment gets Pods, a claim gets a volume

Controllers act on every namespace, so use a cluster that no other test shares. No kubelet runs: a Pod stays Pending
after it is bound, and a bound Pod disappears only if it is deleted with a grace period of 0.
"""

import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from testkit.cluster.binaries import CONTROLLER_MANAGER, require
from testkit.cluster.processes import Cluster, Process, unverified
from testkit.programs.needs import skip
from testkit.programs.ports import free_port

WORKLOADS: Final = ("deployment", "replicaset", "replicationcontroller", "statefulset", "daemonset", "job")
VOLUMES: Final = (
    "persistentvolume-binder",
    "persistentvolumeclaim-protection",
    "persistentvolume-protection",
    "ephemeral-volume",
)
DEVICES: Final = ("resourceclaim",)
CLEANUP: Final = ("garbage-collector", "namespace")
OWN_ACCOUNTS: Final = ("--use-service-account-credentials",)
"""The flags with which the ReplicaSet controller has the user that the guard answers."""


@contextmanager
def controlling(cluster: Cluster, *controllers: str, flags: tuple[str, ...] = ()) -> Iterator[Process]:
    """Run the controllers, named as in `--controllers` but without the suffix `-controller`. Call on the main thread.

    `flags` are added to the command line, for example the `--feature-gates` that the API server has.
    """
    binary = require().apiserver.with_name(CONTROLLER_MANAGER)
    if not binary.is_file():
        skip(f"there is no {CONTROLLER_MANAGER} beside the API server: unset KUBEBUILDER_ASSETS and run make apiserver")
    port = free_port()
    command = [
        str(binary),
        f"--kubeconfig={cluster.kubeconfig()}",
        f"--controllers={','.join(f'{name}-controller' for name in controllers)}",
        "--leader-elect=false",
        "--bind-address=127.0.0.1",
        f"--secure-port={port}",
        "--kube-api-qps=5000",
        "--kube-api-burst=10000",
        *flags,
    ]
    process = Process(command, cluster.folder / f"{CONTROLLER_MANAGER}.log")
    process.start()
    try:
        process.wait_until(lambda: _is_healthy(port))
        yield process
    finally:
        process.kill()


def _is_healthy(port: int) -> bool:
    try:
        with urllib.request.urlopen(f"https://127.0.0.1:{port}/healthz", context=unverified(), timeout=10):
            return True
    except OSError:
        return False
