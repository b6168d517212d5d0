"""Server TLS: loads certificates from files, reloads them when the files change, and verifies client certificates.

gRPC fetches the certificate before each handshake, in its own thread. If the files are unusable, for example half
written or briefly missing, the previous certificate stays in use. gRPC supports TLS 1.2 and 1.3.
"""

import ssl
import threading
from functools import lru_cache
from pathlib import Path

import grpc

from berth.manifests.limits import problem_of, read_bytes
from berth_server.config.settings import TlsFiles
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log

_Stamp = tuple[tuple[int, int, int], ...]
"""The modification time, inode and size of each file. The files are read again only if this changes."""


class ListenerTlsError(Exception):
    """The certificate files are unusable. The message is one sentence for the operator."""


class _Content(Frozen):
    certificate: bytes
    key: bytes
    client_ca: bytes | None


class PeerTrust(Frozen):
    """How to verify another replica: the certificates to trust (PEM), and the name that its certificate must have."""

    certificates: bytes
    name: str


class Certificates:
    """The certificate files, and the last valid content that was read from them."""

    def __init__(self, files: TlsFiles, log: Log) -> None:
        """Read the files. Raises ListenerTlsError."""
        self._files = files
        self._log = log
        self._lock = threading.Lock()
        self._stamp = self._stamps()
        self._logged_error = ""
        self._content = self._read()
        self._previous = self._content
        """The content before the last change, which other replicas may still serve."""

    @property
    def authenticates(self) -> bool:
        """Whether clients must present a certificate."""
        return self._files.client_ca is not None

    def credentials(self) -> grpc.ServerCredentials:
        """Return the credentials for one TLS port. Each port needs its own: `fetch` reports a change only once."""
        served = self._content

        def fetch() -> grpc.ServerCertificateConfiguration | None:
            """Return the new configuration if the files changed, or None to keep the current one. Never raises."""
            nonlocal served
            self._reload()
            with self._lock:
                if served is self._content:
                    return None
                served = self._content
                return _configuration(served)

        return grpc.dynamic_ssl_server_credentials(
            _configuration(served),
            fetch,  # type: ignore[arg-type] # the stubs do not allow None, which means unchanged
            require_client_authentication=self.authenticates,
        )

    def peer_trust(self) -> PeerTrust:
        """Return how to verify another replica. Replicas share one certificate, so this needs no CA.

        The previous certificate counts too, because the replicas do not get a new one at the same moment.
        """
        self._reload()
        own = self._content.certificate
        return PeerTrust(own + b"\n" + self._previous.certificate, _name_in(own))

    def _reload(self) -> None:
        with self._lock:
            try:
                stamp = self._stamps()
                if stamp == self._stamp:
                    return
                content = self._read()
            except ListenerTlsError as error:
                if str(error) != self._logged_error:
                    self._logged_error = str(error)
                    self._log.warning("cannot reload the certificate; keeping the old one", reason=str(error))
                return
            self._stamp = stamp
            self._logged_error = ""
            if content == self._content:
                return
            self._previous = self._content
            self._content = content
            self._log.info("loaded a new certificate", file=str(self._files.certificate))

    def _stamps(self) -> _Stamp:
        return tuple(_stamp(path) for path in self._paths)

    @property
    def _paths(self) -> tuple[Path, ...]:
        files = self._files
        return (files.certificate, files.key, *([] if files.client_ca is None else [files.client_ca]))

    def _read(self) -> _Content:
        files = self._files
        content = _Content(
            _bytes(files.certificate), _bytes(files.key), None if files.client_ca is None else _bytes(files.client_ca)
        )
        # gRPC would accept a key that does not match the certificate, and then fail every handshake.
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(files.certificate, files.key)
        except (ssl.SSLError, OSError) as error:
            raise ListenerTlsError(f"{files.certificate} and {files.key} are not a valid key pair: {error}") from None
        if files.client_ca is not None:
            try:
                ssl.create_default_context(cafile=str(files.client_ca))
            except (ssl.SSLError, OSError) as error:
                raise ListenerTlsError(f"{files.client_ca} has no certificate: {error}") from None
        return content


@lru_cache(maxsize=1)
def _name_in(chain: bytes) -> str:
    """Return the name that best identifies the server. A CA may have issued `localhost` or a short name to others."""
    from cryptography import x509  # noqa: PLC0415 - a server without TLS need not load it

    try:
        certificate = x509.load_pem_x509_certificate(chain)
        all_extensions = [extension.value for extension in certificate.extensions]
    except ValueError:
        return ""  # OpenSSL accepts more than this parser. Without a name, a standby redirects and cannot forward.
    names: list[str] = []
    for extension in all_extensions:
        if isinstance(extension, x509.SubjectAlternativeName):
            # The name to verify must be a concrete host, so give a wildcard some label that it matches.
            hosts = [host.replace("*", "berth") for host in extension.get_values_for_type(x509.DNSName)]
            # A Service's name comes first, then other names with a dot, then short names, and `localhost` last.
            names += sorted(hosts, key=lambda host: (not host.endswith(".svc"), "." not in host, host == "localhost"))
            names += map(str, extension.get_values_for_type(x509.IPAddress))
    names += (str(name.value) for name in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME))
    return next(iter(names), "")


def _configuration(content: _Content) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration(
        [(content.key, content.certificate)], root_certificates=content.client_ca
    )


def _bytes(path: Path) -> bytes:
    try:
        return read_bytes(path)
    except OSError as error:
        raise ListenerTlsError(f"{path} can't be read: {problem_of(error)}") from None


def _stamp(path: Path) -> tuple[int, int, int]:
    """Return a fingerprint that changes with the file, including when Kubernetes swaps a symlink to it."""
    try:
        stat = path.stat()
    except OSError as error:
        raise ListenerTlsError(f"{path} can't be read: {problem_of(error)}") from None
    return stat.st_mtime_ns, stat.st_ino, stat.st_size
