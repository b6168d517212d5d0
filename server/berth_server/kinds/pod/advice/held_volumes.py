"""Finds the Pod that keeps a bound Pod from its volume. A ReadWriteOnce disk is attached to one Node at a time."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from berth_server.kinds.pod.controllers.kubelet import VolumeUse, exclusive_volumes
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState

VOLUME_IN_USE: Final = "VolumeInUse"
SHARING_ADVICE: Final = "Pods on several Nodes need a ReadWriteMany volume, or a StatefulSet with a claim for each Pod."


def may_wait_for_volume(item: Item) -> bool:
    """Whether it is a Pod with volumes that has a Node, and of which no container has been created yet."""
    if item.kind != POD or item.phase != "Pending" or not item.assigned or item.terminating:
        return False
    stall = routing_of(item).stall
    return bool(volumes_of(item)) and (stall is None or stall.reason == "ContainerCreating")


def volumes_of(pod: Item) -> set[VolumeUse]:
    """Return the claims and the inline disks of a Pod."""
    needs = needs_of(pod)
    return {*needs.claims, *needs.disks}


def holder_of(pod: Item, state: ClusterState) -> tuple[Item, VolumeUse] | None:
    """Return a Pod on another Node that uses an exclusive volume of this one, with that volume."""
    if not may_wait_for_volume(pod):
        return None
    for use in exclusive_volumes(pod, state.view(pod)):
        # Of two Pods that both wait, neither is known to have the disk.
        holders = [user for user in _users(pod, use, state) if not may_wait_for_volume(user)]
        if holders and all(holder.assigned_name != pod.assigned_name for holder in holders):
            # One that is not being deleted keeps the disk longest.
            return min(holders, key=lambda holder: (holder.terminating, holder.name)), use
    return None


def cause(pod: Item, holder: Item, use: VolumeUse) -> Cause:
    """Word the cause of a Pod whose volume `holder` has."""
    volume = f"the ReadWriteOnce volume of claim {use.name}" if isinstance(use, ClaimUse) else "its disk"
    clause = f"it is on {pod.assigned_name}, and cannot attach {volume}, which is in use on another Node"
    is_leaving = ", and frees it once it has terminated" if holder.terminating else ""
    fact = f"{holder.title} uses that volume on {holder.assigned_name}{is_leaving}."
    return Cause(
        VOLUME_IN_USE,
        clause,
        [fact],
        summary="bound, but its volume is in use on another Node",
        public=clause,
        private_facts=[fact],
        mentions=[Mention(holder.namespace, holder.title)],
    )


def _users(pod: Item, use: VolumeUse, state: ClusterState) -> Iterator[Item]:
    """Yield the bound Pods of the same namespace that have the volume and have not ended."""
    view = state.view(pod)
    for row in np.flatnonzero(view.having(use, pod.namespace)).tolist():
        for uid in state.occupancy.ledger.items_on(view.columns.uids[row]):
            other = state.items.get(uid)
            if other and other.stage is Stage.ACTIVE and other.namespace == pod.namespace and use in volumes_of(other):
                yield other
