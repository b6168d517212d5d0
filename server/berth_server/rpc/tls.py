"""Server TLS: loads certificates from files, reloads them when the files change, and verifies client certificates.

gRPC fetches the certificate before each handshake, in its own thread. If the files are unusable, for example half
written or briefly missing, the previous certificate stays in use. gRPC supports TLS 1.2 and 1.3.
"""

import ssl
import threading
from dataclasses import dataclass
from pathlib import Path

import grpc

from berth.manifests.limits import problem_of, read_bytes
from berth_server.config.settings import TlsFiles
from berth_server.observability.logging import Log

_Stamp = tuple[tuple[int, int, int], ...]


class ListenerTlsError(Exception):
    """The certificate files are unusable. The message is one sentence for the operator."""


@dataclass(frozen=True, slots=True)
class _Content:
    certificate: bytes
    key: bytes
    client_ca: bytes | None


class Certificates:
    """The certificate files, and the last valid content that was read from them."""

    def __init__(self, files: TlsFiles, log: Log) -> None:
        """Read the files. Raises TlsError."""
        self._files = files
        self._log = log
        self._lock = threading.Lock()
        self._stamp = self._stamps()
        self._said = ""
        self._content = self._read()

    @property
    def authenticates(self) -> bool:
        """Whether clients must present a certificate."""
        return self._files.client_ca is not None

    def credentials(self) -> grpc.ServerCredentials:
        """Return the credentials for a TLS port."""
        return grpc.dynamic_ssl_server_credentials(
            _configuration(self._content),
            self.fetch,  # type: ignore[arg-type] # the stubs do not allow None, which means unchanged
            require_client_authentication=self.authenticates,
        )

    def fetch(self) -> grpc.ServerCertificateConfiguration | None:
        """Return the new configuration if the files changed, or None to keep the current one. Never raises."""
        with self._lock:
            try:
                stamp = self._stamps()
                if stamp == self._stamp:
                    return None
                content = self._read()
            except ListenerTlsError as error:
                if str(error) != self._said:
                    self._said = str(error)
                    self._log.warning("cannot reload the certificate; keeping the old one", reason=str(error))
                return None
            self._stamp, self._said = stamp, ""
            if content == self._content:
                return None
            self._content = content
            self._log.info("loaded a new certificate", file=str(self._files.certificate))
            return _configuration(content)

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
