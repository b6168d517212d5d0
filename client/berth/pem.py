"""Sets up OpenSSL for connections to an API server, from the contents of PEM files."""

import ssl
import tempfile
from pathlib import Path
from typing import Final

ACCOUNT_FOLDER: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""Where each Pod has the CA of its API server, beside the token of its service account."""


def client_context(ca: bytes | None, *, verify: bool) -> ssl.SSLContext:
    """Return an SSL context that is exactly as strict as client-go. Raises SSLError if `ca` is not PEM.

    Without `ca`, the system's CAs are trusted. Without `verify`, any server certificate is accepted.
    """
    # Avoid `create_default_context`: from Python 3.13 it rejects CAs without a key identifier or a key usage, and some
    # Kubernetes clusters have such CAs.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # Go also trusts an intermediate CA without its root
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif ca is None:
        context.load_default_certs()
    else:
        trust_ca(context, ca)
    return context


def trust_ca(context: ssl.SSLContext, ca: bytes) -> None:
    """Add the certificates in PEM to those that the context trusts. Raises SSLError.

    This takes the content of a file, because OpenSSL would read a path without a limit.
    """
    text = ca.decode("ascii", errors="ignore")  # only PEM's comments are not ASCII
    # With the added line end, an empty file raises SSLError, as any other invalid file does.
    context.load_verify_locations(cadata=text + "\n")


def present_certificate(context: ssl.SSLContext, certificate: bytes, key: bytes | None) -> None:
    """Load a client certificate. Without a separate key, its PEM must contain one. Raises OSError, such as SSLError."""
    # `ssl` reads only files, and Windows cannot open a NamedTemporaryFile a second time.
    with tempfile.TemporaryDirectory() as folder:
        chain_file = Path(folder, "chain")
        key_file = Path(folder, "key")
        chain_file.write_bytes(certificate)
        key_file.write_bytes(certificate if key is None else key)
        # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
        context.load_cert_chain(chain_file, key_file, password="")
