"""Decision records, and the request and result for reading them.

Every cycle creates a record, so records are msgspec structs, which are ten times cheaper to build than frozen
dataclasses.
"""

from collections.abc import Sequence
from enum import Enum

from berth_server.api.results import Diagnosis
from berth_server.objects.frozen import Frozen


class Basis(Enum):
    """How a decision was reached, which determines how it can be replayed."""

    SNAPSHOT = "snapshot"
    """The server chose the candidates from a single snapshot."""
    CALLER = "caller"
    """The caller named the candidate, and the filters accepted it."""
    INTERLEAVED = "interleaved"
    """The state changed while a large group was evaluated; the filters accepted its placements afterwards."""


class Placement(Frozen, gc=False):
    """An item and the candidate that was reserved for it."""

    kind: str
    name: str
    uid: str
    candidate: str
    candidate_uid: str


class RecordedVictim(Frozen, gc=False):
    """An item that a preemption evicts, and the name of its candidate."""

    kind: str
    namespace: str
    name: str
    uid: str
    candidate: str


class Preempted(Frozen, gc=False):
    """A decision to preempt: the item, or the group's members, fit as in `nominations` once `victims` are gone."""

    nominations: tuple[Placement, ...]
    victims: tuple[RecordedVictim, ...]
    ignored: tuple[str, ...] = ()
    """The UIDs of the other items that did not count: those that were leaving already, and the pending members."""


class Result(Frozen, gc=False):
    """The part of a decision that a replay must reproduce.

    `placements` is empty if the item or group is unschedulable. For a group, `diagnosis` has only a message.
    """

    placements: tuple[Placement, ...]
    diagnosis: Diagnosis
    preemption: Preempted | None = None
    """Set in the decision to preempt, which follows the decision that the item or group is unschedulable."""

    @property
    def size(self) -> int:
        """The number of items that the result lists."""
        preemption = self.preemption
        if preemption is None:
            return len(self.placements)
        return len(preemption.nominations) + len(preemption.victims) + len(preemption.ignored)

    def __str__(self) -> str:
        diagnosis = self.diagnosis
        preemption = self.preemption
        if preemption is not None:
            return f"preempts {len(preemption.victims)} victims for {_describe_placements(preemption.nominations)}"
        if not self.placements:
            return f"unschedulable: {diagnosis.message}"

        is_group = not diagnosis.considered  # a group's diagnosis has no counts
        if is_group:
            return _describe_placements(self.placements)

        counts = [f"{diagnosis.feasible}/{diagnosis.considered} feasible"]
        counts += [f"{rejected.count} {rejected.reason}" for rejected in diagnosis.reasons]
        return f"on {self.placements[0].candidate} ({', '.join(counts)})"


def _describe_placements(placements: Sequence[Placement]) -> str:
    return ", ".join(f"{placement.name} on {placement.candidate}" for placement in placements)


class Decision(Frozen, gc=False):
    """One decision for an item, or for a group tree, which is identified by its root."""

    id: str
    generation: int
    """The state's generation when the decision was recorded."""
    wall: int
    """When the evaluation started, in microseconds of the wall clock."""
    monotonic: float
    """When the evaluation started, in monotonic seconds."""
    kind: str
    namespace: str
    name: str
    uid: str
    owner: str
    """`driver`, or the caller that requested the decision."""
    profile: str
    basis: Basis
    result: Result


class DecisionsRequest(Frozen):
    """Asks for the decisions after `since_id`, or for all stored decisions if `since_id` is empty.

    If there are none, the call waits up to `wait` seconds for a new decision.
    """

    since_id: str = ""
    namespace: str = ""
    wait: float = 0.0


class Gap(Frozen):
    """Marks decisions that the reader has missed.

    The server keeps a limited number of decisions, so a slow reader can fall behind.
    """

    missed: int
    """How many decisions were missed in all namespaces. 0 means unknown: `since_id` came from another process."""
    resume_id: str


class DecisionsResult(Frozen):
    """Decisions, oldest first, and the gap before them if there is one. `resume_id` is the next `since_id`."""

    decisions: Sequence[Decision]
    resume_id: str
    gap: Gap | None = None
    namespace: str = ""
    """The namespace that was asked for, or "" for all."""
