"""What is placed, free of its kind: as much of a Run, a Pod or any other item as the engine needs.

What only one kind knows of its items rides along in `spec` and `status`: that kind's code looks into them, nobody else.
Nothing here judges whether an Item may be placed now: that needs clocks and reservations.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from berth_server.objects.candidate import PoolKey
from berth_server.objects.sensitive import OMITTED, PSEUDONYM

Requests = tuple[tuple[str, int], ...]
"""Whole units by resource name, sorted, without zeros."""


class Stage(Enum):
    """What the phase of an item means for placement."""

    PENDING = "pending"
    ACTIVE = "active"
    TERMINAL = "terminal"
    UNKNOWN = "unknown"
    """A phase of a newer version. It holds capacity if the item is assigned, and is never planned."""


@dataclass(frozen=True, slots=True)
class Item:
    """An item as last observed. Identity is `uid`; `labels` must not be changed.

    `pool`: what it is compared on. `spec`: its kind's own parsed value, equal while nothing of it has changed.
    `status`: what else its kind keeps of it. `phase`: as the object has it, `stage` is what that means. `arrival`:
    creationTimestamp in wall microseconds. `cancelled`: it asks to be placed no more. `group`: the PodGroup that it
    names, None if none. `terms`: by what it bears on others where it is, in its kind's own values. `tally`: amounts
    that are summed up where it is, as its requests are, and that no capacity limits. `nominated`: the name of the
    candidate on which somebody made room for it, empty if none. `message`: what its status says.
    `conditions`: raw JSON, to be written back whole; empty if its kind needs none. `generation`: of its spec, None if
    not told. `max_run_time`: the seconds after which it is stopped, None if it declares no limit. `started`: since when
    that limit runs, in wall microseconds; None if it does not yet.
    """

    uid: str
    kind: str
    namespace: str
    name: str
    version: int
    pool: PoolKey
    requests: Requests
    labels: dict[str, str] = field(metadata=PSEUDONYM)
    stage: Stage = Stage.PENDING
    spec: Any = None
    status: Any = None
    phase: str = ""
    priority: int = 0
    attempt: int = 1
    arrival: int = 0
    terminating: bool = False
    cancelled: bool = False
    assigned_name: str = ""
    assigned_uid: str = ""
    group: str | None = None
    terms: tuple[Hashable, ...] = ()
    tally: Requests = ()
    nominated: str = ""
    message: str = field(default="", metadata=OMITTED)
    conditions: bytes = field(default=b"", repr=False, metadata=OMITTED)
    generation: int | None = None
    max_run_time: float | None = None
    started: int | None = None

    @property
    def title(self) -> str:
        """What people call it: `Run data/train-1`."""
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def assigned(self) -> bool:
        """It names a candidate, by UID or (written by another scheduler) by name alone."""
        return bool(self.assigned_uid or self.assigned_name)

    @property
    def succeeded(self) -> bool:
        """Whether it did what it was there for. Every kind has the phases of a Pod."""
        return self.stage is Stage.TERMINAL and self.phase == "Succeeded"

    @property
    def holds_capacity(self) -> bool:
        """Whether its requests count on the candidate that it names."""
        return self.assigned and self.stage not in (Stage.PENDING, Stage.TERMINAL)
