"""Explains a bound Pod that does not start, because its volume is attached to another Node.

A ReadWriteOnce disk is attached to one Node at a time, and no scheduler takes that into account. So the second replica
of a Deployment with one claim may be bound elsewhere, and stay in ContainerCreating.
"""

from collections.abc import Iterator
from typing import Final

import numpy as np

from berth_server.inspection.controllers.kubelet import VolumeUse, exclusive_volumes
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState

VOLUME_IN_USE: Final = "VolumeInUse"
SHARING_ADVICE: Final = "Pods on several Nodes need a ReadWriteMany volume, or a StatefulSet with a claim for each Pod."


def may_wait_for_volume(item: Item) -> bool:
    """Whether the item is a bound Pod with volumes, of which no container has been created yet."""
    if item.kind != POD or item.phase != "Pending" or not item.assigned or item.terminating:
        return False
    stall = routing_of(item).stall  # what the kubelet reports, if anything
    return bool(volumes_of(item)) and (stall is None or stall.reason == "ContainerCreating")


def volumes_of(pod: Item) -> set[VolumeUse]:
    """Return the claims and the inline disks of a Pod."""
    needs = needs_of(pod)
    return {*needs.claims, *needs.disks}


def find_volume_user(pod: Item, state: ClusterState) -> tuple[Item, VolumeUse] | None:
    """Return a Pod on another Node that keeps `pod` from a volume, and that volume. None if there is no such Pod."""
    if not may_wait_for_volume(pod):
        return None
    for use in exclusive_volumes(pod, state.view(pod)):
        # Of two Pods that both wait, neither is known to have the disk.
        started_users = [user for user in _users_of_volume(pod, use, state) if not may_wait_for_volume(user)]
        # If one of them is on the Pod's own Node, the disk is attached there already.
        if started_users and all(user.assigned_name != pod.assigned_name for user in started_users):
            # Prefer a Pod that is not being deleted, because it keeps the disk longest.
            staying_users = [user for user in started_users if not user.terminating]
            first_user = min(staying_users or started_users, key=lambda user: user.name)
            return first_user, use
    return None


def cause(pod: Item, user: Item, use: VolumeUse) -> Cause:
    """Return the cause for a Pod that waits for the volume `use`, which the Pod `user` has."""
    volume = f"the ReadWriteOnce volume of claim {use.name}" if isinstance(use, ClaimUse) else "its disk"
    clause = f"it is on {pod.assigned_name}, and cannot attach {volume}, which is in use on another Node"
    outlook = ", and frees it once it has terminated" if user.terminating else ""
    fact = f"{user.title} uses that volume on {user.assigned_name}{outlook}."
    return Cause(
        VOLUME_IN_USE,
        clause,
        [fact],
        summary="bound, but its volume is in use on another Node",
        # A caller who may not list Nodes gets the message, but not the fact that names the other Node.
        public=clause,
        private_facts=[fact],
        mentions=[Mention(user.namespace, user.title)],
    )


def _users_of_volume(pod: Item, use: VolumeUse, state: ClusterState) -> Iterator[Item]:
    """Yield the bound Pods in the namespace of `pod` that use the volume and have not ended."""
    view = state.view(pod)
    users_per_node = view.having(use, pod.namespace)
    for row in np.flatnonzero(users_per_node).tolist():
        for other in state.items_placed_on(view.columns.uids[row]):
            if other.stage is Stage.ACTIVE and other.namespace == pod.namespace and use in volumes_of(other):
                yield other
