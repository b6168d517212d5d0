"""The record of a decision, and how callers ask for records. Plain values.

One is created on every cycle, so they are msgspec structs, which cost a tenth of a frozen dataclass to build.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

import msgspec

from berth_server.api.results import Diagnosis


class Basis(Enum):
    """How a decision was reached, which determines how it can be replayed."""

    SNAPSHOT = "snapshot"
    """The server chose, on one state."""
    CALLER = "caller"
    """The caller named the candidate, and the filters accepted it."""
    INTERLEAVED = "interleaved"
    """The state changed while a large group was evaluated; the filters accepted its placements afterwards."""


class Placement(msgspec.Struct, frozen=True, gc=False):
    """One item, and the candidate on which room was reserved for it."""

    kind: str
    name: str
    uid: str
    candidate: str
    candidate_uid: str


class Result(msgspec.Struct, frozen=True, gc=False):
    """What a replay must reproduce. No placements: unschedulable. A group's diagnosis has only a message."""

    placements: tuple[Placement, ...]
    diagnosis: Diagnosis

    def __str__(self) -> str:
        found, placements = self.diagnosis, self.placements
        if not placements:
            return f"unschedulable: {found.message}"
        if not found.considered:
            return ", ".join(f"{each.name} on {each.candidate}" for each in placements)
        rejected = "".join(f", {each.count} {each.reason}" for each in found.reasons)
        return f"on {placements[0].candidate} ({found.feasible}/{found.considered} feasible{rejected})"


class Decision(msgspec.Struct, frozen=True, gc=False):
    """One decision on an item or on a tree of groups, which is named by its root.

    `generation`: of the state when it was recorded. `wall` (microseconds) and `monotonic` (seconds): when
    the evaluation began.
    """

    id: str
    generation: int
    wall: int
    monotonic: float
    kind: str
    namespace: str
    name: str
    uid: str
    owner: str
    profile: str
    basis: Basis
    result: Result


@dataclass(frozen=True, slots=True)
class DecisionsRequest:
    """Asks for the decisions after `since_id` (empty: all that are kept), waiting up to `wait` seconds for one."""

    since_id: str = ""
    namespace: str = ""
    wait: float = 0.0


@dataclass(frozen=True, slots=True)
class Gap:
    """Decisions were lost. `missed` counts them across all namespaces; 0: unknown, the id is of another process."""

    missed: int
    resume_id: str


@dataclass(frozen=True, slots=True)
class DecisionsResult:
    """Decisions, oldest first, and the gap before them if there is one. `resume_id` is the next `since_id`."""

    decisions: Sequence[Decision]
    resume_id: str
    gap: Gap | None = None
