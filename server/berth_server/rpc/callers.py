"""Reads the caller's credentials from a gRPC call. `auth` validates them."""

from typing import Any, Final

import grpc.aio

from berth_server.auth.callers import CERTIFICATE, LOCAL_IDENTITY, UNIX_IDENTITY, calling, known_caller
from berth_server.rpc.read_line import Origin

Context = grpc.aio.ServicerContext[Any, Any]
FORWARDED_KEY: Final = "berth-forwarded"
"""Marks a forwarded call, which is not forwarded again, and has the client's address. It grants no right."""
_SCHEME: Final = "bearer "


def caller_of(context: Context) -> str:
    """Return the identity of the authenticated caller, or that of the connection if authentication is off."""
    caller = calling.get()  # a context variable, which authentication sets for the current call
    return identity_of(context) if caller is None else caller.identity


def origin_of(context: Context) -> Origin:
    """Return with whom the reads of this call share their rounds."""
    # All clients behind a standby have its address. Those on a Unix socket have none, so the SDKs vary the user agent.
    metadata = context.invocation_metadata() or ()
    marks = [str(value) for key, value in metadata if key in (FORWARDED_KEY, "user-agent")]
    connection = " ".join([context.peer(), *marks])
    return Origin(known_caller() or connection, connection)


def identity_of(context: Context) -> str:
    """Return the identity of the connection.

    This is `cert:` plus the name in the client certificate. Without a certificate, it is a fixed name for the type of
    socket.
    """
    if context.peer().startswith("unix:"):
        return UNIX_IDENTITY
    peer_properties = context.auth_context()
    # Take the certificate's first name, and prefer its common name.
    for key in ("x509_common_name", "x509_subject_alternative_name"):
        names = list(peer_properties.get(key) or ())
        if names:
            return CERTIFICATE + names[0].decode(errors="replace")
    return LOCAL_IDENTITY


def token_of(context: Context) -> str:
    """Return the call's bearer token. Return the empty string if the call has no token or more than one."""
    metadata = context.invocation_metadata() or ()
    headers = [value for key, value in metadata if key == "authorization"]
    if len(headers) != 1:
        return ""

    header = headers[0]
    if not isinstance(header, str) or not header.lower().startswith(_SCHEME):
        return ""
    return header[len(_SCHEME) :].strip()
