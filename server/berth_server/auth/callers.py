"""The identity of the current caller, which authorization, the audit log and the limits read.

An identity is `unix` on a Unix socket, `user:NAME` if the caller is a Kubernetes user, `cert:NAME` with only a client
certificate, and otherwise `local`.
"""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Final

from berth_server.objects.access import User
from berth_server.objects.frozen import Frozen

UNIX_IDENTITY: Final = "unix"
LOCAL_IDENTITY: Final = "local"
CERTIFICATE: Final = "cert:"
USER: Final = "user:"
Recheck = Callable[[], Awaitable[None]]
"""Repeats a check for a call that is still open. Raises PlacementError if the call must end."""


class Caller(Frozen):
    """An authenticated caller. `user` is None for a trusted caller, which has every right."""

    identity: str
    user: User | None = None
    recheck: Recheck | None = None
    """Checks the identity again. None for a trusted caller."""


calling: Final[ContextVar[Caller | None]] = ContextVar("calling", default=None)
"""The identity behind the current gRPC call, inherited by the tasks that it starts. None if authentication is off."""


def known_caller() -> str:
    """Return the caller's identity for quotas. It is empty if the caller is trusted or authentication is off."""
    caller = calling.get()
    return "" if caller is None or caller.user is None else caller.identity
