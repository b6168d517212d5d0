"""Reads the binding conditions of an allocated claim. Its driver sets them when a device is ready or has failed."""

from collections.abc import Iterator

from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.objects import AllocatedDevice


def failed_condition(claim: Claim) -> str:
    """Describe a binding failure condition that is true, or return ""."""
    for result, true in _reported(claim):
        for name in true.intersection(result.binding_failure_conditions or ()):
            return f"device {'/'.join(result.device_id)} of {claim.title} has the condition {name}"
    return ""


def awaited_condition(claim: Claim) -> str:
    """Describe a binding condition that is not true yet, or return ""."""
    for result, true in _reported(claim):
        for name in result.binding_conditions or ():
            if name not in true:
                return f"the condition {name} of device {'/'.join(result.device_id)} of {claim.title}"
    return ""


def _reported(claim: Claim) -> Iterator[tuple[AllocatedDevice, set[str]]]:
    """Yield each result that has binding conditions, with the conditions of its device that are true."""
    for result in claim.allocation.results if claim.allocation is not None else ():
        if result.binding_conditions:
            conditions = [
                condition
                for each in claim.stored.status.devices or ()
                if (each.driver, each.pool, each.device) == result.device_id
                and each.share_id in (None, result.share_id)
                for condition in each.conditions or ()
            ]
            yield result, {each.type for each in conditions if each.status == "True"}
