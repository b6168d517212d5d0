"""Certificates and keys for a server with TLS, and for the clients of that server."""

from dataclasses import dataclass, field
from pathlib import Path

import grpc
import trustme

from berth_server.config.addresses import TcpAddress
from berth_server.config.tls_files import TlsFiles
from berth_server.rpc.tls import Certificates
from testkit.fakes.log import NullLog

EVERYWHERE = TcpAddress("0.0.0.0", 0)  # noqa: S104 -- what is tested


@dataclass
class TlsFolder:
    """A server's TLS files, and the CAs that issue server and client certificates."""

    folder: Path
    servers: trustme.CA = field(default_factory=trustme.CA)
    callers: trustme.CA = field(default_factory=trustme.CA)
    log: NullLog = field(default_factory=NullLog)

    def write(self, *, of: trustme.CA | None = None) -> None:
        """Write a new certificate and its key."""
        issued = (of or self.servers).issue_cert("localhost", "127.0.0.1")
        self.put("tls.crt", issued.cert_chain_pems[0].bytes())
        self.put("tls.key", issued.private_key_pem.bytes())
        self.put("ca.crt", self.callers.cert_pem.bytes())

    def put(self, name: str, content: bytes) -> None:
        """Replace a file atomically."""
        fresh = self.folder / f"{name}.new"
        fresh.write_bytes(content)
        fresh.rename(self.folder / name)

    def certificates(self, *, mutual: bool) -> Certificates:
        """Load the files, including the client CA if `mutual`."""
        ca = self.folder / "ca.crt" if mutual else None
        return Certificates(TlsFiles(self.folder / "tls.crt", self.folder / "tls.key", ca), self.log)

    def caller(self, name: str = "", *, of: trustme.CA | None = None) -> grpc.ChannelCredentials:
        """Return client credentials that trust the server CA, with a client certificate if `name` is given."""
        trusted = self.servers.cert_pem.bytes()
        if not name:
            return grpc.ssl_channel_credentials(trusted)
        issued = (of or self.callers).issue_cert("somewhere", common_name=name)
        return grpc.ssl_channel_credentials(trusted, issued.private_key_pem.bytes(), issued.cert_chain_pems[0].bytes())


def issue_for_names(files, *names, of=None):
    """Replace the server's certificate with one for these names, issued by `of` or by the usual authority."""
    issued = (of or files.servers).issue_cert(*names)
    files.put("tls.crt", b"".join(pem.bytes() for pem in issued.cert_chain_pems))
    files.put("tls.key", issued.private_key_pem.bytes())
