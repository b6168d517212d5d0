"""What the API server would do with a manifest that was never submitted, as predicted by a `Kind`."""

from collections.abc import Iterable
from dataclasses import replace
from fractions import Fraction
from typing import Final

from berth_server.objects.frozen import Frozen

APPLIED: Final = "applied:"
"""The UID prefix of an object that exists only in a simulation."""
SMALLEST_OBJECT: Final = 1024
_SMALLEST_VALUE: Final = 32


def size_of(content: bytes) -> int:
    """Return the bytes that an object counts toward a limit. Even an empty object or value takes memory."""
    return max(len(content), _SMALLEST_VALUE * content.count(b","), SMALLEST_OBJECT)


class TooCostlyError(Exception):
    """One manifest would block the event loop. The message has the cause and the fix."""


class MissingObject(str):  # noqa: SLOT000 -- a subclass of str cannot have slots that hold values
    """The text of a caveat that is about an object which Berth did not find, with the kind of that object."""

    kind: str

    @classmethod
    def of(cls, kind: str, text: str) -> "MissingObject":
        """Return the caveat."""
        caveat = cls(text)
        caveat.kind = kind
        return caveat


class Charge(Frozen):
    """What one object counts against one limit of a ResourceQuota. Amounts are in the units of `Item.requests`."""

    quota: str
    """The quota's `namespace/name`."""
    limit: str
    """The key in `spec.hard`, such as `requests.cpu`."""
    kind: str
    """The kind of item in whose units the amounts are."""
    resource: str
    """The resource that `limit` counts, such as `cpu`."""
    amount: int | Fraction
    hard: int | Fraction
    used: int | Fraction | None
    """The usage that the cluster reports, or None if it is to be summed from the requests in the namespace."""
    entry: str = ""
    """The entry of `spec.resourceClaims` whose claim is counted. A member shares the claims that its group has."""


class Admitted(Frozen):
    """The predicted result of admission."""

    manifest: bytes
    """The object as it would be stored."""
    refusal: str = ""
    """Why the API server would refuse the object, or empty."""
    caveats: tuple[str, ...] = ()
    """The parts of admission that could not be predicted."""
    charges: tuple[Charge, ...] = ()
    pinned_to: str = ""
    """The candidate that the manifest of a new item is assigned to. The item only asks for it."""

    @property
    def size(self) -> int:
        """The bytes that the object counts toward a limit. Each charge is summed in one step with all the others."""
        return size_of(self.manifest) + SMALLEST_OBJECT * len(self.charges)

    def of_part(self, title: str) -> "Admitted":
        """Return the result with the object's title in its refusal, for `with_parts`."""
        return replace(self, refusal=f"{title}: {self.refusal}") if self.refusal else self

    def with_parts(self, parts: Iterable["Admitted"]) -> "Admitted":
        """Add the refusals and charges of objects that are created for this one, such as its claims."""
        whole = self
        for part in parts:
            whole = replace(whole, refusal=whole.refusal or part.refusal, charges=whole.charges + part.charges)
        return whole
