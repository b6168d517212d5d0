"""Gives a tree of groups a boost in the queue while it is placed below its minimum."""

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.assembly import members_below
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.seats import counted_seat
from berth_server.objects.group import Group
from berth_server.queue.entry import GroupBoost
from berth_server.state.cluster import ClusterState


def boost_of(state: ClusterState, kinds: Kinds, root: Group) -> GroupBoost:
    """Return the boost in the queue that a tree's headcount earns it.

    For example, a crash has left 3 of 4 Pods bound. Their capacity is useless until the fourth has a Node, so the gang
    goes before other work. No plugin runs for this.

    A *scheduled* member is assigned or reserved. Only a tree that has some, but fewer than its minimum, gets a boost:

    - PARTLY_BOUND goes before all other work. One of the scheduled members has not started yet.
    - DEGRADED goes before new work of the same priority. All scheduled members have started.

    Every other tree is FRESH, which means no boost.
    """
    if root.parent:
        return GroupBoost.NONE  # the topmost group names a parent that does not exist, so the tree cannot be placed
    if fault_of(state, root):
        return GroupBoost.NONE  # the tree is invalid, and cannot be placed either
    members = (state.items[uid] for uid in members_below(state, root))
    # `counted_seat` is the member's candidate. It is None if the member waits, has ended or is being deleted.
    scheduled = [item for item in members if counted_seat(state, item) is not None]
    if not scheduled:
        return GroupBoost.NONE
    has_minimum_once_reservations_are_bound = headcount(state, root).has_minimum_soon
    if has_minimum_once_reservations_are_bound:
        return GroupBoost.NONE
    has_unstarted_member = any(
        item.uid in state.reserved or kinds.of(item).eligibility.is_unstarted(item) for item in scheduled
    )
    return GroupBoost.PARTLY_BOUND if has_unstarted_member else GroupBoost.DEGRADED
