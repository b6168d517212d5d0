"""Builds `status.allocation` of a claim from the devices that the search picked."""

from collections.abc import Mapping, Sequence
from typing import Any, Final
from uuid import NAMESPACE_OID, uuid5

import msgspec

from berth_server.kinds.pod.devices.amounts import format_amount
from berth_server.kinds.pod.devices.claims import Claim, Class, Option
from berth_server.kinds.pod.devices.objects import AllocatedDevice, AllocatedDevices, Allocation, Quantity
from berth_server.kinds.pod.devices.picks import Pick

_TERMS: Final = "nodeSelectorTerms"


def allocation_for(claim: Claim, picks: Sequence[Pick], node: str) -> Allocation:
    """Return the claim's allocation on a Node, without timestamp and configuration, which `as_status` adds."""
    results = [_allocated_device(claim, pick) for pick in picks]
    return Allocation(devices=AllocatedDevices(results or None), node_selector=_node_selector(picks, node))


def chosen_options(claim: Claim, allocation: Allocation) -> list[Option]:
    """Return the option that the allocation satisfies for each request."""
    names = {result.request for result in allocation.results}
    return [option for option in claim.requests.every_option() if option.name in names]


def as_status(claim: Claim, allocation: Allocation, classes: Mapping[str, Class], timestamp: str) -> dict[str, Any]:
    """Return the allocation as the API stores it, with its timestamp and the configuration for the drivers.

    The timestamp must be there from the start: an allocation is immutable, and kube-scheduler cannot add a consumer to
    one that has no timestamp.
    """
    # `to_builtins` omits `devices` from an allocation that has none, so an empty one is the default.
    body: dict[str, Any] = {"devices": {}, **msgspec.to_builtins(allocation), "allocationTimestamp": timestamp}
    config = _driver_config(claim, chosen_options(claim, allocation), classes)
    if config:
        body["devices"]["config"] = config
    return body


def _allocated_device(claim: Claim, pick: Pick) -> AllocatedDevice:
    """Return the entry of `devices.results` for one pick. Empty values become None, which leaves them out of JSON."""
    device = pick.device
    option = pick.option
    driver, device_pool, device_name = device.id
    return AllocatedDevice(
        request=option.name,
        driver=driver,
        pool=device_pool,
        device=device_name,
        admin_access=option.admin or None,
        tolerations=list(option.tolerations) or None,
        binding_conditions=device.spec.binding_conditions,
        binding_failure_conditions=device.spec.binding_failure_conditions,
        share_id=_share_id(claim, pick),
        consumed_capacity=_consumed_capacity(pick),
        skip_node_operations=list(device.skipped_operations) or None,
    )


def _share_id(claim: Claim, pick: Pick) -> str | None:
    """Return the ID of the pick's share of a shareable device, or None if the pick has no share."""
    if pick.share is None:
        return None
    # The ID is derived from names and is not random, because Reserve must give equal results for equal inputs.
    share_name = f"{claim.uid}/{claim.namespace}/{claim.name}/{pick.option.name}/{pick.device.title}"
    return str(uuid5(NAMESPACE_OID, share_name))


def _consumed_capacity(pick: Pick) -> dict[str, Quantity] | None:
    """Return what the pick consumes of a shareable device, with each capacity named as in the device's slice."""
    if not pick.share:
        return None
    capacities = pick.device.capacity
    return {capacities[full_name].name: format_amount(amount) for full_name, amount in pick.share.items()}


def _node_selector(picks: Sequence[Pick], node: str) -> Any:
    """Return the allocation's `nodeSelector`, or None if every Node reaches the devices.

    If a device is tied to one Node, the selector names `node`. Otherwise it joins the requirements of all devices.
    """
    joined_term: dict[str, list[Any]] = {}
    for pick in picks:
        reach = pick.device.reach  # the fields of the slice or device that say which Nodes can use the device
        terms = (reach.node_selector or {}).get(_TERMS, ())
        is_tied_to_node = reach.node_name or pick.device.spec.binds_to_node
        # The API allows one term. A cluster from files may have more, and those cannot be joined.
        if is_tied_to_node or len(terms) > 1:
            return _selector_for_node(node)
        for term in terms:
            _add_requirements(joined_term, term)
    return {_TERMS: [joined_term]} if joined_term else None


def _selector_for_node(node: str) -> dict[str, Any]:
    requirement = {"key": "metadata.name", "operator": "In", "values": [node]}
    return {_TERMS: [{"matchFields": [requirement]}]}


def _add_requirements(joined_term: dict[str, list[Any]], term: Mapping[str, Any]) -> None:
    """Add to `joined_term` the requirements of `term` that it does not have yet."""
    for field in ("matchExpressions", "matchFields"):
        for requirement in term.get(field) or ():
            requirements = joined_term.setdefault(field, [])
            if requirement not in requirements:
                requirements.append(requirement)


def _driver_config(claim: Claim, options: Sequence[Option], classes: Mapping[str, Class]) -> list[dict[str, Any]]:
    """Return the configuration of the classes, then the claim's entries that apply to a chosen option."""
    entries = _config_from_classes(options, classes) + _config_from_claim(claim, options)
    for entry in entries:
        # An entry without `requests` applies to all requests, so a list of all of them is left out.
        if all(option.is_in(entry.get("requests")) for option in options):
            entry.pop("requests", None)
    return entries


def _config_from_classes(options: Sequence[Option], classes: Mapping[str, Class]) -> list[dict[str, Any]]:
    requests_by_class: dict[str, list[str]] = {}
    for option in options:
        requests_by_class.setdefault(option.device_class, []).append(option.name)

    entries = []
    for class_name, requests in requests_by_class.items():
        class_config = _decode_config(classes[class_name].config)
        entries += [{**entry, "source": "FromClass", "requests": requests} for entry in class_config]
    return entries


def _config_from_claim(claim: Claim, options: Sequence[Option]) -> list[dict[str, Any]]:
    entries = []
    for entry in _decode_config(claim.config):
        applies_to_all = not entry.get("requests")
        if applies_to_all or any(option.is_in(entry["requests"]) for option in options):
            entries.append({**entry, "source": "FromClaim"})
    return entries


def _decode_config(config: str) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = msgspec.json.decode(config or "[]")
    return entries
