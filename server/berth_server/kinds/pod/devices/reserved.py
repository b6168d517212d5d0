"""Names the devices of a reservation, and chooses the same ones again for a new leader or another Pod."""

from collections.abc import Sequence

from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.devices.claims import allocation_of
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.usage import devices_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumptions, ReservedDevice


def devices_in(assumed: Assumptions) -> tuple[ReservedDevice, ...]:
    """Return the devices that these assumptions keep."""
    devices: list[ReservedDevice] = []
    for assumption in assumed:
        if assumption.plugin == DYNAMIC_RESOURCES and (allocation := devices_of(assumption).allocation):
            _, claim_name = assumption.claim
            results = allocation_of(allocation).results
            devices += [ReservedDevice(claim_name, result.driver, result.pool, result.device) for result in results]
    return tuple(devices)


def reserve_preferring(cycle: Cycle, row: int, devices: Sequence[ReservedDevice]) -> Assumptions:
    """Like `Cycle.reserve`, but try these devices first. They are still searched, so they need not be trusted."""
    for _, _, prepared in cycle.reservers():
        if isinstance(prepared, Demand):
            prepared.first = [device.id for device in devices]
    return cycle.reserve(row)
