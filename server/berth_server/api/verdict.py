"""The answer to "would it be placed?", which every call gives in the same form."""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen


class VerdictCode(Enum):
    """The possible answers. `resources.proto` describes each."""

    FITS = "Fits"
    PLACED = "Placed"
    NOT_JUDGED = "NotJudged"
    UNSCHEDULABLE = "Unschedulable"
    REFUSED = "Refused"
    INVALID = "Invalid"
    INELIGIBLE = "Ineligible"
    FAILED = "Failed"
    WITH_GROUP = "WithGroup"


class InvalidField(Frozen):
    """A field of the item with the name `item` whose value is invalid or unsupported."""

    item: str
    field: str
    problem: str


class Verdict(Frozen):
    """`reason` is a word from a closed list. `message` names no candidate other than the item's own."""

    code: VerdictCode
    reason: str = ""
    message: str = ""
    invalid_fields: Sequence[InvalidField] = ()

    @property
    def is_negative(self) -> bool:
        """Whether it is certain, or must be assumed, that the item or group would not be placed."""
        return self.code not in _NOT_NEGATIVE


FITS: Final = Verdict(VerdictCode.FITS)
PLACED: Final = Verdict(VerdictCode.PLACED)
_NOT_NEGATIVE: Final = (VerdictCode.NOT_JUDGED, VerdictCode.FITS, VerdictCode.PLACED, VerdictCode.WITH_GROUP)
"""From the worst to the best."""


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the verdict on several things together: the first negative one, or else the least certain."""
    return min(verdicts, key=lambda one: -1 if one.is_negative else _NOT_NEGATIVE.index(one.code), default=PLACED)
