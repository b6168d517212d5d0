"""The events that the state emits. `placement` passes them to the queue, which activates waiting Pods and Runs.

An event names the affected pool, which is a set of Nodes or Runtime Pods. An update that cannot affect any decision
emits no event.
"""

from msgspec import Struct

from berth_server.objects.candidate import Candidate, PoolKey, shared_pool
from berth_server.objects.changes import ChangeKind


class StateEvent(Struct, frozen=True):
    """One change. `subject` is the UID of the object that changed.

    If `pool` has no name, the change affects all pools of that kind in the namespace.
    """

    change: ChangeKind
    pool: PoolKey
    subject: str = ""

    @staticmethod
    def of_namespace(change: ChangeKind, pool: PoolKey, subject: str) -> "StateEvent":
        """Return an event that affects every pool with the kind and namespace of `pool`."""
        return StateEvent(change, shared_pool(pool.kind, pool.namespace, ""), subject)


def candidate_events(
    candidate: Candidate, before: Candidate | None, old_availability: int | None, availability: int
) -> list[StateEvent]:
    """Return the events of a candidate's update. `before` is None for a new candidate.

    An availability is 0 if the candidate accepts items, and otherwise a code for the reason.
    """
    kinds = []
    if before is None:
        kinds.append(ChangeKind.CANDIDATE_ADDED)
    else:
        # Emit one event for each aspect that changed, because a rejected item waits for only some of them.
        if old_availability != availability:
            kinds.append(ChangeKind.CANDIDATE_UNAVAILABLE if availability != 0 else ChangeKind.CANDIDATE_AVAILABLE)
        if before.capacity != candidate.capacity:
            kinds.append(ChangeKind.CANDIDATE_CAPACITY)
        if before.traits != candidate.traits:  # labels, taints and the like
            kinds.append(ChangeKind.CANDIDATE_CHANGED)
    return [StateEvent(kind, candidate.pool, candidate.uid) for kind in kinds]


def hold_ended(pool: PoolKey, subject: str = "") -> list[StateEvent]:
    """Return the events that wake the items which a hold has blocked.

    A hold keeps capacity, host ports and anti-affinity domains, and volumes and devices. Each has its own event.
    """
    return [
        StateEvent(ChangeKind.CAPACITY_RELEASED, pool, subject),
        StateEvent.of_namespace(ChangeKind.TARGET_REMOVED, pool, subject),  # host ports and anti-affinity
        StateEvent.of_namespace(ChangeKind.RELATED_CHANGED, pool, subject),  # volumes and devices
    ]
