"""Checks whether terminating items are still freeing the candidate to which an item is nominated.

After a preemption, the victims take a while to end. The filters reject the preemptor during that time, but its
nomination must stay. Once nothing is terminating there any more, a rejection means that the nomination has failed.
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
    leaving = _terminating_on_nominated(reader.state, item)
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
    one_per_candidate = {member.nominated: member for member in members}.values()
    return any(_terminating_on_nominated(state, item) for item in one_per_candidate)


def _terminating_on_nominated(state: ClusterState, item: Item) -> list[str]:
    """Return the UIDs of the terminating items on the candidate to which `item` is nominated."""
    candidate = state.candidate_named(item.pool, item.nominated)
    if candidate is None or candidate.pool != item.pool:
        return []
    placed = (state.items.get(uid) for uid in state.occupancy.ledger.items_on(candidate.uid))
    return [other.uid for other in placed if other is not None and other.terminating]
