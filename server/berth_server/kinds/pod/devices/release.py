"""Decides which claim to free when a Pod fits on no Node."""

from collections.abc import Callable, Sequence

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.claim_writes import deallocated, deleted, is_idle
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.resources import unwritable
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.writes import ObjectWrite
from berth_server.state.view import Rows


def release(demand: Demand, reached: Callable[[], Rows]) -> Sequence[ObjectWrite]:
    """Free a claim that no placed Pod uses, and whose allocation rules out a Node that passed the earlier filters."""
    item = demand.item
    if not routing_of(item).allocates or unwritable(demand.view):
        return ()
    if (made := extended.existing(demand.index, item)) and (writes := deleted(made)):
        return writes
    for claim, allocation in (pair for variant in demand.variants for pair in variant.allocated):
        if is_idle(item, claim, demand.view) and not demand.available(claim, allocation)[reached()].all():
            return [deallocated(claim)]
    return ()
