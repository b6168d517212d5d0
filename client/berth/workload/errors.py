"""Field errors as the Kubernetes API reports them: a reason, a field path and a message."""

from dataclasses import dataclass
from enum import StrEnum

# A message quotes at most this many characters of a value.
_MAX_QUOTED_CHARACTERS = 80


class CauseType(StrEnum):
    """The `reason` of a cause in a Status (metav1.CauseType)."""

    REQUIRED = "FieldValueRequired"
    INVALID = "FieldValueInvalid"
    DUPLICATE = "FieldValueDuplicate"
    FORBIDDEN = "FieldValueForbidden"
    NOT_SUPPORTED = "FieldValueNotSupported"
    TOO_MANY = "FieldValueTooMany"
    TOO_LONG = "FieldValueTooLong"


_PHRASE_BY_REASON = {
    CauseType.REQUIRED: "Required value",
    CauseType.INVALID: "Invalid value",
    CauseType.DUPLICATE: "Duplicate value",
    CauseType.FORBIDDEN: "Forbidden",
    CauseType.NOT_SUPPORTED: "Unsupported value",
    CauseType.TOO_MANY: "Too many",
    CauseType.TOO_LONG: "Too long",
}


@dataclass(frozen=True, slots=True)
class FieldError:
    """One validation error.

    Attributes:
        reason: the type of error.
        field: the exact path, as in `spec.podGroupTemplates[0].name`.
        detail: a human-readable explanation, whose wording may change.
        value: the offending value as displayed, or None if it is not worth showing.
    """

    reason: CauseType
    field: str
    detail: str
    value: str | None = None

    @property
    def message(self) -> str:
        """The error message without the field path."""
        words = _PHRASE_BY_REASON[self.reason]
        return ": ".join(part for part in (words, self.value, self.detail) if part)

    def __str__(self) -> str:
        return f"{self.field}: {self.message}"


def required(field: str, detail: str = "") -> FieldError:
    """Return the error for a missing value."""
    return FieldError(CauseType.REQUIRED, field, detail)


def invalid(field: str, value: object, detail: str) -> FieldError:
    """Return the error for a value that breaks a rule."""
    return FieldError(CauseType.INVALID, field, detail, _show(value))


def frozen(field: str) -> FieldError:
    """Return the error for a change to an immutable field."""
    return FieldError(CauseType.INVALID, field, "field is immutable")


def duplicate(field: str, value: object) -> FieldError:
    """Return the error for a duplicate key."""
    return FieldError(CauseType.DUPLICATE, field, "", _show(value))


def forbidden(field: str, detail: str) -> FieldError:
    """Return the error for a field that may not be set."""
    return FieldError(CauseType.FORBIDDEN, field, detail)


def not_supported(field: str, value: object, allowed: tuple[str, ...]) -> FieldError:
    """Return the error for a value that is not one of `allowed`."""
    words = ", ".join(f'"{word}"' for word in allowed)
    return FieldError(CauseType.NOT_SUPPORTED, field, f"supported values: {words}", _show(value))


def too_many(field: str, count: int, limit: int) -> FieldError:
    """Return the error for a list with too many items."""
    return FieldError(CauseType.TOO_MANY, field, f"must have at most {limit} items", str(count))


def too_long(field: str, limit: int) -> FieldError:
    """Return the error for a string with too many bytes."""
    return FieldError(CauseType.TOO_LONG, field, f"may not be more than {limit} bytes")


def _show(value: object) -> str | None:
    if value is None:
        return None
    if isinstance(value, str):
        return f'"{value}"' if len(value) <= _MAX_QUOTED_CHARACTERS else f'"{value[:_MAX_QUOTED_CHARACTERS]}..."'
    return str(value)
