"""Lets a server process act as the chart's ServiceAccount, on an API server that has the chart's objects."""

from testkit.cluster.kubeconfigs import kubeconfig, unverified

NAMESPACE = "berth"
PATIENT_LEASE = ("--lease-duration", "300s", "--renew-deadline", "240s")
"""A busy machine must not cost the leader its Lease."""


def account_token(cluster, account, *audiences):
    """Return a new token of a ServiceAccount in the release's namespace."""
    path = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/{account}/token"
    return cluster.call("POST", path, {"spec": {"audiences": audiences}})["status"]["token"]


def server_kubeconfig(cluster, folder):
    return kubeconfig(folder, unverified(cluster), server={"token": account_token(cluster, "berth")})
