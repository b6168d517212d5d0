"""Names the devices of a reservation, and chooses the same ones again for a new leader or another Pod."""

from collections.abc import Sequence

from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.devices.claims import allocation_of
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import newest_slices
from berth_server.kinds.pod.devices.usage import devices_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumptions, ReservedDevice
from berth_server.state.view import View


def devices_in(assumed: Assumptions) -> tuple[ReservedDevice, ...]:
    """Return the devices that these assumptions keep."""
    devices: list[ReservedDevice] = []
    for assumption in assumed:
        if assumption.plugin == DYNAMIC_RESOURCES and (allocation := devices_of(assumption).allocation):
            _, claim_name = assumption.claim
            results = allocation_of(allocation).results
            devices += [ReservedDevice(claim_name, result.driver, result.pool, result.device) for result in results]
    return tuple(devices)


def is_published(view: View, device: ReservedDevice) -> bool:
    """Whether a ResourceSlice has the device. A driver may remove its slices while it restarts."""
    slices = newest_slices(view.index(DeviceIndex).slices((device.driver, device.pool)))
    return any(spec.name == device.name for owner in slices for spec in owner.devices or ())


def is_tainted(view: View, device: ReservedDevice) -> bool:
    """Whether the device has a taint, from its slice or from a rule."""
    return bool(view.index(DeviceIndex).taints(device.id))


def reserve_preferring(cycle: Cycle, row: int, devices: Sequence[ReservedDevice]) -> Assumptions:
    """Like `Cycle.reserve`, but try these devices first. They are still searched, so they need not be trusted."""
    for _, _, prepared in cycle.reservers():
        if isinstance(prepared, Demand):
            prepared.first = [device.id for device in devices]
    return cycle.reserve(row)
