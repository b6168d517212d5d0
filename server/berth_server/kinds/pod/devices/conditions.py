"""Reads the state of an allocated claim's devices: their taints, and the conditions that their driver reports.

Some devices must be prepared before a Pod is bound, such as a GPU that is first attached to the Node. Their slice lists
`bindingConditions`, which must all become true, and `bindingFailureConditions`, of which none may. The driver reports
both in the claim's `status.devices`.
"""

from collections.abc import Iterator

from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import DeviceId
from berth_server.kinds.pod.devices.objects import AllocatedDevice, Allocation, DeviceStatus


def failed_device(claim: Claim, allocation: Allocation, index: DeviceIndex) -> str:
    """Describe a device of the allocation that no further Pod can use on any Node, or return ""."""
    return _failed_condition(claim) or _evicting_taint(claim, allocation, index)


def _evicting_taint(claim: Claim, allocation: Allocation, index: DeviceIndex) -> str:
    """Describe a NoExecute taint of an allocated device that the claim does not tolerate, or return "".

    A Pod that joined the claim would be evicted at once. NoSchedule, in contrast, only prevents new allocations.
    """
    requested_tolerations = {option.name: option.tolerations for option in claim.requests.every_option()}
    for result in allocation.results:
        # A scheduler copies the request's tolerations into the result, but a manifest may have them in either place.
        tolerations = list(requested_tolerations.get(result.request, ()))
        tolerations += result.tolerations or ()
        for taint in index.taints(result.device_id):
            if taint.effect != "NoExecute":
                continue
            if not any(toleration.matches(taint) for toleration in tolerations):
                return f"{_device_title(claim, result)} has the taint {taint.key}:NoExecute"
    return ""


def _failed_condition(claim: Claim) -> str:
    for result, true_conditions in _devices_with_true_conditions(claim):
        for name in true_conditions.intersection(result.binding_failure_conditions or ()):
            return f"{_device_title(claim, result)} has the condition {name}"
    return ""


def awaited_condition(claim: Claim) -> str:
    """Describe a binding condition that is not true yet, or return ""."""
    for result, true_conditions in _devices_with_true_conditions(claim):
        for name in result.binding_conditions or ():
            if name not in true_conditions:
                return f"the condition {name} of {_device_title(claim, result)}"
    return ""


def unready_devices(claim: Claim) -> list[DeviceId]:
    """Return the devices that have reported a failure, or else those that are still awaited."""
    failed = []
    awaited = []
    for result, true_conditions in _devices_with_true_conditions(claim):
        if true_conditions.intersection(result.binding_failure_conditions or ()):
            failed.append(result.device_id)
        elif not true_conditions.issuperset(result.binding_conditions or ()):
            awaited.append(result.device_id)
    return failed or awaited


def _devices_with_true_conditions(claim: Claim) -> Iterator[tuple[AllocatedDevice, set[str]]]:
    """Yield each allocated device that has binding conditions, with the types of its conditions that are true."""
    if claim.allocation is None:
        return
    for result in claim.allocation.results:
        if result.binding_conditions:
            yield result, _true_conditions(claim, result)


def _true_conditions(claim: Claim, result: AllocatedDevice) -> set[str]:
    true_conditions = set()
    for status in claim.stored.status.devices or ():
        if not _is_status_of(status, result):
            continue
        for condition in status.conditions or ():
            if condition.status == "True":
                true_conditions.add(condition.type)
    return true_conditions


def _is_status_of(status: DeviceStatus, result: AllocatedDevice) -> bool:
    is_same_device = (status.driver, status.pool, status.device) == result.device_id
    # A shareable device has a status for each share. A status without a share ID applies to all shares.
    return is_same_device and status.share_id in (None, result.share_id)


def _device_title(claim: Claim, result: AllocatedDevice) -> str:
    return f"device {'/'.join(result.device_id)} of {claim.title}"
