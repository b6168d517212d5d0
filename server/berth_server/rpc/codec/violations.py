"""Collects all invalid fields of one request, so that the caller can fix them together.

This module handles only field paths and descriptions, and knows no protobuf message.
"""

from typing import Final, TypeVar

from berth_server.api.errors import FieldViolation, PlacementError, Reason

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
