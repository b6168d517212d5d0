"""TLS of the server: certificates from files, read again when the files change, and callers' certificates checked.

gRPC asks for the certificate before each handshake, in a thread of its own. What can't be used (a pair that is half
written, a file that is gone for a moment) leaves the old one in force. TLS is 1.2 or 1.3, as gRPC has it.
"""

import ssl
import threading
from dataclasses import dataclass
from pathlib import Path

import grpc

from berth_server.config.settings import TlsFiles
from berth_server.observability.logging import Log

_Stamp = tuple[tuple[int, int, int], ...]


class TlsError(Exception):
    """The files can't be used. The message is one sentence for the operator."""


@dataclass(frozen=True, slots=True)
class _Content:
    certificate: bytes
    key: bytes
    client_ca: bytes | None


class Certificates:
    """The files, and what of them is in force."""

    def __init__(self, files: TlsFiles, log: Log) -> None:
        """Read them. Raises TlsError."""
        self._files = files
        self._log = log
        self._lock = threading.Lock()
        self._stamp = self._stamps()
        self._said = ""
        self._content = self._read()

    @property
    def authenticates(self) -> bool:
        """Whether callers must have a certificate."""
        return self._files.client_ca is not None

    def credentials(self) -> grpc.ServerCredentials:
        """Return what a port is opened with."""
        return grpc.dynamic_ssl_server_credentials(
            _configuration(self._content),
            self.fetch,  # type: ignore[arg-type] # None means that nothing is new, which the stubs do not know
            require_client_authentication=self.authenticates,
        )

    def fetch(self) -> grpc.ServerCertificateConfiguration | None:
        """Return what the files have now; None: what is in force stays. Never raises."""
        with self._lock:
            try:
                stamp = self._stamps()
                if stamp == self._stamp:
                    return None
                content = self._read()
            except TlsError as error:
                if str(error) != self._said:
                    self._said = str(error)
                    self._log.warning("the certificate in force stays", reason=str(error))
                return None
            self._stamp, self._said = stamp, ""
            if content == self._content:
                return None
            self._content = content
            self._log.info("a new certificate is in force", file=str(self._files.certificate))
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
        # gRPC would take a pair that does not fit together, and then fail every handshake.
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(files.certificate, files.key)
        except (ssl.SSLError, OSError) as error:
            raise TlsError(f"{files.certificate} and {files.key} are no certificate and its key: {error}") from None
        if files.client_ca is not None:
            try:
                ssl.create_default_context(cafile=str(files.client_ca))
            except (ssl.SSLError, OSError) as error:
                raise TlsError(f"{files.client_ca} has no certificate: {error}") from None
        return content


def _configuration(content: _Content) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration(
        [(content.key, content.certificate)], root_certificates=content.client_ca
    )


def _bytes(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise TlsError(f"{path} can't be read: {(error.strerror or str(error)).lower()}") from None


def _stamp(path: Path) -> tuple[int, int, int]:
    """Return what changes with a file, also when it is a link that Kubernetes moves."""
    try:
        found = path.stat()
    except OSError as error:
        raise TlsError(f"{path} can't be read: {(error.strerror or str(error)).lower()}") from None
    return found.st_mtime_ns, found.st_ino, found.st_size
