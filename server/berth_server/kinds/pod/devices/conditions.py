"""Reads the state of an allocated claim's devices: their taints, and the conditions that their driver reports.

Some devices must be prepared before a Pod is bound, such as a GPU that is first attached to the Node. Their slice lists
`bindingConditions`, which must all become true, and `bindingFailureConditions`, of which none may. The driver reports
both in the claim's `status.devices`.
"""

from collections.abc import Iterator

from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import DeviceId
from berth_server.kinds.pod.devices.objects import AllocatedDevice, Allocation


def failed_device(claim: Claim, allocation: Allocation, index: DeviceIndex) -> str:
    """Describe a device of the allocation that no further Pod can use on any Node, or return ""."""
    return _failed_condition(claim) or _evicting_taint(claim, allocation, index)


def _evicting_taint(claim: Claim, allocation: Allocation, index: DeviceIndex) -> str:
    """Describe a NoExecute taint of an allocated device that the claim does not tolerate, or return "".

    A Pod that joined the claim would be evicted at once. NoSchedule, in contrast, only prevents new allocations.
    """
    options = {option.name: option for options in claim.requests.options for option in options}
    for result in allocation.results:
        # A scheduler copies the request's tolerations into the result, but a manifest may have them in either place.
        requested = options[result.request].tolerations if result.request in options else ()
        tolerations = (*requested, *(result.tolerations or ()))
        for taint in index.taints(result.device_id):
            if taint.effect == "NoExecute" and not any(toleration.matches(taint) for toleration in tolerations):
                return f"device {'/'.join(result.device_id)} of {claim.title} has the taint {taint.key}:NoExecute"
    return ""


def _failed_condition(claim: Claim) -> str:
    for result, true_conditions in _reported(claim):
        for name in true_conditions.intersection(result.binding_failure_conditions or ()):
            return f"device {'/'.join(result.device_id)} of {claim.title} has the condition {name}"
    return ""


def awaited_condition(claim: Claim) -> str:
    """Describe a binding condition that is not true yet, or return ""."""
    for result, true_conditions in _reported(claim):
        for name in result.binding_conditions or ():
            if name not in true_conditions:
                return f"the condition {name} of device {'/'.join(result.device_id)} of {claim.title}"
    return ""


def unready_devices(claim: Claim) -> list[DeviceId]:
    """Return the devices that have reported a failure, or else those that are still awaited."""
    failed = []
    awaited = []
    for result, true_conditions in _reported(claim):
        if true_conditions.intersection(result.binding_failure_conditions or ()):
            failed.append(result.device_id)
        elif not true_conditions.issuperset(result.binding_conditions or ()):
            awaited.append(result.device_id)
    return failed or awaited


def _reported(claim: Claim) -> Iterator[tuple[AllocatedDevice, set[str]]]:
    """Yield each allocated device that has binding conditions, with the types of its conditions that are true."""
    if claim.allocation is None:
        return
    for result in claim.allocation.results:
        if not result.binding_conditions:
            continue
        true_conditions: set[str] = set()
        for device in claim.stored.status.devices or ():
            is_same_device = (device.driver, device.pool, device.device) == result.device_id
            # A shareable device has a status for each share. A status without a share ID applies to all shares.
            if is_same_device and device.share_id in (None, result.share_id):
                true_conditions |= {found.type for found in device.conditions or () if found.status == "True"}
        yield result, true_conditions
