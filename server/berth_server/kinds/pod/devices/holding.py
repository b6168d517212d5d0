"""Chooses the devices that a hold keeps, also while some of them are still in use."""

from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.pod_claims import freed_by
from berth_server.objects.assumptions import Assumptions


def held_devices(demand: Demand, row: int) -> Assumptions:
    """Return what the owner of a hold gets on its row now, or else what it would get as other Pods end.

    Devices that are free come first, so that each one is kept as soon as it is freed. A chosen device that is in use
    counts twice, which keeps its counters from others too.
    """
    if demand.refusal is not None:
        return ()
    variant, view = demand.variant(row), demand.view
    if not variant.pending or variant.declined:
        return ()
    solution = demand.solve(row)
    if not solution.code:
        return demand.assumptions(row, solution.picks)
    in_use = {
        device.id for device in demand.index.layout(view).site(row).devices if device.id in demand.index.usage.uses
    }
    leaving = freed_by(demand.index, {*view.leaving(row), *view.removed})
    # Until the victims terminate, and for a standing reservation, it is not known which Pods will end.
    for released in (leaving, leaving | demand.index.usage.claims_on(in_use)):
        solution = demand.solve(row, last=in_use, released=released)
        if not solution.code:
            return demand.assumptions(row, solution.picks)
    return ()
