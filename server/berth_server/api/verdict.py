"""The answer to "would it be placed?", which every call gives in the same form."""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen


class VerdictCode(Enum):
    """The possible answers."""

    FITS = "Fits"
    PLACED = "Placed"
    """The item or group is assigned or reserved already."""
    NOT_JUDGED = "NotJudged"
    """The item passes the filters, but has a constraint that Berth does not evaluate."""
    UNSCHEDULABLE = "Unschedulable"
    REFUSED = "Refused"
    """The API server would refuse the manifest, because of admission or a ResourceQuota."""
    INVALID = "Invalid"
    INELIGIBLE = "Ineligible"
    """The item has ended, is terminating or is cancelled, or the group lacks members."""
    FAILED = "Failed"
    """The evaluation did not finish, because a plugin failed or a limit was reached."""
    WITH_GROUP = "WithGroup"
    """The item is placed only with its group, so the group has the verdict."""


class InvalidField(Frozen):
    """A field whose value is invalid or unsupported. `item` is the name of the item that has the field."""

    item: str
    field: str
    problem: str


class Verdict(Frozen):
    """Whether an item or a group would be placed, and if not, why.

    `reason` is a word from a closed list. `message` names no candidate other than the item's own.
    """

    code: VerdictCode
    reason: str = ""
    message: str = ""
    invalid_fields: Sequence[InvalidField] = ()

    @property
    def is_negative(self) -> bool:
        """Whether it is certain, or must be assumed, that the item or group would not be placed."""
        return self.code not in _MAY_BE_PLACED


FITS: Final = Verdict(VerdictCode.FITS)
PLACED: Final = Verdict(VerdictCode.PLACED)
_MAY_BE_PLACED: Final = (VerdictCode.NOT_JUDGED, VerdictCode.FITS, VerdictCode.PLACED, VerdictCode.WITH_GROUP)
"""The codes that do not rule out a placement, from the worst to the best."""
_NEGATIVE_RANK: Final = -1
"""The rank of every negative verdict. It is below the positions in _MAY_BE_PLACED."""


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the verdict on several things together: the first negative one, or else the least certain."""
    return min(verdicts, key=_rank, default=PLACED)


def _rank(verdict: Verdict) -> int:
    """Return a lower number for a worse verdict."""
    if verdict.is_negative:
        return _NEGATIVE_RANK
    return _MAY_BE_PLACED.index(verdict.code)


NO_NAMED_CANDIDATE_FITS: Final = "NoNamedCandidateFits"
"""The reason of a Score whose item fits, but on none of the candidates that the request names."""
