"""Decides whether a device suits a request: whether the selectors accept the device, and whether it is large enough."""

from collections.abc import Mapping, Sequence

from berth_server.kinds.pod.devices.amounts import Amount, qualify_with_driver
from berth_server.kinds.pod.devices.claims import Class, Option
from berth_server.kinds.pod.devices.inventory import Device
from berth_server.kinds.pod.devices.selectors import first_objection
from berth_server.kinds.pod.devices.uses import Share


def selector_verdict(option: Option, device: Device, classes: Mapping[str, Class]) -> bool | str:
    """Return whether the selectors of the class and the request accept a device, or the message of an error."""
    class_selectors = classes[option.device_class].selectors
    result = first_objection(class_selectors + option.selectors, device.properties)
    if isinstance(result, bool):
        return result

    failed_index, error = result
    selector = option.selector_title(failed_index, len(class_selectors))
    return f"{selector} on device {device.title}: {error}"


def share_of(option: Option, device: Device, other_shares: Sequence[Share] = ()) -> Share | None:
    """Return what the option would consume of each capacity, or None if that does not fit beside the other shares."""
    driver, _, _ = device.id
    requested = {qualify_with_driver(name, driver): amount for name, amount in option.capacity}
    for name, amount in requested.items():
        if name not in device.capacity or device.capacity[name].total < amount:
            return None

    if not device.properties.shareable or option.admin:
        return {}  # nothing is consumed: the requested capacity only rules out devices that are too small
    return _rounded_share(device, requested, other_shares)


def _rounded_share(device: Device, requested: Share, other_shares: Sequence[Share]) -> Share | None:
    """Round the requested amounts up by the device's policy. Return None if the result does not fit.

    A share consumes some of every capacity, also of those that the request does not name.
    """
    share: dict[str, Amount] = {}
    for name, capacity in device.capacity.items():
        amount = capacity.round_up(requested.get(name))
        if amount is None:
            return None  # the policy allows no amount that large
        used = sum(other.get(name, 0) for other in other_shares)
        if used + amount > capacity.total:
            return None
        share[name] = amount
    return share
