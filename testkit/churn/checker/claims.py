"""Invariants of volumes and devices. No workload shares a device."""

from collections import Counter
from collections.abc import Iterator

from testkit.churn.checker.state import Change, State, allocated, is_bound, key_of, node_name, title


def device_given_once(state: State, change: Change) -> Iterator[str]:
    """No device is in two allocations, or twice in one."""
    if change.kind != "ResourceClaim" or allocated(change.after) in ([], allocated(change.before)):
        return
    others = [claim for claim in state.all("ResourceClaim") if key_of(claim) != key_of(change.after)]
    uses = Counter(device for claim in (*others, change.after) for device in allocated(claim))
    for device in sorted(set(allocated(change.after))):
        if uses[device] > 1:
            yield f"claim {title(change.after)} got {device.pool}/{device.name}, which is allocated already"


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
