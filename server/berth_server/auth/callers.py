"""The identity of the current caller."""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from berth_server.objects.access import User

UNIX_IDENTITY: Final = "unix"
LOCAL_IDENTITY: Final = "local"
CERTIFICATE: Final = "cert:"
USER: Final = "user:"


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated caller. `user` is None for a trusted caller, which has every right."""

    identity: str
    user: User | None = None


calling: Final[ContextVar[Caller | None]] = ContextVar("calling", default=None)
"""The caller of the current call and of the tasks that it starts. None if authentication is off."""


def known_caller() -> str:
    """Return the identity of the current caller if quotas apply to it, else the empty string."""
    caller = calling.get()
    return "" if caller is None or caller.user is None else caller.identity
