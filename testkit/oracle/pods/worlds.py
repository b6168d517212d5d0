"""Small random clusters of Nodes and Pods that cover every rule of the default profile and produce many ties.

An API server accepts all of these objects. `deletionTimestamp` and `status` are set as it would return them.
"""

from random import Random

from testkit.oracle.pods.random_pods import MIB, pod, tagged
from testkit.oracle.pods.random_terms import DISK, ZONE
from testkit.oracle.pods.world import HOST, RESTART_ALL, Json, World

NAMESPACES = {"a": {"team": "x"}, "b": {"team": "y"}, "c": {}}
IMAGES = dict(zip(("app", "db:1", "registry.example:5000/web"), (50, 350, 650), strict=True))
"""Size in MiB."""
DRIVER = "disk.example.com"


def world(rng: Random) -> World:
    """Return Nodes and Pods on them."""
    is_roomy = rng.random() < 0.5
    nodes = [_node(rng, number, is_roomy=is_roomy) for number in range(rng.randint(2, 9))]
    there = World(nodes, [], NAMESPACES)
    if rng.random() < 0.3:
        _add_volumes(rng, there)
    names = [node["metadata"]["name"] for node in nodes]
    there.pods = [pod(rng, f"p{number}", there.claims, on=rng.choice(names)) for number in range(rng.randint(0, 12))]
    return there


def nominate(rng: Random, there: World) -> None:
    """Add unbound Pods of another scheduler, each nominated to a Node that may no longer exist."""
    for number in range(rng.randint(1, 3)):
        coming = pod(rng, f"coming-{number}")
        coming["spec"] |= {"priority": rng.choice((0, 5, 10)), "schedulerName": "theirs"}
        where = rng.choice([node["metadata"]["name"] for node in there.nodes] + ["gone"])
        there.pods.append(coming | {"status": {"phase": "Pending", "nominatedNodeName": where}})


def add_services(rng: Random, there: World) -> None:
    """Add Services, so that Pods without spread constraints are spread by default."""
    for number in range(rng.randint(2, 8)):
        metadata = {"name": f"s{number}", "namespace": rng.choice("abc"), "uid": f"service-{number}"}
        selector = {key: rng.choice("uv") for key in ("app", "tier") if rng.random() < 0.5}
        there.services.append(
            {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"selector": selector}}
        )


def _node(rng: Random, number: int, *, is_roomy: bool) -> Json:
    labels = {HOST: f"n{number}", ZONE: rng.choice("12"), DISK: rng.choice(("ssd", "7", "9"))}
    for key in list(labels):
        if rng.random() < 0.12:
            del labels[key]
    taints = [
        {"key": key, "value": rng.choice(("", "v")), "effect": effect}
        for effect in ("NoSchedule", "NoExecute", "PreferNoSchedule")
        for key in "kl"
        if rng.random() < (0.1 if effect == "PreferNoSchedule" else 0.05)
    ]
    room: Json = {"cpu": rng.choice(("1", "2", "4", "1500m")), "memory": rng.choice(("1Gi", "3Gi", "4Gi")), "pods": "5"}
    if is_roomy:
        room = {"cpu": rng.choice(("8", "16")), "memory": rng.choice(("16Gi", "24Gi", "64Gi")), "pods": "20"}
    if rng.random() < 0.6:
        room["example.com/gpu"] = rng.choice("0124")
    if rng.random() < 0.7:
        room["ephemeral-storage"] = rng.choice(("1Gi", "2Gi"))
    if rng.random() < 0.05:
        del room[rng.choice(("cpu", "memory"))]
    images = [
        {"names": [tagged(image)], "sizeBytes": size * MIB} for image, size in IMAGES.items() if rng.random() < 0.4
    ]
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": f"n{number}", "uid": f"node-{number}", "labels": labels},
        "spec": {"taints": taints} | ({"unschedulable": True} if rng.random() < 0.1 else {}),
        "status": {
            "allocatable": room,
            "capacity": room,
            "images": images,
            "declaredFeatures": [RESTART_ALL][: number % 3],
        },
    }


def _add_volumes(rng: Random, there: World) -> None:
    """Add bound claims, their volumes, and CSINodes with attach limits."""
    for number in range(rng.randint(1, 4)):
        there.volumes.append(_volume(rng, number))
        there.claims.append(_claim(rng.choice("abc"), number))
    for node in there.nodes:
        if rng.random() < 0.6:
            title = node["metadata"]["name"]
            driver = {"name": DRIVER, "nodeID": title, "allocatable": {"count": rng.choice((1, 1, 2))}}
            metadata = {"name": title, "uid": f"csi-{title}"}
            csi_node = {"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": metadata}
            there.csi_nodes.append(csi_node | {"spec": {"drivers": [driver]}})


def _volume(rng: Random, number: int) -> Json:
    metadata: Json = {"name": f"v{number}", "uid": f"volume-{number}"}
    spec: Json = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "csi": {"driver": DRIVER, "volumeHandle": f"v{number}"},
    }
    place = rng.random()
    if place < 0.3:
        metadata["labels"] = {ZONE: rng.choice(("1", "2", "1__2"))}
    elif place < 0.6:
        expression = {"key": rng.choice((ZONE, DISK)), "operator": "In", "values": [rng.choice(("1", "2", "ssd"))]}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


def _claim(namespace: str, number: int) -> Json:
    annotations = {"pv.kubernetes.io/bind-completed": "yes"}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "name": f"c{number}",
            "namespace": namespace,
            "uid": f"claim-{number}",
            "annotations": annotations,
        },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": "",
            "volumeName": f"v{number}",
        },
    }
