"""Finds the Pods and gangs that wait although they plainly fit: without a search, and without evicting anyone.

That is normal for a moment, and a violation only if it lasts once the faults have ended. Nominations are ignored,
because each of them must end too.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from testkit.oracle.pods.filters import rejections
from testkit.oracle.pods.world import Json, name
from testkit.soaks.churn.checker.state import (
    Device,
    State,
    allocated,
    domain_of,
    group_key,
    is_bound,
    is_deleted,
    is_live,
    minimum_of,
    node_name,
    title,
    with_claim_names,
)

SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"


def waiting_in_vain(state: State) -> Iterator[str]:
    """Yield a sentence for each waiting Pod or gang that fits."""
    for pod in state.all("Pod"):
        _, group_name = group_key(pod)
        if is_live(pod) and not node_name(pod) and not group_name:
            node = _Trial(state).place(pod, state.all("Node"))
            if node:
                yield f"{title(pod)} waits, but fits on {name(node)}"
    for group in state.gangs():
        domain = "" if is_deleted(group) else _domain_for(state, group)
        if domain:
            yield f"members of gang {title(group)} wait, but fit in {domain}"


def _domain_for(state: State, group: Json) -> str:
    """Return a domain in which a gang would reach its minimum, or else gain a member, or "" if there is none."""
    members = state.members(group)
    waiting = [pod for pod in members if not node_name(pod)]
    occupied = {domain_of(state.node_of(pod), group) for pod in members if node_name(pod)}
    needed = max(1, minimum_of(group) - (len(members) - len(waiting)))
    for domain, nodes in state.domains(group).items():
        trial = _Trial(state)
        if occupied <= {domain} and sum(bool(trial.place(pod, nodes)) for pod in waiting) >= needed:
            return domain
    return ""


class _Trial:
    """Places Pods in a copy of the state. A Pod has at most one volume claim, and one claim for any devices."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._world = state.world()
        self._taken = {device for claim in state.all("ResourceClaim") for device in allocated(claim)}

    def place(self, pod: Json, nodes: list[Json]) -> Json:
        """Put the Pod on the first Node that fits, and return that Node or an empty object."""
        if any(map(is_deleted, [*self._state.volume_claims(pod), *self._state.device_claims(pod)])):
            return {}
        placed = with_claim_names(pod)
        for node in nodes:
            devices = self._devices(pod, node)
            if devices is None:
                continue
            for claims, volumes in self._bindings(pod, node):
                world = self._world
                world = replace(world, claims=[*world.claims, *claims], volumes=[*world.volumes, *volumes])
                if not any(rejections(world, placed, node)):
                    placed["spec"]["nodeName"] = name(node)
                    self._world = replace(world, pods=[*world.pods, placed])
                    self._taken.update(devices)
                    return node
        return {}

    def _devices(self, pod: Json, node: Json) -> list[Device] | None:
        """Return the devices that the Pod would have on the Node, or None if it lacks some."""
        claims = self._state.device_claims(pod)
        if not claims:
            return []
        (claim,) = claims
        present = self._state.devices_on(node)
        if allocated(claim):
            return allocated(claim) if present.issuperset(allocated(claim)) else None
        free = sorted(present - self._taken)
        count = sum(request["exactly"]["count"] for request in claim["spec"]["devices"]["requests"])
        return free[:count] if len(free) >= count else None

    def _bindings(self, pod: Json, node: Json) -> Iterator[tuple[list[Json], list[Json]]]:
        """Yield each way to bind the Pod's claim, as the bound claims and new volumes that it adds to the world."""
        unbound = [claim for claim in self._state.volume_claims(pod) if not is_bound(claim)]
        if not unbound:
            yield [], []
            return
        (claim,) = unbound
        uid, storage_class = claim["metadata"]["uid"], claim["spec"]["storageClassName"]
        driver = self._state.get("StorageClass", "", storage_class)["provisioner"]
        if driver == NO_PROVISIONER:
            for volume in self._static_volumes(uid, storage_class):
                yield [claim | {"spec": {"volumeName": name(volume)}}], []
        elif claim["metadata"].get("annotations", {}).get(SELECTED_NODE, name(node)) == name(node):
            volume = {"metadata": {"name": uid}, "spec": {"csi": {"driver": driver, "volumeHandle": uid}}}
            yield [claim | {"spec": {"volumeName": uid}}], [volume]

    def _static_volumes(self, claim_uid: str, storage_class: str) -> list[Json]:
        volumes = self._state.all("PersistentVolume")
        promised = [volume for volume in volumes if volume["spec"].get("claimRef", {}).get("uid") == claim_uid]
        used = {claim["spec"]["volumeName"] for claim in self._world.claims}
        return promised or [
            volume
            for volume in volumes
            if volume["spec"]["storageClassName"] == storage_class
            and volume["status"].get("phase") == "Available"
            and "claimRef" not in volume["spec"]
            and name(volume) not in used
        ]
