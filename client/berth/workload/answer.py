"""An API server's answer: the stored object on success, or a code, reason and causes on failure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from berth.workload.codec import encode
from berth.workload.errors import FieldError
from berth.workload.models import AnyObject
from berth.workload.type_checks import DecodeError
from berth.workload.validation.formats import MAX_LONG_NAME

# The metav1.StatusReason of each possible error code.
REASONS = {
    400: "BadRequest",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    409: "Conflict",
    422: "Invalid",
    500: "",  # the API server sets no reason
}
# How many causes the message of a 422 spells out.
_MAX_CAUSES_IN_MESSAGE = 8


@dataclass(frozen=True, slots=True)
class Stored:
    """An object as it would be stored. `head` has its apiVersion and kind."""

    head: Mapping[str, str]
    model: AnyObject


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """The answer to one request.

    Attributes:
        code: the HTTP status: 201 created, 200 updated, or an error.
        reason: `Status.reason` of an error, such as "Invalid"; empty on success and for a 500.
        message: a human-readable description of the error; empty on success.
        causes: the field errors of a 422, each with `field`, `reason` and `message`.
        warnings: notes that a client should show even on success, such as unknown fields that were dropped.
        unknown_fields: the paths of those unknown fields. Their warnings come first, in the same order.
        undecodable: the field of the sent object that has the wrong type, for a 400.
        stored: the source of the `object` property; None if the request was rejected.
    """

    code: int
    reason: str = ""
    message: str = ""
    causes: tuple[FieldError, ...] = ()
    warnings: tuple[str, ...] = ()
    unknown_fields: tuple[str, ...] = field(default=(), repr=False, compare=False)
    undecodable: DecodeError | None = field(default=None, repr=False, compare=False)
    stored: "Stored | None" = field(default=None, repr=False)

    @property
    def object(self) -> dict[str, Any] | None:
        """The JSON that would be stored, without server-generated fields (uid, times), or None if rejected.

        It is built on each access, because most callers never need it. The caller may modify the result.
        """
        # `served` adds the nulls and empty objects that an API server writes for unset fields.
        return None if self.stored is None else {**self.stored.head, **encode(self.stored.model, served=True)}

    @property
    def accepted(self) -> bool:
        """Whether the request would succeed."""
        return self.code < 400

    @property
    def verdict(self) -> str:
        """`accepted` or `rejected`."""
        return "accepted" if self.accepted else "rejected"


class Refusal(Exception):  # noqa: N818 - an answer, not a failure
    """Ends a request with an error status. Any step of `review` may raise a Refusal, which becomes the Answer."""

    def __init__(
        self,
        code: int,
        message: str,
        *,
        reason: str = "",
        causes: tuple[FieldError, ...] = (),
        undecodable: DecodeError | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason or REASONS[code]
        self.message = message
        self.causes = causes
        self.undecodable = undecodable

    def answer(self, warnings: tuple[str, ...]) -> Answer:
        """Return this error as an Answer."""
        return Answer(
            code=self.code,
            reason=self.reason,
            message=self.message,
            causes=self.causes,
            warnings=warnings,
            undecodable=self.undecodable,
        )


def invalid_object(kind: str, name: str, causes: tuple[FieldError, ...]) -> Refusal:
    """Return a 422 error. Its causes list all field errors, and its message shows the first few."""
    shown = [str(cause) for cause in causes[:_MAX_CAUSES_IN_MESSAGE]]
    if len(causes) > _MAX_CAUSES_IN_MESSAGE:
        shown.append(f"and {len(causes) - _MAX_CAUSES_IN_MESSAGE} more")
    return Refusal(422, f'{kind} "{name[:MAX_LONG_NAME]}" is invalid: {"; ".join(shown)}', causes=causes)
