"""Validates single request fields, so that the caller learns of all invalid ones together.

Each function records violations in `check` and returns a value of the right type. An invalid value never leaves the
decoder, which raises the violations at its end. Durations are compared in integer nanoseconds, so bounds are exact.
"""

from typing import Final, TypeVar

from google.protobuf.duration_pb2 import Duration

from berth_server.api.errors import FieldViolation, PlacementError, Reason

MAX_ROWS: Final = 1000
MAX_NAME: Final = 253  # the longest name of a Kubernetes object (DNS subdomain, RFC 1123)
MAX_NAMESPACE: Final = 63  # a namespace is a DNS label
MAX_TOKEN: Final = 2048  # far longer than any token that the server returns
_MAX_VERSION_DIGITS: Final = 39  # KEP-5504: a resourceVersion is a decimal integer of at most 128 bits
_NANOS_PER_SECOND: Final = 10**9
_MAX_DURATION_SECONDS: Final = 315_576_000_000  # google.protobuf.Duration

T = TypeVar("T")
MAX_VIOLATIONS: Final = 10_000
"""Decoding stops at this many violations, because one request could contain a million."""


class Violations:
    """The violations of one request. Decoders add to it, and then call `result_or_raise`."""

    __slots__ = ("_found", "_reason")

    def __init__(self) -> None:
        self._found: list[FieldViolation] = []
        self._reason = Reason.UID_REQUIRED
        """The reason of the error. It stays UID_REQUIRED as long as every violation is a missing UID."""

    def add(self, field: str, description: str) -> None:
        """Record that `field` (a proto field path) is invalid. `description` states the requirement.

        Once there are MAX_VIOLATIONS violations, this raises PlacementError, as `raise_if_any` does.
        """
        self._found.append(FieldViolation(field, description))
        self._reason = Reason.INVALID_FIELD
        if len(self._found) >= MAX_VIOLATIONS:
            self.raise_if_any()

    def add_missing_uid(self, field: str) -> None:
        """Record a missing UID. The error's reason is UID_REQUIRED, or INVALID_FIELD if there are other violations."""
        self._found.append(
            FieldViolation(field, "is required in a call that reserves, releases or binds; get it from a read")
        )

    def result_or_raise(self, value: T) -> T:
        """Return `value` if there are no violations. Otherwise raise PlacementError with all of them."""
        if self._found:
            self.raise_if_any()
        return value

    def raise_if_any(self) -> None:
        """Raise PlacementError with all violations so far, if there are any."""
        if not self._found:
            return
        first = self._found[0]
        message = f"{first.field}: {first.description}."
        if len(self._found) > 1:
            message = f"{len(self._found)} fields are wrong; the first is {message}"
        raise PlacementError(self._reason, message, metadata={"field": first.field}, violations=self._found)


def row_count(value: int, field: str, check: Violations, *, default: int) -> int:
    """Validate a row count of at most MAX_ROWS. Return `default` for 0, which means that the field is unset."""
    if not 0 <= value <= MAX_ROWS:
        check.add(field, f"must be 0 to {MAX_ROWS}, not {value}")
    return value or default


def bounded(value: str, field: str, check: Violations, *, most: int = MAX_NAME) -> str:
    """Validate a string of at most `most` characters. It may be empty."""
    if len(value) > most:
        check.add(field, f"must have at most {most} characters, not {len(value)}")
    return value


def required(value: str, field: str, check: Violations) -> str:
    """Validate a name of 1 to 253 characters. This does not check that the object exists."""
    if not value:
        check.add(field, "must not be empty")
    return bounded(value, field, check)


def resource_version(value: str, field: str, check: Violations) -> int:
    """Parse a resourceVersion as an integer. An empty one becomes 0, which means any version."""
    if not value:
        return 0
    has_only_digits = value.isascii() and value.isdecimal()
    if not has_only_digits or len(value) > _MAX_VERSION_DIGITS:
        check.add(field, "must be a decimal integer, as in metadata.resourceVersion")
        return 0
    return int(value)


def seconds(value: Duration, field: str, check: Violations, *, most: int = _MAX_DURATION_SECONDS) -> float:
    """Validate a duration of 0 to `most` seconds, and return its seconds as a correctly rounded float."""
    total_nanos = value.seconds * _NANOS_PER_SECOND + value.nanos
    signs_differ = value.seconds * value.nanos < 0
    if signs_differ or abs(value.nanos) >= _NANOS_PER_SECOND:
        check.add(field, "is not a valid duration: seconds and nanos differ in sign, or nanos are a second or more")
    elif total_nanos < 0:
        check.add(field, "must not be negative")
    elif total_nanos > most * _NANOS_PER_SECOND:
        check.add(field, f"must be at most {most} s")
    return total_nanos / _NANOS_PER_SECOND
