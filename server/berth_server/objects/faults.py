"""Validation errors in users' objects, represented as values.

An unsupported value, such as a selector's operator `Matches`, may be valid in a newer API version, so the object waits.
An invalid value, such as the operator `In` without values, breaks a known rule, so the object fails. An object with
both types of error waits. A parser must therefore continue after the first error: it reports each error to a `Faults`
collector instead of raising.
"""

from dataclasses import field
from typing import Final

import msgspec

from berth_server.objects.frozen import PSEUDONYM, read_only
from berth_server.objects.truncation import truncate

_MESSAGE_BYTES: Final = 1024
_PATH_BYTES: Final = 384
"""The longest field path. Users choose the keys in a path, so it is cut to leave space for the rest of the message."""
UNSUPPORTED_FIELD: Final = "UnsupportedField"
"""The reason for any unsupported value."""
INVALID_AFFINITY: Final = "InvalidAffinity"
"""The reason for any invalid affinity term or label selector."""


@read_only
class Fault:
    """One error at one field path.

    `reason` is one of a fixed set of reasons for that kind of object. `message` is at most 1 KiB of UTF-8.
    """

    reason: str
    path: str = field(metadata=PSEUDONYM)
    message: str = field(metadata=PSEUDONYM)
    """`path: problem`."""

    @property
    def problem(self) -> str:
        """What is wrong with the value."""
        return self.message.removeprefix(f"{self.path}: ")


class UnsupportedField(Fault):
    """A value that this version does not know."""

    __slots__ = ()


class InvalidSpec(Fault):
    """A value that breaks a known validation rule."""

    __slots__ = ()


class Faults:
    """Collects errors while one object is parsed. It keeps the first unsupported and the first invalid value."""

    __slots__ = ("_invalid", "_unsupported")

    def __init__(self) -> None:
        self._unsupported: UnsupportedField | None = None
        self._invalid: InvalidSpec | None = None

    def unsupported(self, path: str, value: object) -> None:
        """Report a value that this version does not know. The message shows the value as JSON."""
        if self._unsupported is not None:
            return
        short_path = truncate(path, _PATH_BYTES, "…")
        problem = f"this version does not support the value {shown(value, _MESSAGE_BYTES)}"
        message = truncate(f"{short_path}: {problem}", _MESSAGE_BYTES, "…")
        self._unsupported = UnsupportedField(UNSUPPORTED_FIELD, short_path, message)

    def invalid(self, reason: str, path: str, problem: str) -> None:
        """Report an invalid value. The message is `path: problem`."""
        if self._invalid is not None:
            return
        short_path = truncate(path, _PATH_BYTES, "…")
        message = truncate(f"{short_path}: {problem}", _MESSAGE_BYTES, "…")
        self._invalid = InvalidSpec(reason, short_path, message)

    def first(self) -> Fault | None:
        """The first unsupported value, else the first invalid one, else None."""
        return self._unsupported or self._invalid


def shown(value: object, limit: int = 128) -> str:
    """Format a value as JSON of at most `limit` bytes, or name its type if it cannot be encoded. Never raises."""
    try:
        return truncate(msgspec.json.encode(value).decode(), limit, "…")
    except (TypeError, ValueError, RecursionError):  # too deep, too many digits, a lone surrogate
        return f"of type {type(value).__name__}"
