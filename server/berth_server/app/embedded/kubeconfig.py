"""Tells `berth.embedded` which namespace and cluster a context of a kubeconfig means."""

from berth_server.api.ports import KubeError
from berth_server.app.embedded.kubernetes import USER_AGENT
from berth_server.app.errors import StartError
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.discovery import cluster_uid


def namespace_of(kubeconfig: str, context: str) -> str:
    """Return the namespace of a kubeconfig context; empty if it has none. Raises StartError."""
    try:
        return Source(kubeconfig, context, like_kubectl=True).context_namespace()
    except CredentialsError as error:
        raise StartError(str(error)) from None


async def is_cluster_of(kubeconfig: str, context: str, api_server: str, uid: str) -> bool:
    """Whether the context names that API server, or a cluster with that UID. False if it cannot be found out."""
    try:
        source = Source(kubeconfig, context, like_kubectl=True)
        async with Connection(source, USER_AGENT, may_write=lambda _: False) as connection:
            if connection.server == api_server:
                return True
            # Behind a port-forward, a server knows its API server by an address inside the cluster.
            return bool(uid) and await cluster_uid(connection) == uid
    except (CredentialsError, KubeError):
        return False
