"""An API server with a verifiable certificate, which authenticates users by client certificate."""

import base64
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import trustme

from testkit.cluster.api import JSON
from testkit.cluster.binaries import Binaries
from testkit.cluster.processes import Cluster, running

NAME: Final = "api.example"
"""The only name in the API server's certificate. Only the test proxies resolve it."""
_YEAR: Final = timedelta(days=365)


@dataclass(frozen=True)
class Secured:
    """The API server, and the CAs for server and client certificates."""

    cluster: Cluster
    servers: trustme.CA
    clients: trustme.CA

    @property
    def port(self) -> int:
        port = urlsplit(self.cluster.url).port
        assert port is not None
        return port

    @property
    def entry(self) -> JSON:
        """The kubeconfig cluster entry, with the CA and server name for TLS verification."""
        data = base64.b64encode(self.servers.cert_pem.bytes()).decode()
        return {"server": self.cluster.url, "certificate-authority-data": data, "tls-server-name": NAME}

    def issue(self, user: str, *, expired: bool = False) -> tuple[bytes, bytes]:
        """Return a client certificate and key for the user, in the group system:masters."""
        until = datetime.now(UTC) + (-timedelta(hours=1) if expired else _YEAR)
        issued = self.clients.issue_cert(
            f"{user}.example",  # an empty list of names would be a critical extension that Go rejects
            common_name=user,
            organization_name="system:masters",
            not_before=until - 2 * _YEAR,
            not_after=until,
        )
        return b"".join(each.bytes() for each in issued.cert_chain_pems), issued.private_key_pem.bytes()

    def server_tls(self) -> ssl.SSLContext:
        """Return a server TLS context with a new certificate for NAME and 127.0.0.1."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.servers.issue_cert(NAME, "127.0.0.1").configure_cert(context)
        return context


@contextmanager
def secured_by(binaries: Binaries, folder: Path) -> Iterator[Secured]:
    """Run such an API server, without our CRDs."""
    servers, clients = trustme.CA(), trustme.CA()
    certificate = servers.issue_cert(NAME)
    files = {
        "client-ca-file": clients.cert_pem,
        "tls-cert-file": certificate.cert_chain_pems[0],
        "tls-private-key-file": certificate.private_key_pem,
    }
    for name, blob in files.items():
        (folder / name).write_bytes(blob.bytes())
    flags = tuple(f"--{name}={folder / name}" for name in files)
    with running(binaries, folder, folder / "none", flags=flags) as cluster:
        yield Secured(cluster, servers, clients)
