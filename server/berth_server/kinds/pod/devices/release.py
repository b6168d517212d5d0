"""Decides which claim to free when a Pod fits on no Node.

An earlier attempt may have allocated a claim without binding the Pod. If the claim has a GPU of Node a, and Node a is
now out of CPU, the Pod fits nowhere until the claim is deallocated. kube-scheduler does the same in PostFilter.
"""

from collections.abc import Callable, Sequence

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.claim_patches import deallocation_write, deletion_writes
from berth_server.kinds.pod.devices.claim_writes import has_unneeded_allocation
from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.resources import why_claims_unwritable
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.writes import ObjectWrite
from berth_server.state.view import Rows


def release(demand: Demand, reached: Callable[[], Rows]) -> Sequence[ObjectWrite]:
    """Return the writes that free at most one claim of the Pod.

    A claim that was created for the Pod's extended resources is deleted. Otherwise a claim is deallocated if no placed
    Pod uses it and its allocation rules out one of the Nodes that passed the earlier filters. `reached` returns those
    Nodes.
    """
    item = demand.item
    if not routing_of(item).allocates:
        return ()  # the configuration turns device allocation off
    if why_claims_unwritable(demand.view):
        return ()  # the cluster serves claims only in an API version that Berth does not write

    extended_claim = extended.find_extended_claim(demand.index, item)
    if extended_claim:
        writes = deletion_writes(extended_claim)
        # There are no writes once the claim is being deleted and has lost the scheduler's finalizer.
        if writes:
            return writes

    claim = _find_restricting_claim(demand, reached)
    if claim is None:
        return ()
    return [deallocation_write(claim)]


def _find_restricting_claim(demand: Demand, reached: Callable[[], Rows]) -> Claim | None:
    """Return an allocated claim that no placed Pod uses, and that cannot be used on one of the `reached` Nodes."""
    # A variant has the claims that the Pod needs on one subset of the Nodes.
    for variant in demand.variants:
        for claim, allocation in variant.allocated:
            if not has_unneeded_allocation(demand.item, claim, demand.view):
                continue
            is_usable_by_row = demand.nodes_that_can_use(claim, allocation)
            if not is_usable_by_row[reached()].all():
                return claim
    return None
