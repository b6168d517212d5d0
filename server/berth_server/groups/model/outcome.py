"""What an evaluation comes to: for each group of the tree where it goes, or why it does not. Plain values."""

from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final

from berth_server.groups.model.tree import Tree
from berth_server.objects.item import Item

NOBODY: Final = "no pods were schedulable"
"""kube-scheduler's message for a tree of which no member was placed."""
Region = tuple[tuple[str, str], ...]
"""Where a group may go: the candidates that are in all of these (label key, domain). Empty: all that there are."""


class Verdict(Enum):
    """What becomes of a group."""

    FITS = "Fits"
    UNSCHEDULABLE = "Unschedulable"
    UNRESOLVABLE = "Unresolvable"
    """It has too few members, or children, whatever the room."""
    ERROR = "SchedulerError"


@dataclass(frozen=True, slots=True)
class Placed:
    """Where a member would go: a candidate by its UID."""

    item: Item
    candidate: str


@dataclass(frozen=True, slots=True)
class Refused:
    """A member that found no place. `why`: what the one who asked made of that."""

    item: Item
    why: Any = None


@dataclass(frozen=True, slots=True)
class Tried:
    """One domain that was tried: what became of the group there, and how many of its members got a place.

    `first`: the first member of a leaf that got none. `blocker`: as in Outcome. `score`: among several that are
    feasible, the highest is taken. `children`: of a composite, those that were tried there.
    """

    region: Region
    verdict: Verdict
    placed: int
    message: str
    first: Refused | None = None
    blocker: str = ""
    score: int | None = None
    children: "tuple[Outcome, ...]" = field(default=(), compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Outcome:
    """What becomes of one group.

    `placed`: the members of the whole subtree that go with it, none unless it fits. `found`: for how many there was
    room in that place, whether they go or not.

    `refused`: of a leaf, in the place that it got, else in the first that was tried. `region`: that place. `blocker`:
    the leaf below a composite for which that failed, whose refusals `refused` then are.
    `children`: of a composite, those that were tried there. `tried`: all domains in name order; empty where the group
    has no topology key.
    """

    group: Tree
    verdict: Verdict
    region: Region = ()
    message: str = ""
    found: int = 0
    placed: tuple[Placed, ...] = ()
    refused: tuple[Refused, ...] = ()
    blocker: str = ""
    children: "tuple[Outcome, ...]" = ()
    tried: tuple[Tried, ...] = field(default=(), repr=False)

    @property
    def fits(self) -> bool:
        """Whether all that the group needs has a place."""
        return self.verdict is Verdict.FITS
