"""What Kubernetes gives every Pod to reach the API server: two environment variables and three files."""

import os
from pathlib import Path
from typing import Final

from berth_server.kube.client.kubeconfig import Context, KubeconfigError, read_field
from berth_server.kube.client.kubeconfig_format import Cluster, KubeconfigUser

FOLDER: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
HOST_VARIABLE: Final = "KUBERNETES_SERVICE_HOST"
_PORT_VARIABLE: Final = "KUBERNETES_SERVICE_PORT"


def is_available() -> bool:
    """Whether this process runs in a Pod that has a token."""
    return bool(os.environ.get(HOST_VARIABLE) and os.environ.get(_PORT_VARIABLE)) and (FOLDER / "token").is_file()


def context() -> Context:
    """Return the Pod's credentials as a context without a name. Raises KubeconfigError."""
    host = os.environ.get(HOST_VARIABLE)
    port = os.environ.get(_PORT_VARIABLE)
    if not host or not port:
        raise KubeconfigError(f"set both {HOST_VARIABLE} and {_PORT_VARIABLE}, or pass --kubeconfig")
    token = FOLDER / "token"
    if not token.is_file() or not token.stat().st_size:
        raise KubeconfigError(f"there is no token in {token}: set automountServiceAccountToken, or pass --kubeconfig")
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"  # an IPv6 address needs brackets
    cluster = Cluster(server=f"https://{address}", certificate_authority=str(FOLDER / "ca.crt"))
    return Context(name="", namespace="", cluster=cluster, user=KubeconfigUser(token_file=str(token)))


def namespace() -> str:
    """Return the Pod's namespace; empty if it is not mounted."""
    try:
        content = read_field("namespace", str(FOLDER / "namespace")) or b""
    except KubeconfigError:
        return ""
    return content.decode().strip()
