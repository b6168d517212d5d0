"""What the API server would do with a manifest that was never submitted, as predicted by a `Kind`."""

from dataclasses import dataclass
from fractions import Fraction
from typing import Final

APPLIED: Final = "applied:"
"""The UID prefix of an object that exists only in a simulation."""


class MissingObject(str):  # noqa: SLOT000 -- a subclass of str cannot have slots that hold values
    """The text of a caveat that is about an object which Berth did not find, with the kind of that object."""

    kind: str

    @classmethod
    def of(cls, kind: str, text: str) -> "MissingObject":
        """Return the caveat."""
        caveat = cls(text)
        caveat.kind = kind
        return caveat


@dataclass(frozen=True, slots=True)
class Charge:
    """What one item counts against one limit of a ResourceQuota. Amounts are in the units of `Item.requests`."""

    quota: str
    """The quota's `namespace/name`."""
    limit: str
    """The key in `spec.hard`, such as `requests.cpu`."""
    resource: str
    """The resource that `limit` counts, such as `cpu`."""
    amount: int | Fraction
    hard: int | Fraction
    used: int | Fraction | None
    """The usage that the cluster reports, or None if it is to be summed from the requests in the namespace."""


@dataclass(frozen=True, slots=True)
class Admitted:
    """The predicted result of admission."""

    manifest: bytes
    """The object as it would be stored."""
    refusal: str = ""
    """Why the API server would refuse the object, or empty."""
    caveats: tuple[str, ...] = ()
    """The parts of admission that could not be predicted."""
    charges: tuple[Charge, ...] = ()
