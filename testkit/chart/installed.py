"""Lets a server process act as the chart's ServiceAccount, on an API server that has the chart's objects."""

import base64
import re

from testkit.cluster.kubeconfigs import kubeconfig, unverified
from testkit.e2e.process import ANY_PORT

NAMESPACE = "berth"
PATIENT_LEASE = ("--lease-duration", "300s", "--renew-deadline", "240s")
"""A busy machine must not cost the leader its Lease."""


def account_token(cluster, account, *audiences, namespace=NAMESPACE):
    """Return a new token of a ServiceAccount, by default in the release's namespace."""
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
    return cluster.call("POST", path, {"spec": {"audiences": audiences}})["status"]["token"]


def server_kubeconfig(cluster, folder):
    return kubeconfig(folder, unverified(cluster), server={"token": account_token(cluster, "berth")})


def write_server_files(rendered, folder):
    """Write the certificates and the configuration that a kubelet would mount."""
    for file, data in rendered.named("Secret", "berth-tls")["data"].items():
        (folder / file).write_bytes(base64.b64decode(data))
    for file, text in rendered.named("ConfigMap", "berth")["data"].items():
        (folder / file).write_text(re.sub(r"/etc/berth/\w+", str(folder), text).replace("[::]:8888", ANY_PORT))
