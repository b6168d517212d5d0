"""The events that the state emits. `placement` passes them to the queue, which activates waiting Pods and Runs.

An event names the affected pool, which is a set of Nodes or Runtime Pods. An update that cannot affect any decision
emits no event.
"""

from typing import Final

from msgspec import Struct

from berth_server.objects.candidate import Candidate, PoolKey, shared_pool
from berth_server.objects.changes import ChangeKind

AVAILABLE: Final = 0
"""The availability of a candidate that accepts items. Any other value is a code for the reason why it does not."""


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
    """Return the events of a candidate's update. `before` is None for a new candidate."""
    if before is None:
        return [StateEvent(ChangeKind.CANDIDATE_ADDED, candidate.pool, candidate.uid)]

    # Emit one event for each aspect that changed, because a rejected item waits for only some of them.
    changes = []
    if old_availability != availability:
        changes.append(change_of_availability(availability))
    if before.capacity != candidate.capacity:
        changes.append(ChangeKind.CANDIDATE_CAPACITY)
    if before.traits != candidate.traits:  # labels, taints and the like
        changes.append(ChangeKind.CANDIDATE_CHANGED)
    return [StateEvent(change, candidate.pool, candidate.uid) for change in changes]


def change_of_availability(new_availability: int) -> ChangeKind:
    """Return the type of event for a candidate whose availability has changed to this value."""
    return ChangeKind.CANDIDATE_AVAILABLE if new_availability == AVAILABLE else ChangeKind.CANDIDATE_UNAVAILABLE


def kept_place_ended(pool: PoolKey, subject: str = "") -> list[StateEvent]:
    """Return the events that wake the items which a kept place has blocked.

    A kept place covers capacity, host ports and anti-affinity domains, and volumes and devices. Each has its own event.
    """
    return [
        StateEvent(ChangeKind.CAPACITY_RELEASED, pool, subject),
        StateEvent.of_namespace(ChangeKind.TARGET_REMOVED, pool, subject),  # host ports and anti-affinity
        StateEvent.of_namespace(ChangeKind.RELATED_CHANGED, pool, subject),  # volumes and devices
    ]
