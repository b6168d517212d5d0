"""Chooses the devices that a hold keeps, also while some of them are still in use."""

from berth_server.kinds.pod.devices.demand import Demand, DeviceSolution
from berth_server.kinds.pod.devices.pod_claims import freed_by
from berth_server.objects.assumptions import Assumptions


def held_devices(demand: Demand, row: int) -> Assumptions:
    """Return what the owner of a hold gets on its row now, or else what it would get as other Pods end.

    Devices that are free come first, so that each one is kept as soon as it is freed. A chosen device that is in use
    counts twice, which keeps its counters from others too.
    """
    if demand.refusal is not None:
        return ()
    variant = demand.variant(row)
    if not variant.pending or variant.declined:
        return ()
    solution = demand.preferred(row)
    if solution.code:
        solution = _as_pods_end(demand, row)
    return () if solution.code else demand.assumptions(row, solution.picks)


def _as_pods_end(demand: Demand, row: int) -> DeviceSolution:
    index, view = demand.index, demand.view
    in_use = [device.id for device in index.layout(view).site(row).devices if device.id in index.usage.uses]
    leaving = freed_by(index, {*view.leaving(row), *view.removed})
    solution = demand.solve(row, last=in_use, released=leaving)
    if solution.code:
        # Until the victims terminate, and for a standing reservation, it is not known which Pods will end.
        solution = demand.solve(row, last=in_use, released=leaving | index.usage.claims_on(in_use))
    return solution
