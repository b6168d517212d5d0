"""The TLS settings for the API server: the CA bundle and the client certificate.

The settings hold the contents of the files and not their paths, because a rotated certificate keeps its path.
"""

import ssl
from dataclasses import dataclass, field

from berth.pem import client_context, present_certificate


class TlsError(ValueError):
    """The certificates are unusable. The message is part of a sentence for the operator."""


@dataclass(frozen=True, slots=True)
class Tls:
    """TLS settings, as PEM bytes. Equal settings can share connections.

    If `authority` is None, the system's CAs are used. If `verify` is false, any server certificate is accepted.
    """

    authority: bytes | None = None
    certificate: bytes | None = None
    key: bytes | None = field(default=None, repr=False)
    verify: bool = True

    def context(self) -> ssl.SSLContext:
        """Return a new SSL context that is exactly as strict as client-go. Raises TlsError."""
        try:
            context = client_context(self.authority, verify=self.verify)
        except ssl.SSLError as error:
            raise TlsError(f"the certificate authority is not a PEM certificate ({_reason(error)})") from None
        if self.certificate is not None:
            try:
                present_certificate(context, self.certificate, self.key)
            except OSError as error:  # includes SSLError
                raise TlsError(f"the client certificate and its key can't be used ({_reason(error)})") from None
        return context


def _reason(error: Exception) -> str:
    reason = error.reason if isinstance(error, ssl.SSLError) else None
    return reason.replace("_", " ").lower() if reason else str(error)
