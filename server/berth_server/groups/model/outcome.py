"""The result of evaluating a tree of groups: where each group is placed, or why it is not.

A leaf is a PodGroup and a composite is a CompositePodGroup. Members (Pods or Runs) are placed on candidates. An
`Outcome` has the shape of its tree: the outcome of a composite contains those of its children.
"""

from dataclasses import field
from enum import Enum
from typing import Any, Final

from berth_server.groups.model.tree import Tree
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Frozen, read_only
from berth_server.objects.item import Item

NOBODY: Final = "no pods were schedulable"
"""kube-scheduler's message for a tree in which no member was placed."""
Region = tuple[tuple[str, str], ...]
"""(label key, value) pairs that select the candidates with all these labels. An empty tuple selects every candidate.

Each level of a tree that has a topology key adds a pair, as in (("zone", "b"), ("rack", "b1")).
"""
EVERYWHERE: Final[Region] = ()
"""The region of all candidates."""


class OutcomeCode(Enum):
    """Whether a group can be placed."""

    FITS = "Fits"
    UNSCHEDULABLE = "Unschedulable"
    UNRESOLVABLE = "Unresolvable"
    """The group has too few members or children, so more capacity would not help."""
    ERROR = "SchedulerError"


class SearchEnd(Enum):
    """How the search for another placement ended without finding one. The value is added to the group's message.

    That search runs after the greedy placement has failed: see `groups.algorithm.search`.
    """

    NOT_NEEDED = ""
    PROVEN = "no other placement of its members fits either"
    NOT_PROVEN = "not every choice of volumes and devices was tried, so another placement may exist"
    OUT_OF_STEPS = "the search for another placement ran out of steps, so one may exist"


class Placed(Frozen):
    """A member and the UID of the candidate chosen for it, with the volumes and devices that it gets there."""

    item: Item
    candidate: str
    assumed: Assumptions = ()


class RejectedMember(Frozen):
    """A member that fits no candidate."""

    item: Item
    why: Any = None
    """The explanation, as returned by the `explain` function that the caller of the evaluation has supplied."""


@read_only
class Tried:
    """The result of trying a group in one domain."""

    region: Region
    verdict: OutcomeCode
    placed: int
    """The number of members that fit."""
    message: str
    first: RejectedMember | None = None
    """The first member that did not fit."""
    blocker: str = ""
    """For a composite that does not fit, the name of the first leaf that failed."""
    score: int | None = None
    """The domain's score, if several domains are feasible. The highest wins."""
    children: "tuple[Outcome, ...]" = field(default=(), compare=False, repr=False)
    """For a composite, the outcomes of the children that were tried in this domain."""


@read_only
class Outcome:
    """The result of evaluating one group."""

    group: Tree
    verdict: OutcomeCode
    region: Region = EVERYWHERE
    """The chosen region, or the first one tried if none is feasible."""
    message: str = ""
    found: int = 0
    """The number of members that fit in `region`, even if the group as a whole does not."""
    placed: tuple[Placed, ...] = ()
    """The placements of the whole subtree. Empty unless the group fits."""
    rejected: tuple[RejectedMember, ...] = ()
    """The members that did not fit in `region`. For a composite, these are members of `blocker`."""
    blocker: str = ""
    """For a composite that does not fit, the name of the first leaf that failed."""
    children: "tuple[Outcome, ...]" = ()
    """For a composite, the outcomes of the children that were tried in `region`."""
    tried: tuple[Tried, ...] = field(default=(), repr=False)
    """All domains that were tried, in name order. Empty if the group has no topology key."""
    search: SearchEnd = SearchEnd.NOT_NEEDED
    """Whether it is proven that the tree does not fit. Set only on a root that does not fit."""
    skipped: bool = False
    """Set on a root if domains were skipped or not explained. `tried` and the rejections are then incomplete."""

    @property
    def fits(self) -> bool:
        """Whether the group's minimum can be placed."""
        return self.verdict is OutcomeCode.FITS
