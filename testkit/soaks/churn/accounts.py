"""Gives the callers what they have in a cluster with the chart: TLS, and the token of a ServiceAccount."""

from itertools import count
from pathlib import Path
from typing import Final

import grpc
import trustme

import berth
from berth_server.auth import rights
from testkit.cluster.realistic.plan import manifest
from testkit.soaks.churn.client import Client

_NAMESPACE: Final = "callers"
_RIGHTS: Final = (rights.READ, rights.RESERVE, rights.BIND, rights.ITEMS, rights.CANDIDATES)
"""Those of examples/controller-rbac.yaml."""


class Accounts:
    """Writes the replicas' certificate and the callers' tokens to `folder`. `server_flags` turn on TLS and RBAC."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._serials = count()
        authority = trustme.CA()
        issued = authority.issue_cert("localhost", "127.0.0.1")
        authority.cert_pem.write_to_path(folder / "berth-ca.crt")
        issued.cert_chain_pems[0].write_to_path(folder / "berth.crt")
        issued.private_key_pem.write_to_path(folder / "berth.key")
        self.server_flags = (f"--tls-cert-file={folder / 'berth.crt'}", f"--tls-key-file={folder / 'berth.key'}")

    async def grant(self, client: Client) -> None:
        """Give the rights of a controller to all future accounts. They never change, so no call may be denied."""
        rules = [
            {"apiGroups": [right.group], "resources": [right.resource], "verbs": [right.verb]} for right in _RIGHTS
        ]
        role = {"kind": "ClusterRole", "name": _NAMESPACE}
        everyone = {"kind": "Group", "name": f"system:serviceaccounts:{_NAMESPACE}"}
        await client.create(manifest("Namespace", _NAMESPACE))
        await client.create(manifest("ClusterRole", _NAMESPACE, rules=rules))
        await client.create(manifest("ClusterRoleBinding", _NAMESPACE, roleRef=role, subjects=[everyone]))

    async def new(self, client: Client) -> grpc.ChannelCredentials:
        """Return the credentials of a new account, about which no replica has a cached review."""
        name = f"caller-{next(self._serials)}"
        account = manifest("ServiceAccount", name, _NAMESPACE)
        await client.create(account)
        token_file = self._folder / f"{name}.token"
        token_file.write_text(await client.token_of(account))
        return berth.tls_credentials(self._folder / "berth-ca.crt", token_file=token_file)
