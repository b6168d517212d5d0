"""Records the candidates on which another scheduler has taken what a preemption freed.

Evicting there again would probably be in vain too, so nobody is evicted there for `repeatPause`. `PlaceReviewer` stores
the record, and `Contest` reads it. It is a related object in the state, so previews, simulations and dumps know it too.
"""

from typing import Final

from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.state.cluster import ClusterState

_LOST_PLACE: Final = "LostPlace"


def lost_place(candidate: Candidate, until: int) -> Related:
    """Return the object that pauses preemption on a candidate. `until` is in wall microseconds."""
    pool = candidate.pool
    return Related(pool, _LOST_PLACE, pool.namespace, candidate.name, uid="", version=0, value=until)


def paused_until(state: ClusterState, victim: Item) -> int | None:
    """Return when preemption may go on where an item runs, or None if it is not paused."""
    # A related object's key is (kind of item, kind of object, namespace, name).
    pause = state.related.get((victim.kind, _LOST_PLACE, victim.pool.namespace, victim.assigned_name))
    return None if pause is None else pause.value
