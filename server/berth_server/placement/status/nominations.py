"""Decides whether the nomination of an item that could not be placed can still come true.

A nomination holds capacity against other items, so the reporter clears one that cannot.
"""

from collections.abc import Iterable

from berth_server.framework.contracts import PluginError
from berth_server.framework.recheck import recheck
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial


def fits_after_termination(reader: Reader, item: Item) -> bool:
    """Whether the item will fit on its nominated candidate once the terminating items there are gone."""
    leaving = _terminating(reader.state, item)
    if not leaving:
        return False
    candidate = reader.state.candidate_named(item.pool, item.nominated)
    assert candidate is not None, "something is terminating there"
    cycle = reader.new_cycle(item, "", Trial(reader.state, without=leaving))
    try:
        return recheck(reader.kind(item), cycle, candidate.uid) is None
    except PluginError:
        return False


def awaits_termination(state: ClusterState, members: Iterable[Item]) -> bool:
    """Whether an item is terminating on a candidate that one of the members is nominated to."""
    return any(_terminating(state, item) for item in {member.nominated: member for member in members}.values())


def _terminating(state: ClusterState, item: Item) -> list[str]:
    candidate = state.candidate_named(item.pool, item.nominated)
    if candidate is None or candidate.pool != item.pool:
        return []
    there = (state.items.get(uid) for uid in state.occupancy.ledger.items_on(candidate.uid))
    return [item.uid for item in there if item is not None and item.terminating]
