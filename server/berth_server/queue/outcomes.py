"""The outcomes of a scheduling attempt, which determine where the queue moves the key.

A key is a queue entry: an item or a tree of groups.
"""

from dataclasses import dataclass
from math import inf
from typing import Final

RESERVED_FOR_OTHER: Final = "ReservedForOther"


@dataclass(frozen=True, slots=True)
class Forget:
    """Nothing is left to do: the item was bound, is already assigned or gone, or its terminal status was written."""


@dataclass(frozen=True, slots=True)
class DidNotFit:
    """No candidate fits now."""

    reasons: tuple[str, ...]
    """At least one reason. Each needs an entry in `HintTable`, which lists the changes that cause a retry."""
    message: str
    shared: bool = True
    """Whether the filters rejected the item, so that the result applies to every key with equal filter inputs."""
    size: int = 1
    """The number of items, if the key is a group."""
    is_preempting: bool = False
    """Whether the key waits for victims. It is activated when they are gone, so other events need not hurry it."""

    def __post_init__(self) -> None:
        if not self.reasons:
            raise ValueError("an Unschedulable outcome needs a reason, or no event could wake the item")


@dataclass(frozen=True, slots=True)
class Held:
    """The item is unsupported or belongs to a group. It waits until the item or its group changes."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class ReservedForOther:
    """Another owner holds a reservation for this item. The key is activated when that reservation ends."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """The state changed after the decision, so the reserve or the bind failed."""


@dataclass(frozen=True, slots=True)
class Postponed:
    """The key was not tried, because a key of higher priority was woken first. It keeps its position."""


@dataclass(frozen=True, slots=True)
class Left:
    """Some members of a group were placed and others remain. The key is retried at once, with its backoff reset."""


@dataclass(frozen=True, slots=True)
class RetryAt:
    """The item's own retry delay lasts until `until`, in monotonic seconds."""

    until: float


@dataclass(frozen=True, slots=True)
class Error:
    """The attempt failed because of an external error, a bug or an expired lease."""

    message: str = ""
    not_before: float = -inf
    """The earliest time of the next attempt, in monotonic seconds."""
    refused: bool = False
    """Whether the API server refused a write, or PreBind failed. The item's status then gets the message."""
    alone: bool = False
    """Whether the API server refused this item but accepted others. The backoff limit is then much longer."""
    size: int = 1
    """The number of items, if the key is a group."""


Requeue = Forget | DidNotFit | Held | ReservedForOther | Conflict | Postponed | Left | RetryAt | Error
