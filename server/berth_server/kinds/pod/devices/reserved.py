"""Lets a reservation keep its devices when a new leader inherits it, or when it is transferred to another Pod.

`placement.callers` records the devices with `devices_in`, and asks for the same ones again with `reserve_preferring`.
If a reservation is lost, `is_published` and `is_tainted` help to name the cause.
"""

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
    """Return the devices that a reservation's assumptions have chosen for its claims."""
    devices: list[ReservedDevice] = []
    for assumption in assumed:
        if assumption.plugin != DYNAMIC_RESOURCES:
            continue
        allocation_json = devices_of(assumption).allocation
        if not allocation_json:
            continue
        _namespace, claim_name = assumption.claim
        results = allocation_of(allocation_json).results
        devices += [ReservedDevice(claim_name, result.driver, result.pool, result.device) for result in results]
    return tuple(devices)


def is_published(view: View, device: ReservedDevice) -> bool:
    """Whether a ResourceSlice has the device. A driver may remove its slices while it restarts."""
    pool_id = (device.driver, device.pool)
    slices = view.index(DeviceIndex).slices(pool_id)
    for slice_spec in newest_slices(slices):
        for published in slice_spec.devices or ():
            if published.name == device.name:
                return True
    return False


def is_tainted(view: View, device: ReservedDevice) -> bool:
    """Whether the device has a taint, from its slice or from a rule."""
    return bool(view.index(DeviceIndex).taints(device.id))


def reserve_preferring(cycle: Cycle, row: int, devices: Sequence[ReservedDevice]) -> Assumptions:
    """Like `Cycle.reserve`, but try these devices first.

    The search checks them like any other, so they may be stale.
    """
    # Each plugin that reserves something has a PreFilter result. That of the plugin for devices is a Demand.
    for _, _, prepared in cycle.reservers():
        if isinstance(prepared, Demand):
            prepared.preferred_devices = [device.id for device in devices]
    return cycle.reserve(row)
