"""A cluster of GPU racks in which a gang does not fit, although enough GPUs are free."""

import json
from collections.abc import Iterator
from pathlib import Path

GPU, RACK, ZONE = "nvidia.com/gpu", "topology.example.com/rack", "topology.kubernetes.io/zone"
NOW = "2026-01-01T00:00:00Z"
USED = {
    "a1": (8, 8, 8, 0, 0, 0),
    "a2": (5, 6, 4, 7, 5, 6),
    "a3": (8, 8, 8, 8, 8, 6),
    "a4": (8, 8, 4, 8, 0, 0),
    "b1": (4, 6, 5, 4, 6, 4),
    "b2": (8, 8, 8, 8, 8, 8),
    "b3": (8, 8, 2, 0, 8, 0),
    "b4": (8, 8, 8, 8, 7, 0),
}
"""The GPUs in use on each Node of each rack."""
CORDONED = "gpu-b3-4"
JOB = f"""\
apiVersion: batch/v1
kind: Job
metadata: {{name: finetune}}
spec:
  parallelism: 9
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: example/train:1
          resources:
            limits: {{{GPU}: 8}}
"""


def write(path: Path) -> Path:
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": list(_objects())}), encoding="utf-8")
    return path


def _objects() -> Iterator[dict]:
    for rack, used in USED.items():
        for number, gpus in enumerate(used, 1):
            name = f"gpu-{rack}-{number}"
            yield {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {"name": name, "labels": {RACK: f"rack-{rack}", ZONE: f"zone-{rack[0]}"}},
                "spec": {"unschedulable": name == CORDONED},
                "status": {"allocatable": {"cpu": "96", "memory": "768Gi", "pods": "110", GPU: "8"}},
            }
            if gpus:
                yield _pod(f"serve-{rack}-{number}", gpus, 59, nodeName=name)
    yield {
        "apiVersion": "scheduling.k8s.io/v1beta1",
        "kind": "PodGroup",
        "metadata": {"name": "pretrain", "namespace": "research", "creationTimestamp": "2025-12-31T23:18:00Z"},
        "spec": {"schedulingPolicy": {"gang": {"minCount": 4}}, "schedulingConstraints": {"topology": [{"key": RACK}]}},
    }
    for number in range(4):
        yield _pod(f"pretrain-{number}", 8, 42, schedulingGroup={"podGroupName": "pretrain"})
    for number in range(2):
        yield _pod(f"evaluate-{number}", 6, 17, nodeSelector={RACK: "rack-b1"})
    yield _pod("distill", 16, 9)
    yield _pod("notebook", 1, 3, schedulingGates=[{"name": "example.com/approved"}])
    yield _pod("embed", 2, 1)


def _pod(name: str, gpus: int, minutes: int, **spec: object) -> dict:
    resources = {"requests": {"cpu": str(gpus * 5), "memory": f"{gpus * 40}Gi"}, "limits": {GPU: str(gpus)}}
    resources["requests"][GPU] = str(gpus)
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "research",
            "creationTimestamp": f"2025-12-31T23:{60 - minutes:02}:00Z",
        },
        "spec": {"schedulerName": "berth", "containers": [{"name": "main", "resources": resources}], **spec},
        "status": {"phase": "Running" if "nodeName" in spec else "Pending"},
    }
