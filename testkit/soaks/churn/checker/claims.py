"""Invariants of volumes and devices. No workload shares a device."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

from testkit.oracle.pods.world import Json
from testkit.soaks.churn.checker.state import Change, State, allocated, is_bound, key_of, node_name, title

ODD_BOUND: Final = "Pods bound with odd bytes in their claim"
ALLOCATED_BESIDE_ODD: Final = "claims allocated while one with odd bytes had a device"
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
"""In decoded JSON: half of a surrogate pair, or a byte that is not UTF-8."""


def device_given_once(state: State, change: Change) -> Iterator[str]:
    """No device is in two allocations, or twice in one."""
    if change.kind != "ResourceClaim" or allocated(change.after) in ([], allocated(change.before)):
        return
    others = [claim for claim in state.all("ResourceClaim") if key_of(claim) != key_of(change.after)]
    uses = Counter(device for claim in (*others, change.after) for device in allocated(claim))
    for device in sorted(set(allocated(change.after))):
        if uses[device] > 1:
            yield f"claim {title(change.after)} got {device.pool}/{device.name}, which is allocated already"


def parameters_reach_driver(state: State, change: Change) -> Iterator[str]:
    """A new allocation has the claim's opaque parameters. The driver reads them there, and not in the spec.

    They are compared as a driver in Go decodes them, which is with U+FFFD in place of invalid text.
    """
    if _is_allocation(change):
        asked = _parameters(change.after["spec"])
        passed_on = _parameters(change.after["status"]["allocation"])
        if _SURROGATE.sub("\ufffd", passed_on) != _SURROGATE.sub("\ufffd", asked):
            yield f"claim {title(change.after)} has the parameters {asked!a}, but its allocation has {passed_on!a}"


def milestones_of_odd_claims(state: State, change: Change) -> Iterator[str]:
    if change.is_bind and any(map(_is_odd, state.device_claims(change.after))):
        yield ODD_BOUND
    elif _is_allocation(change) and any(allocated(claim) and _is_odd(claim) for claim in state.all("ResourceClaim")):
        yield ALLOCATED_BESIDE_ODD


def _is_allocation(change: Change) -> bool:
    return change.kind == "ResourceClaim" and bool(allocated(change.after)) and not allocated(change.before)


def _is_odd(claim: Json) -> bool:
    return bool(claim and _SURROGATE.search(_parameters(claim["spec"])))


def _parameters(spec_or_allocation: Json) -> str:
    configs = spec_or_allocation["devices"].get("config", ())
    return json.dumps([config["opaque"]["parameters"] for config in configs], ensure_ascii=False, sort_keys=True)


def volume_given_once(state: State, change: Change) -> Iterator[str]:
    """No write takes a volume from one claim for another, and no two claims are bound to one volume."""
    if change.kind == "PersistentVolume":
        old, new = (version.get("spec", {}).get("claimRef") for version in (change.before, change.after))
        if old and new and old["uid"] != new["uid"]:
            yield f"volume {title(change.after)} was taken from claim {old['name']} for {new['name']}"
    elif change.kind == "PersistentVolumeClaim" and is_bound(change.after) and not is_bound(change.before):
        volume = change.after["spec"]["volumeName"]
        for claim in state.all("PersistentVolumeClaim"):
            if is_bound(claim) and claim["spec"]["volumeName"] == volume:
                yield f"claims {title(claim)} and {title(change.after)} are both bound to volume {volume}"


def claims_are_ready(state: State, change: Change) -> Iterator[str]:
    """Before the bind, volume claims are bound, and devices are allocated on the Node and reserved for the Pod."""
    if not change.is_bind:
        return
    pod = change.after
    if not all(map(is_bound, state.volume_claims(pod))):
        yield f"{title(pod)} was bound before its volume claims"
    for claim in state.device_claims(pod):
        consumers = [consumer["uid"] for consumer in claim.get("status", {}).get("reservedFor", ())]
        if not allocated(claim) or pod["metadata"]["uid"] not in consumers:
            yield f"{title(pod)} was bound before its devices were allocated and reserved for it"
        elif not state.devices_on(state.node_of(pod)).issuperset(allocated(claim)):
            yield f"{title(pod)} was bound to {node_name(pod)}, but its devices are elsewhere"
