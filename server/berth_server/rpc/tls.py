"""Keeps the server's TLS certificates current, by reloading their files when they change.

gRPC fetches the certificate before each handshake, in its own thread. If the files are unusable, for example half
written or briefly missing, the previous certificate stays in use. gRPC supports TLS 1.2 and 1.3.

Replicas share one certificate, so it also tells a standby how to verify the leader: see `peer_trust`.
"""

import ssl
import threading
from functools import lru_cache
from pathlib import Path
from typing import Final

import grpc

from berth.manifests.limits import problem_of, read_bytes
from berth_server.config.tls_files import TlsFiles
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log

NO_NAME: Final = ""
"""Without a name, a standby cannot forward calls, and redirects them."""


class ListenerTlsError(Exception):
    """The certificate files are unusable. The message is one sentence for the operator."""


class _PemContent(Frozen):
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
        self._stamps = _stamp_files(files)
        """The files are read again only if their stamps change."""
        self._content = _read_and_validate(files)
        self._previous_content = self._content
        """The content before the last change, which other replicas may still serve."""
        self._last_logged_error = ""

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
                return _grpc_configuration(served)

        return grpc.dynamic_ssl_server_credentials(
            _grpc_configuration(served),
            fetch,  # type: ignore[arg-type] # the stubs do not allow None, which means unchanged
            require_client_authentication=self.authenticates,
        )

    def peer_trust(self) -> PeerTrust:
        """Return how to verify another replica. Replicas share one certificate, so this needs no CA.

        The previous certificate counts too, because the replicas do not get a new one at the same moment.
        """
        self._reload()
        own_certificate = self._content.certificate
        trusted = own_certificate + b"\n" + self._previous_content.certificate
        return PeerTrust(trusted, best_server_name(own_certificate))

    def _reload(self) -> None:
        """Read the files again if they have changed. Keep the old content if they are unusable."""
        with self._lock:
            try:
                stamps = _stamp_files(self._files)
                if stamps == self._stamps:
                    return
                content = _read_and_validate(self._files)
            except ListenerTlsError as error:
                self._warn_once(str(error))
                return

            self._stamps = stamps
            self._last_logged_error = ""
            if content != self._content:
                self._switch_to(content)

    def _warn_once(self, reason: str) -> None:
        """Every handshake tries to reload, so do not repeat the last warning."""
        if reason != self._last_logged_error:
            self._last_logged_error = reason
            self._log.warning("cannot reload the certificate; keeping the old one", reason=reason)

    def _switch_to(self, content: _PemContent) -> None:
        self._previous_content = self._content
        self._content = content
        self._log.info("loaded a new certificate", file=str(self._files.certificate))


def _stamp_files(files: TlsFiles) -> object:
    try:
        return files.stamps()
    except OSError as error:
        raise _unreadable_error(Path(error.filename), error) from None


def _read_and_validate(files: TlsFiles) -> _PemContent:
    """Raises ListenerTlsError if a file is unreadable or unusable."""
    content = _PemContent(
        certificate=_read_file(files.certificate),
        key=_read_file(files.key),
        client_ca=None if files.client_ca is None else _read_file(files.client_ca),
    )
    _check_key_pair(files)
    if files.client_ca is not None:
        _check_client_ca(files.client_ca)
    return content


def _read_file(path: Path) -> bytes:
    try:
        return read_bytes(path)
    except OSError as error:
        raise _unreadable_error(path, error) from None


def _check_key_pair(files: TlsFiles) -> None:
    # gRPC would accept a key that does not match the certificate, and then fail every handshake.
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(files.certificate, files.key)
    except (ssl.SSLError, OSError) as error:
        raise ListenerTlsError(f"{files.certificate} and {files.key} are not a valid key pair: {error}") from None


def _check_client_ca(path: Path) -> None:
    try:
        ssl.create_default_context(cafile=str(path))
    except (ssl.SSLError, OSError) as error:
        raise ListenerTlsError(f"{path} has no certificate: {error}") from None


def _unreadable_error(path: Path, error: OSError) -> ListenerTlsError:
    return ListenerTlsError(f"{path} can't be read: {problem_of(error)}")


def _grpc_configuration(content: _PemContent) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration(
        [(content.key, content.certificate)], root_certificates=content.client_ca
    )


@lru_cache(maxsize=1)
def best_server_name(chain: bytes) -> str:
    """Return the name that best identifies the first certificate of a PEM chain, or NO_NAME.

    DNS names come first, then IP addresses, and then the common name.

    A standby verifies the leader's certificate by this name. A certificate can have many names. The most specific one
    is best, because a CA may have issued `localhost` or a short name to others as well.
    """
    from cryptography import x509  # noqa: PLC0415 - a server without TLS need not load it

    try:
        certificate = x509.load_pem_x509_certificate(chain)
        extensions = [extension.value for extension in certificate.extensions]
    except ValueError:
        return NO_NAME  # OpenSSL accepts more certificates than this parser does

    names: list[str] = []
    for extension in extensions:
        if isinstance(extension, x509.SubjectAlternativeName):
            names += _hosts_best_first(extension.get_values_for_type(x509.DNSName))
            names += [str(address) for address in extension.get_values_for_type(x509.IPAddress)]
    common_names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    names += [str(name.value) for name in common_names]
    return names[0] if names else NO_NAME


def _hosts_best_first(dns_names: list[str]) -> list[str]:
    # The name to verify must be a concrete host, so `*.example.com` becomes `berth.example.com`.
    hosts = [name.replace("*", "berth") for name in dns_names]
    return sorted(hosts, key=_rank_of_host)


def _rank_of_host(host: str) -> int:
    """Return a lower number for a more specific name."""
    if host.endswith(".svc"):  # the name of a Kubernetes Service
        return 0
    if "." in host:
        return 1
    if host != "localhost":
        return 2
    return 3
