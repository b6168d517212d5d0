"""The storage of a realistic world: classes, drivers, volumes, and claims in every state."""

from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.realistic.plan import Plan, manifest
from testkit.oracle.pods.random_terms import ZONE
from testkit.oracle.pods.world import HOST

KEEP: Final = "example.com/keep"
"""The finalizer of claims that are being deleted."""
PLAIN, TRACKED, STRICT = "plain.example.com", "tracked.example.com", "strict.example.com"
_EBS: Final = "ebs.csi.aws.com"
_WAITS: Final = {"volumeBindingMode": "WaitForFirstConsumer"}
_ZONE_1: Final = [{"matchLabelExpressions": [{"key": ZONE, "values": ["1"]}]}]
SHARED: Final = (
    manifest("CSIDriver", TRACKED, spec={"storageCapacity": True}),
    manifest("CSIDriver", STRICT, spec={"preventPodSchedulingIfMissing": True}),
    manifest("StorageClass", "immediate", provisioner=PLAIN),
    manifest("StorageClass", "local", provisioner="kubernetes.io/no-provisioner", **_WAITS),
    manifest("StorageClass", "dynamic", provisioner=PLAIN, **_WAITS),
    manifest("StorageClass", "zonal", provisioner=PLAIN, allowedTopologies=_ZONE_1, **_WAITS),
    manifest("StorageClass", "tracked", provisioner=TRACKED, **_WAITS),
    manifest("StorageClass", "strict", provisioner=STRICT, **_WAITS),
)
"""The objects that all worlds have."""
_CLASSES: Final = ("local", "local", "dynamic", "zonal", "tracked", "strict", "immediate", "absent")
_STATES: Final = ("bound",) * 5 + ("one pod",) * 2 + ("unbound",) * 3 + ("lost", "deleting", "missing")


def add_storage(rng: Random, plan: Plan) -> None:
    """Add CSINodes, local volumes, capacity reports, and attachments that no Pod uses."""
    for node in (each["metadata"]["name"] for each in plan.nodes):
        if rng.random() < 0.8:
            drivers = [
                {"name": driver, "nodeID": node, "allocatable": {"count": rng.choice((1, 2, 8))}}
                for driver in (PLAIN, TRACKED, STRICT, _EBS)
                if rng.random() < 0.7
            ]
            migrated = {"annotations": {"storage.alpha.kubernetes.io/migrated-plugins": "kubernetes.io/aws-ebs"}}
            plan.add("CSINode", node, "", migrated, spec={"drivers": drivers})
        for number in range(rng.choice((0, 1, 1, 2))):
            spec = _volume_spec(rng.choice(("1Gi", "2Gi", "8Gi")), "local") | pinned(HOST, node)
            plan.add("PersistentVolume", f"{plan.name}-{node}-{number}", spec=spec | {"local": {"path": "/data"}})
        if rng.random() < 0.7:
            report = {"nodeTopology": {"matchLabels": {HOST: node}}, "capacity": rng.choice(("1Gi", "4Gi", "20Gi"))}
            plan.add("CSIStorageCapacity", f"{plan.name}-{node}", "a", storageClassName="tracked", **report)
        if rng.random() < 0.2:
            name = f"{plan.name}-{node}-left"
            plan.add("PersistentVolume", name, spec=_volume_spec("1Gi", "unused") | csi(PLAIN, name))
            attachment = {"attacher": PLAIN, "nodeName": node, "source": {"persistentVolumeName": name}}
            plan.add("VolumeAttachment", name, spec=attachment)


def use_storage(rng: Random, plan: Plan, workload: JSON) -> None:
    """Give a workload's Pods one volume: from a claim template, ephemeral, inline, or a claim that they share."""
    name, namespace = workload["metadata"]["name"], workload["metadata"]["namespace"]
    spec = workload["spec"]["template"]["spec"]
    claim = {"spec": _claim_spec(rng.choice(("1Gi", "2Gi")), rng.choice(_CLASSES))}
    if workload["kind"] == "StatefulSet" and rng.random() < 0.7:
        workload["spec"]["volumeClaimTemplates"] = [claim | {"metadata": {"name": "data"}}]
        return
    source: JSON
    if (choice := rng.random()) < 0.15:
        source = {"ephemeral": {"volumeClaimTemplate": claim}}
    elif choice < 0.3:
        disk = {"readOnly": rng.random() < 0.5}
        source = rng.choice(
            (
                {"awsElasticBlockStore": {"volumeID": "vol-1"} | disk},
                {"gcePersistentDisk": {"pdName": "disk"} | disk},
                {"iscsi": {"targetPortal": "192.0.2.1", "iqn": "iqn.2001-04.com.example:disk", "lun": 0} | disk},
            )
        )
    else:
        _add_claim(rng, plan, manifest("PersistentVolumeClaim", name, namespace, **claim))
        source = {"persistentVolumeClaim": {"claimName": name}}
    spec["volumes"] = [{"name": "data"} | source]


def _add_claim(rng: Random, plan: Plan, claim: JSON) -> None:
    name, state = claim["metadata"]["name"], rng.choice(_STATES)
    if state == "missing":
        return
    plan.objects.append(claim)
    if state == "unbound":
        return
    modes = {"accessModes": ["ReadWriteOncePod" if state == "one pod" else "ReadWriteOnce"]}
    claim["spec"] = _claim_spec("1Gi", "") | modes | {"volumeName": name}
    plan.phases[name] = "Lost" if state == "lost" else "Bound"
    if state == "lost":
        claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
        return
    if state == "deleting":
        claim["metadata"]["finalizers"] = [KEEP]
        plan.deleted.append(claim)
    in_tree = state != "one pod" and rng.random() < 0.25
    source = {"awsElasticBlockStore": {"volumeID": f"vol-{len(plan.objects)}"}} if in_tree else {}
    spec = _volume_spec("1Gi", "") | modes | (source or csi(rng.choice((PLAIN, PLAIN, STRICT)), name))
    key, place = rng.choice((ZONE, "failure-domain.beta.kubernetes.io/zone")), rng.random()
    if place < 0.35:
        spec |= pinned(key if in_tree else ZONE, rng.choice("12"))
    labels = {key: rng.choice(("1", "2", "1__2"))} if place > 0.65 else {}
    # The volume comes first. Otherwise the controller would bind the claim only at its next periodic sync.
    plan.objects.insert(0, manifest("PersistentVolume", name, "", {"labels": labels}, spec=spec))


def provisioned(claim: JSON, node: JSON) -> JSON:
    """Return the volume that a CSI provisioner creates for a claim with a selected Node."""
    spec, metadata = claim["spec"], claim["metadata"]
    name, zone = f"pvc-{metadata['uid']}", node["metadata"]["labels"].get(ZONE)
    driver = next(each["provisioner"] for each in SHARED if each["metadata"]["name"] == spec["storageClassName"])
    volume = _volume_spec(spec["resources"]["requests"]["storage"], spec["storageClassName"]) | csi(driver, name)
    volume["claimRef"] = {key: metadata[key] for key in ("namespace", "name", "uid")}
    return manifest("PersistentVolume", name, spec=volume | (pinned(ZONE, zone) if zone else {}))


def csi(driver: str, handle: str) -> JSON:
    return {"csi": {"driver": driver, "volumeHandle": handle}}


def pinned(key: str, value: str) -> JSON:
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}


def _volume_spec(size: str, storage_class: str) -> JSON:
    return {"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": storage_class}


def _claim_spec(size: str, storage_class: str) -> JSON:
    requests = {"requests": {"storage": size}}
    return {"accessModes": ["ReadWriteOnce"], "resources": requests, "storageClassName": storage_class}
