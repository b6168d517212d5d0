"""The PEM files of a listener, which may be replaced while the server runs."""

import ssl
from pathlib import Path

from berth.manifests.limits import read_bytes
from berth.pem import trust_ca
from berth_server.objects.frozen import Frozen


class TlsFiles(Frozen):
    """A key pair. If `client_ca` is set, callers need a certificate signed by one of its CAs."""

    certificate: Path
    key: Path
    client_ca: Path | None = None

    def context(self) -> ssl.SSLContext:
        """Read the files into a server's TLS context. Raises OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        # Check their size first: OpenSSL takes these two files only as paths, and would read them without a limit.
        read_bytes(self.certificate)
        read_bytes(self.key)
        context.load_cert_chain(self.certificate, self.key)
        if self.client_ca is not None:
            trust_ca(context, read_bytes(self.client_ca))
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def stamps(self) -> list[tuple[int, int, int]]:
        """Return a value that changes with any of the files, also if Kubernetes swaps a symlink. Raises OSError."""
        stats = [path.stat() for path in (self.certificate, self.key, self.client_ca) if path is not None]
        return [(stat.st_mtime_ns, stat.st_ino, stat.st_size) for stat in stats]
