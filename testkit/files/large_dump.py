"""Writes what `kubectl get nodes,pods -A -o json` prints for a large cluster: about 6 KiB for each Pod."""

import json
import textwrap
import uuid
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from random import Random
from typing import Any, Final

JSON = dict[str, Any]
PODS_PER_NODE: Final = 25
PENDING: Final = "stuck"
"""The name of the one Pending Pod, in the namespace `default`."""
_REPLICAS: Final = 20


def objects(nodes: int) -> Iterator[JSON]:
    """Yield the Nodes, the running Pods of Deployments with 20 replicas each, and one Pod that fits nowhere."""
    rng = Random(nodes)
    stuck = _pod(rng, 0, "")
    stuck["metadata"] |= {"name": PENDING, "namespace": "default"}
    stuck["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100"}}
    running = (_pod(rng, number, f"node-{rng.randrange(nodes)}") for number in range(nodes * PODS_PER_NODE))
    return chain((_node(rng, number) for number in range(nodes)), running, [stuck | {"status": {"phase": "Pending"}}])


def write(path: Path, nodes: int) -> None:
    """Write the List as JSON, in kubectl's layout."""
    with path.open("w", encoding="utf-8") as file:
        file.write('{\n    "apiVersion": "v1",\n    "items": [\n')
        for number, each in enumerate(objects(nodes)):
            file.write(",\n" * bool(number) + textwrap.indent(json.dumps(each, indent=4, sort_keys=True), " " * 8))
        file.write('\n    ],\n    "kind": "List"\n}\n')


def _metadata(rng: Random, name: str, labels: JSON) -> JSON:
    created = f"2026-01-{rng.randint(1, 28):02}T{rng.randrange(24):02}:{rng.randrange(60):02}:{rng.randrange(60):02}Z"
    identity = {"name": name, "uid": str(uuid.UUID(int=rng.getrandbits(128)))}
    return identity | {"resourceVersion": str(rng.randrange(10**9)), "creationTimestamp": created, "labels": labels}


def _conditions(time: str, *types: str) -> list[JSON]:
    return [{"lastProbeTime": None, "lastTransitionTime": time, "status": "True", "type": each} for each in types]


def _node(rng: Random, number: int) -> JSON:
    name = f"node-{number}"
    labels = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "topology.kubernetes.io/zone": f"z{number % 3}",
    }
    metadata = _metadata(rng, name, labels)
    room = {"cpu": "32", "ephemeral-storage": "95491281146", "memory": "129329124Ki", "pods": "110"}
    images = [{"names": [f"registry.example/app-{rng.randrange(500)}:v1"], "sizeBytes": 10**8} for _ in range(20)]
    conditions = _conditions(metadata["creationTimestamp"], "Ready")
    status = {"allocatable": room, "capacity": dict(room), "conditions": conditions, "images": images}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": {}, "status": status}


def _pod(rng: Random, number: int, node: str) -> JSON:
    app, suffix = number // _REPLICAS, f"{rng.getrandbits(20):05x}"
    owner, image = f"app-{app}-5d8f7c9b64", f"registry.example/app-{app % 500}:v1"
    metadata = _metadata(rng, f"{owner}-{number:05x}", {"app": f"app-{app}", "pod-template-hash": "5d8f7c9b64"})
    reference = {"apiVersion": "apps/v1", "controller": True, "kind": "ReplicaSet", "name": owner, "uid": f"rs-{app}"}
    metadata |= {"namespace": f"team-{app // 25}", "generateName": f"{owner}-", "ownerReferences": [reference]}
    token, time = f"kube-api-access-{suffix}", metadata["creationTimestamp"]
    container = {
        "env": [{"name": "LOG_LEVEL", "value": "info"}],
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "name": "main",
        "ports": [{"containerPort": 8080, "protocol": "TCP"}],
        "resources": {"limits": {"memory": "1Gi"}, "requests": {"cpu": f"{100 + app % 9 * 50}m", "memory": "512Mi"}},
        "volumeMounts": [{"mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "name": token}],
    }
    sources = [{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "kube-root-ca.crt"}}]
    spec = {
        "containers": [container],
        "dnsPolicy": "ClusterFirst",
        "priority": 0,
        "restartPolicy": "Always",
        "schedulerName": "default-scheduler",
        "securityContext": {},
        "tolerations": [
            {"effect": "NoExecute", "key": f"node.kubernetes.io/{key}", "operator": "Exists", "tolerationSeconds": 300}
            for key in ("not-ready", "unreachable")
        ],
        "volumes": [{"name": token, "projected": {"defaultMode": 420, "sources": sources}}],
    } | ({"nodeName": node} if node else {})
    state = {"containerID": f"containerd://{rng.getrandbits(256):064x}", "state": {"running": {"startedAt": time}}}
    status = {
        "conditions": _conditions(time, "Initialized", "Ready", "ContainersReady", "PodScheduled"),
        "containerStatuses": [state | {"image": image, "name": "main", "ready": True, "restartCount": 0}],
        "phase": "Running",
        "podIP": f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}",
        "startTime": time,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
