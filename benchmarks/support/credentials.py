"""Creates what the chart gives to a server and its callers: a certificate, and a ServiceAccount's token."""

from pathlib import Path
from typing import NamedTuple

import trustme

from testkit.cluster.processes import Cluster


class Credentials(NamedTuple):
    """The flags that turn a server's TLS on, and the files of its caller."""

    server_flags: list[str]
    ca_file: Path
    token_file: Path


def new_credentials(cluster: Cluster) -> Credentials:
    """Write the files to the cluster's folder. The new ServiceAccount may do everything."""
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    named = {"metadata": {"generateName": "caller-"}}
    name = cluster.call("POST", accounts, named)["metadata"]["name"]
    binding = {
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "default"}],
    }
    cluster.call("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", named | binding)
    granted = cluster.call("POST", f"{accounts}/{name}/token", {"spec": {"audiences": ["berth"]}})

    authority = trustme.CA()
    issued = authority.issue_cert("localhost", "127.0.0.1")
    ca, certificate, key, token = (cluster.folder / f"berth.{end}" for end in ("ca", "crt", "key", "token"))
    ca.write_bytes(authority.cert_pem.bytes())
    certificate.write_bytes(issued.cert_chain_pems[0].bytes())
    key.write_bytes(issued.private_key_pem.bytes())
    token.write_text(granted["status"]["token"])
    return Credentials([f"--tls-cert-file={certificate}", f"--tls-key-file={key}"], ca, token)
