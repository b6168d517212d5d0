"""Who calls, as far as the transport knows it. Whether a caller may do what it asks is not decided here."""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final

import grpc.aio

from berth_server.objects.access import User

UNIX_IDENTITY: Final = "unix"
LOCAL_IDENTITY: Final = "local"
CERTIFICATE: Final = "cert:"
_COMMON_NAME: Final = "x509_common_name"
_ALTERNATIVE_NAME: Final = "x509_subject_alternative_name"


@dataclass(frozen=True, slots=True)
class Caller:
    """Who calls. `user` None: the way in is trusted, and no right is asked for."""

    identity: str
    user: User | None = None


calling: Final[ContextVar[Caller | None]] = ContextVar("calling", default=None)
"""Who calls, for the rest of a call and whatever it starts. None: nobody was asked."""


def known_caller() -> str:
    """Return the identity of the current caller if quotas apply to it, else the empty string."""
    caller = calling.get()
    return "" if caller is None or caller.user is None else caller.identity


def caller_of(context: grpc.aio.ServicerContext[Any, Any]) -> str:
    """Return the identity of a caller: whom a doorman admitted, else what the transport knows."""
    caller = calling.get()
    return identity_of(context) if caller is None else caller.identity


def identity_of(context: grpc.aio.ServicerContext[Any, Any]) -> str:
    """Return what the transport knows: `cert:` and the name in a certificate, or the kind of socket that let it in.

    The name is the subject's common name, else its first alternative name.
    """
    if context.peer().startswith("unix:"):
        return UNIX_IDENTITY
    known = context.auth_context()
    for key in (_COMMON_NAME, _ALTERNATIVE_NAME):
        for name in known.get(key) or ():
            return CERTIFICATE + name.decode(errors="replace")
    return LOCAL_IDENTITY
