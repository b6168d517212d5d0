"""Gives OpenSSL the content of a CA file, which it would otherwise read without a limit."""

import ssl


def trust_ca(context: ssl.SSLContext, ca: bytes) -> None:
    """Add the certificates in PEM to those that the context trusts. Raises SSLError."""
    text = ca.decode("ascii", errors="ignore")  # only PEM's comments are not ASCII
    # With the added line end, an empty file raises SSLError, as any other invalid file does.
    context.load_verify_locations(cadata=text + "\n")
