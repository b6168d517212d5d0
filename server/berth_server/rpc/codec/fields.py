"""Validates single request fields: sizes, names, versions and durations.

Each function records violations in `check` and returns a value of the right type. An invalid value never leaves the
decoder, which raises the violations at its end. Durations are compared in integer nanoseconds, so bounds are exact.
"""

from typing import Final

from google.protobuf.duration_pb2 import Duration

from berth_server.rpc.codec.violations import Violations

MAX_ROWS: Final = 1000
MAX_NAME: Final = 253  # the longest name of a Kubernetes object (DNS subdomain, RFC 1123)
MAX_NAMESPACE: Final = 63  # a namespace is a DNS label
MAX_TOKEN: Final = 2048  # far longer than any token that the server returns
_MAX_VERSION_DIGITS: Final = 39  # KEP-5504: a resourceVersion is a decimal integer of at most 128 bits
_NANOS_PER_SECOND: Final = 10**9
_MAX_DURATION_SECONDS: Final = 315_576_000_000  # google.protobuf.Duration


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
