"""Computes the rank of a tree of groups. The queue orders its entries by rank as well as priority. Runs no plugins."""

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import counted_seat, fault_of, members_below
from berth_server.groups.model.headcount import headcount
from berth_server.objects.group import Group
from berth_server.queue.key import Rank
from berth_server.state.cluster import ClusterState


def rank_of(state: ClusterState, kinds: Kinds, root: Group) -> Rank:
    """Rank a tree. A partly scheduled tree below its minimum comes first. Invalid and incomplete trees are FRESH."""
    if root.parent or fault_of(state, root):
        return Rank.FRESH
    members = map(state.items.__getitem__, members_below(state, root))
    seated = [item for item in members if counted_seat(state, item) is not None]
    if not seated or headcount(state, root).enough_soon:
        return Rank.FRESH
    unclaimed = any(item.uid in state.reserved or kinds.of(item).eligibility.is_unclaimed(item) for item in seated)
    return Rank.PARTLY_BOUND if unclaimed else Rank.DEGRADED
