"""Builders of volumes and waiting claims, and a model of the volume controller and a provisioner."""

import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from berth_server.kube.memory.edits import merge_patch
from berth_server.kube.memory.store import EmbeddedStore
from testkit.builders import Json, metadata
from testkit.pods import storage_json

CLAIM: Final = "PersistentVolumeClaim"
VOLUME: Final = "PersistentVolume"
HOSTNAME: Final = "kubernetes.io/hostname"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
COMPLETED: Final = "pv.kubernetes.io/bind-completed"
STATIC: Final = "kubernetes.io/no-provisioner"


def mounts(*claims: str) -> list[Json]:
    """Build the `volumes` of a Pod."""
    return [{"name": f"v{number}", "persistentVolumeClaim": {"claimName": name}} for number, name in enumerate(claims)]


def waiting_claim(
    name: str, size: str = "1Gi", storage_class: str = "standard", namespace: str = "ns", **spec: Any
) -> Json:
    """Build an unbound claim."""
    whole = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"]}
    return {
        "apiVersion": "v1",
        "kind": CLAIM,
        "metadata": metadata(name, namespace, f"claim/{namespace}/{name}", 1),
        "spec": whole | {"resources": {"requests": {"storage": size}}} | spec,
    }


def ephemeral() -> list[Json]:
    """Build the `volumes` of a Pod that has one generic ephemeral volume."""
    return [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": waiting_claim("")["spec"]}}}]


def ephemeral_claim(pod: str) -> Json:
    """Build the claim that the controller manager makes for the `ephemeral` volume of a Pod."""
    owner = {"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": f"ns/{pod}", "controller": True}
    return merge_patch(waiting_claim(f"{pod}-data"), {"metadata": {"ownerReferences": [owner]}})


def free_volume(
    name: str,
    size: str = "1Gi",
    on: Sequence[str] = (),
    storage_class: str = "standard",
    key: str = HOSTNAME,
    **spec: Any,
) -> Json:
    """Build an available volume. With `on`, only Nodes with one of these values of the label `key` can reach it."""
    whole: Json = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}}
    whole["csi"] = {"driver": "disk", "volumeHandle": name}
    if on:
        term = {"matchExpressions": [{"key": key, "operator": "In", "values": list(on)}]}
        whole["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    meta = metadata(name, "", f"volume/{name}", 1)
    return {
        "apiVersion": "v1",
        "kind": VOLUME,
        "metadata": meta,
        "spec": whole | spec,
        "status": {"phase": "Available"},
    }


def reporting_driver(name: str = "disk") -> Json:
    """Build a CSIDriver that reports its capacity."""
    return storage_json("CSIDriver", name, spec={"storageCapacity": True})


def capacity_report(
    name: str, capacity: str | None, node: str = "", storage_class: str = "standard", **more: str
) -> Json:
    """Build a CSIStorageCapacity for one Node, or for all."""
    topology = {"matchLabels": {HOSTNAME: node}} if node else {}
    found = storage_json("CSIStorageCapacity", name, storageClassName=storage_class, nodeTopology=topology, **more)
    return merge_patch(found, {"metadata": {"namespace": "ns"}, "capacity": capacity})


def stored(api: EmbeddedStore, kind: str) -> Iterator[Json]:
    """Yield the objects of a kind."""
    return (json.loads(each.json) for each in list(api._objects.get(kind, {}).values()))


def provisioned(claim: Json) -> Json | None:
    """Return the volume that a provisioner would create for a claim, or None if the claim does not ask for one."""
    meta, spec = claim["metadata"], claim["spec"]
    node = (meta.get("annotations") or {}).get(SELECTED_NODE)
    if node is None or spec.get("volumeName"):
        return None
    return free_volume(
        f"pvc-{meta['uid'].replace('/', '-')}",
        spec["resources"]["requests"]["storage"],
        [node],
        spec["storageClassName"],
        accessModes=spec["accessModes"],
        claimRef={"namespace": meta["namespace"], "name": meta["name"], "uid": meta["uid"]},
    )


async def complete(api: EmbeddedStore, besides: Iterable[str] = ()) -> None:
    """Provision and bind all claims that ask for it, except those named in `besides`."""
    claims = {each["metadata"]["uid"]: each for each in stored(api, CLAIM) if each["metadata"]["name"] not in besides}
    names = {each["metadata"]["name"] for each in stored(api, VOLUME)}
    api.load(new for each in claims.values() if (new := provisioned(each)) and new["metadata"]["name"] not in names)
    for volume in stored(api, VOLUME):
        claim = claims.pop((volume["spec"].get("claimRef") or {}).get("uid"), None)
        if claim is not None and not claim["spec"].get("volumeName"):
            bound = {
                "metadata": {"annotations": {COMPLETED: "yes"}},
                "spec": {"volumeName": volume["metadata"]["name"]},
            }
            await api.update(merge_patch(claim, bound))


def volume_owners(store: EmbeddedStore) -> dict[str, str | None]:
    """Return the name of each volume's claim, by the volume's name."""
    return {each["metadata"]["name"]: each["spec"].get("claimRef", {}).get("name") for each in stored(store, VOLUME)}


def selected_nodes(store: EmbeddedStore) -> list[str | None]:
    """Return the Node for which each claim has ordered its volume."""
    return [(each["metadata"].get("annotations") or {}).get(SELECTED_NODE) for each in stored(store, CLAIM)]
