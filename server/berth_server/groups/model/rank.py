"""Computes the rank of a tree of groups: a boost in the queue for a gang that holds capacity but lacks members.

For example, a crash has left 3 of 4 Pods bound. Their capacity is useless until the fourth has a Node, so the gang goes
before other work. This module runs no plugins.
"""

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import counted_seat, fault_of, members_below
from berth_server.groups.model.headcount import headcount
from berth_server.objects.group import Group
from berth_server.queue.key import Rank
from berth_server.state.cluster import ClusterState


def rank_of(state: ClusterState, kinds: Kinds, root: Group) -> Rank:
    """Return the rank of a tree.

    A tree that has scheduled members, but fewer than its minimum, is PARTLY_BOUND if one of these members has not
    started yet, and DEGRADED if all have. Every other tree is FRESH, also if it is invalid or lacks its parent.
    """
    if root.parent or fault_of(state, root):
        return Rank.FRESH
    members = map(state.items.__getitem__, members_below(state, root))
    scheduled = [item for item in members if counted_seat(state, item) is not None]
    if not scheduled or headcount(state, root).enough_soon:
        return Rank.FRESH
    has_unstarted = any(
        item.uid in state.reserved or kinds.of(item).eligibility.is_unclaimed(item) for item in scheduled
    )
    return Rank.PARTLY_BOUND if has_unstarted else Rank.DEGRADED
