"""Builds `status.allocation` of a claim from the devices that the search picked."""

from collections.abc import Mapping, Sequence
from typing import Any, Final
from uuid import NAMESPACE_OID, uuid5

import msgspec

from berth_server.kinds.pod.devices.allocator import Pick
from berth_server.kinds.pod.devices.amounts import format_amount
from berth_server.kinds.pod.devices.claims import Claim, Class, Option
from berth_server.kinds.pod.devices.objects import AllocatedDevice, AllocatedDevices, Allocation

_TERMS: Final = "nodeSelectorTerms"


def allocation_for(claim: Claim, picks: Sequence[Pick], node: str) -> Allocation:
    """Return the claim's allocation on a Node, without timestamp and configuration, which `as_status` adds."""
    results = [_result(claim, pick) for pick in picks]
    return Allocation(devices=AllocatedDevices(results or None), node_selector=_node_selector(picks, node))


def chosen_options(claim: Claim, allocation: Allocation) -> list[Option]:
    """Return the option that the allocation satisfies for each request."""
    names = {result.request for result in allocation.results}
    every_option = (option for options in claim.requests.options for option in options)
    return [option for option in every_option if option.name in names]


def as_status(claim: Claim, allocation: Allocation, classes: Mapping[str, Class], timestamp: str) -> dict[str, Any]:
    """Return the allocation as the API stores it, with its timestamp and the configuration for the drivers.

    The timestamp must be there from the start: an allocation is immutable, and kube-scheduler cannot add a consumer to
    one that has no timestamp.
    """
    # `to_builtins` omits `devices` from an allocation that has none, so an empty one is the default.
    body: dict[str, Any] = {"devices": {}, **msgspec.to_builtins(allocation), "allocationTimestamp": timestamp}
    if config := _config(claim, chosen_options(claim, allocation), classes):
        body["devices"]["config"] = config
    return body


def _result(claim: Claim, pick: Pick) -> AllocatedDevice:
    """Return the entry of `devices.results` for one pick. Empty values become None, which leaves them out of JSON."""
    device = pick.device
    option = pick.option
    driver, pool, device_name = device.id
    # Only the pick of a shareable device has a share: the amount that the pick consumes of each capacity.
    consumed = {device.capacity[name].name: format_amount(amount) for name, amount in (pick.share or {}).items()}
    # The share ID is derived from names and is not random, because Reserve must give equal results for equal inputs.
    share_name = f"{claim.uid}/{claim.namespace}/{claim.name}/{option.name}/{device.title}"
    share_id = None if pick.share is None else str(uuid5(NAMESPACE_OID, share_name))
    skipped_operations = list(device.skipped_operations) or None
    return AllocatedDevice(
        request=option.name,
        driver=driver,
        pool=pool,
        device=device_name,
        admin_access=option.admin or None,
        tolerations=list(option.tolerations) or None,
        binding_conditions=device.spec.binding_conditions,
        binding_failure_conditions=device.spec.binding_failure_conditions,
        share_id=share_id,
        consumed_capacity={**consumed} or None,
        skip_node_operations=skipped_operations,
    )


def _node_selector(picks: Sequence[Pick], node: str) -> Any:
    """Return the allocation's `nodeSelector`, or None if every Node reaches the devices.

    If a device is tied to one Node, the selector names `node`. Otherwise it joins the requirements of all devices.
    """
    this_node = {_TERMS: [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]}
    merged: dict[str, list[Any]] = {}
    for device in (pick.device for pick in picks):
        # `reach` has the fields of the slice or device that say which Nodes can use the device.
        terms = (device.reach.node_selector or {}).get(_TERMS, ())
        if device.reach.node_name or device.spec.binds_to_node:
            return this_node
        # The API allows one term. A cluster from files may have more, and those cannot be merged.
        if len(terms) > 1:
            return this_node
        for part in ("matchExpressions", "matchFields"):
            for requirement in (requirement for term in terms for requirement in term.get(part) or ()):
                if requirement not in merged.setdefault(part, []):
                    merged[part].append(requirement)
    return {_TERMS: [merged]} if merged else None


def _config(claim: Claim, options: Sequence[Option], classes: Mapping[str, Class]) -> list[dict[str, Any]]:
    """Return the configuration of the classes, then the claim's entries that apply to a chosen option."""
    entries: list[dict[str, Any]] = []
    for name in dict.fromkeys(option.device_class for option in options):
        requests = [option.name for option in options if option.device_class == name]
        entries += [{**entry, "source": "FromClass", "requests": requests} for entry in _entries(classes[name].config)]
    for entry in _entries(claim.config):
        applies_to_all = not entry.get("requests")
        if applies_to_all or any(option.is_in(entry["requests"]) for option in options):
            entries.append({**entry, "source": "FromClaim"})
    for entry in entries:
        # An entry without `requests` applies to all requests, so a list of all of them is left out.
        if all(option.is_in(entry.get("requests")) for option in options):
            entry.pop("requests", None)
    return entries


def _entries(config: str) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = msgspec.json.decode(config or "[]")
    return entries
