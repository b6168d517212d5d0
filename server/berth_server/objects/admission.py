"""The predicted result of admission: what the API server would do with a manifest that was never submitted.

A simulation or a dry run gets manifests, which have not passed admission as stored objects have. A LimitRange may still
add requests to such a Pod, and a ResourceQuota may refuse it. Each `Kind` predicts that, and returns an `Admitted`.

A caller can send any manifest, so the result has an estimated `size`, for the memory limit of a simulation.
"""

from collections.abc import Iterable
from dataclasses import replace
from fractions import Fraction
from typing import Final

from berth_server.objects.frozen import Frozen

APPLIED: Final = "applied:"
"""The UID prefix of an object that exists only in a simulation."""
SMALLEST_OBJECT: Final = 1024
"""The fewest bytes that one object counts toward a memory limit."""
_SMALLEST_VALUE: Final = 32
"""The fewest bytes that one JSON value counts. The number of values is estimated from the commas."""


def size_of(content: bytes) -> int:
    """Return the bytes that an object's JSON counts toward a limit. Even an empty object or value takes memory."""
    return max(len(content), _SMALLEST_VALUE * content.count(b","), SMALLEST_OBJECT)


class TooCostlyError(Exception):
    """Evaluating one manifest would block the event loop for too long. The message has the cause and the fix."""


class MissingObject(str):  # noqa: SLOT000 -- a subclass of str cannot have slots that hold values
    """The text of a caveat about an object that Berth did not find. `kind` is the kind of that object.

    A response lists these kinds in `missing_kinds`, so that a client that reads files can say which kinds the files
    lack.
    """

    kind: str

    @classmethod
    def of(cls, kind: str, text: str) -> "MissingObject":
        """Return the caveat `text`, marked with the kind of the missing object."""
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
    """The limit's value in `spec.hard`."""
    used: int | Fraction | None
    """The usage that the cluster reports, or None if it is to be summed from the requests in the namespace."""
    entry: str = ""
    """The name of the entry in a Pod's or group's `spec.resourceClaims` whose claim is counted, or else empty.

    If a Pod's group has an entry of that name, the members share the claim, so it is not charged to each of them.
    """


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
    """The candidate that the manifest names, as in `spec.nodeName`, or empty. The item is not bound there yet."""

    @property
    def size(self) -> int:
        """The bytes that the object counts toward a memory limit.

        Each charge counts as a small object, because all charges are summed in one step of the event loop.
        """
        return size_of(self.manifest) + SMALLEST_OBJECT * len(self.charges)

    def of_part(self, title: str) -> "Admitted":
        """Prefix the refusal with a `title` such as "the claim of volume data", for use in `with_parts`."""
        return replace(self, refusal=f"{title}: {self.refusal}") if self.refusal else self

    def with_parts(self, parts: Iterable["Admitted"]) -> "Admitted":
        """Add the charges of the objects that are created for this one, such as its claims. The first refusal wins."""
        whole = self
        for part in parts:
            whole = replace(whole, refusal=whole.refusal or part.refusal, charges=whole.charges + part.charges)
        return whole
