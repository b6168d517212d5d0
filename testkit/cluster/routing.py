"""Asks a real API server which scheduler its admission gives a new Pod."""

import time
from typing import Final

import yaml

from testkit.cluster.processes import Cluster
from testkit.paths import ROOT

ALL_PODS: Final = yaml.safe_load((ROOT / "examples/helm/all-pods.yaml").read_text())
_PATIENCE: Final = 120
KUBE_SCHEDULER = "default-scheduler"
UNROUTED_GANG = yaml.safe_load((ROOT / "examples/gangs/job.yaml").read_text().replace("schedulerName: berth", ""))


def new_pods_get(
    cluster: Cluster, namespace: str = "default", labels: dict[str, str] | None = None, **spec: object
) -> str:
    pod = {
        "metadata": {"name": "probe", "labels": labels},
        "spec": {"containers": [{"name": "main", "image": "main"}], **spec},
    }
    return cluster.call("POST", f"/api/v1/namespaces/{namespace}/pods?dryRun=All", pod)["spec"]["schedulerName"]


def until_new_pods_get(cluster: Cluster, scheduler: str, namespace: str = "default") -> None:
    """Wait for the API server, which loads policies in the background."""
    deadline = time.monotonic() + _PATIENCE
    while new_pods_get(cluster, namespace) != scheduler:
        assert time.monotonic() < deadline, f"new Pods of {namespace} do not go to {scheduler}"
        time.sleep(0.2)
