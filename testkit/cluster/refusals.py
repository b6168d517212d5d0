"""Random LimitRanges and quotas, and Pods and claims of which an API server refuses about half."""

from random import Random
from typing import Any, Final

from testkit.objects.manifests import pod_manifest

JSON = dict[str, Any]
GPU: Final = "example.com/gpu"
_AMOUNTS: Final = {
    "cpu": ("0", "500m", "1", "2"),
    "memory": ("512Mi", "1Gi", "2Gi"),
    "ephemeral-storage": ("1Gi", "2Gi"),
    GPU: ("1", "1", "2", "0.5"),
    "hugepages-2Mi": ("2Mi", "4Mi", "3Mi"),
}
_ODD_NAMES: Final = ("gpu", "pods", "storage", "CPU", "requests.example.com/a", "Example.com/a", "kubernetes.io/a")
_HARD: Final = {
    **dict.fromkeys(("cpu", "requests.cpu", "limits.cpu", f"requests.{GPU}", "pods", "count/pods"), ("3", "1")),
    **dict.fromkeys(
        ("memory", "limits.memory", "requests.ephemeral-storage", "limits.ephemeral-storage"), ("3Gi", "1Gi")
    ),
    **dict.fromkeys(("hugepages-2Mi", "requests.hugepages-2Mi"), ("4Mi", "2Mi")),
    **dict.fromkeys(("requests.storage", "disk.storageclass.storage.k8s.io/requests.storage"), ("3Gi", "1Gi")),
    **dict.fromkeys(("persistentvolumeclaims", "disk.storageclass.storage.k8s.io/persistentvolumeclaims"), ("2", "2")),
    **dict.fromkeys(("count/resourceclaims.resource.k8s.io", "count/persistentvolumeclaims"), ("2", "2")),
    "gpu.deviceclass.resource.k8s.io/devices": ("3", "1"),
}
"""A quota's key -> its limit, and a usage."""
_RULES: Final = (
    {"type": "Container", "max": {"cpu": "1"}},
    {"type": "Container", "min": {"memory": "1Gi"}},
    {"type": "Container", "default": {"cpu": "1", "memory": "1Gi"}},
    {"type": "Container", "defaultRequest": {"cpu": "1"}},
    {"type": "Container", "maxLimitRequestRatio": {"cpu": "2"}},
    {"type": "Pod", "max": {"memory": "2Gi"}},
    {"type": "Pod", "min": {"cpu": "1"}},
    {"type": "PersistentVolumeClaim", "min": {"storage": "2Gi"}},
    {"type": "PersistentVolumeClaim", "max": {"storage": "2Gi"}},
)
_SPREAD: Final = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"}
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"


def _node_terms(*terms: JSON) -> JSON:
    return {"affinity": {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": list(terms)}}}}


SCHEDULING_FIELDS: Final[tuple[JSON, ...]] = (
    {"priority": 5},
    {"priority": 5, "priorityClassName": "system-node-critical"},
    {"priorityClassName": "system-node-critical"},
    {"priorityClassName": "system-node-critical", "preemptionPolicy": "Never"},
    {"priorityClassName": "missing"},
    {"preemptionPolicy": "Never"},
    {"overhead": {"cpu": "1"}},
    {"runtimeClassName": "heavy"},
    {"runtimeClassName": "heavy", "overhead": {"cpu": "1"}},
    {"runtimeClassName": "missing"},
    {"activeDeadlineSeconds": 60},
    {"nodeName": "n1", "schedulingGates": [{"name": "a"}]},
    {"nodeSelector": {"a b": "c"}},
    {"nodeSelector": {"a": "b c"}},
    {"tolerations": [{"key": "a", "operator": "Exists", "value": "b"}]},
    {"tolerations": [{"value": "b"}]},
    {"tolerations": [{"key": "a", "effect": "Never"}]},
    {"tolerations": [{"key": "a", "effect": "NoSchedule", "tolerationSeconds": 5}]},
    {"topologySpreadConstraints": [_SPREAD]},
    {"topologySpreadConstraints": [_SPREAD, _SPREAD]},
    {"topologySpreadConstraints": [_SPREAD | {"minDomains": 2}]},
    {"topologySpreadConstraints": [_SPREAD | {"maxSkew": 0}]},
    {"topologySpreadConstraints": [_SPREAD | {"matchLabelKeys": ["a"]}]},
    {"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone"}]},
    {"affinity": {"podAntiAffinity": {_REQUIRED: [{"labelSelector": {}}]}}},
    {
        "affinity": {
            "podAntiAffinity": {_REQUIRED: [{"topologyKey": "a", "labelSelector": {"matchLabels": {"a": "b c"}}}]}
        }
    },
    _node_terms(),
    _node_terms({"matchExpressions": [{"key": "a", "operator": "In"}]}),
    _node_terms({"matchExpressions": [{"key": "a", "operator": "Exists", "values": ["b"]}]}),
    _node_terms({"matchExpressions": [{"key": "a", "operator": "NotIn", "values": ["b c"]}]}),
    {"resourceClaims": [{"name": "a"}]},
    {"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 81}] * 2}]},
    {
        "containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 81}]}],
        "hostNetwork": True,
    },
    {"containers": [{"name": "c", "image": "i", "resources": {"claims": [{"name": "a"}]}}]},
)
SHARED: Final = (
    {"kind": "RuntimeClass", "metadata": {"name": "heavy"}, "handler": "heavy", "overhead": {"podFixed": {"cpu": "2"}}},
)


def policies(rng: Random, namespace: str) -> list[JSON]:
    """Return a quota with its status, and perhaps a LimitRange."""
    metadata, scopes = {"name": "p", "namespace": namespace}, []
    keys = rng.sample(sorted(_HARD), 3)
    if rng.random() < 0.25:
        keys, scopes = ["pods", "requests.cpu"], [rng.choice(("Terminating", "NotTerminating", "NotBestEffort"))]
    hard, used = ({key: _HARD[key][column] for key in keys} for column in (0, 1))
    spec, status = {"hard": hard, "scopes": scopes}, {"hard": hard, "used": used}
    ranges = [{"kind": "LimitRange", "metadata": metadata, "spec": {"limits": [rng.choice(_RULES)]}}] * (
        rng.random() < 0.6
    )
    return [{"kind": "ResourceQuota", "metadata": metadata, "spec": spec, "status": status}, *ranges]


def probe_pod(namespace: str, **spec: Any) -> JSON:
    """Return the Pod `m` for a dry run. The Pod has one container without requests, unless `spec` has others."""
    spec.setdefault("containers", [{"name": "c", "image": "i"}])
    return pod_manifest("m", namespace=namespace, **spec)


def manifest(rng: Random, namespace: str) -> JSON:
    """Return a Pod, a PersistentVolumeClaim or a ResourceClaim."""
    metadata, choice = {"name": "m", "namespace": namespace}, rng.random()
    if choice < 0.15:
        modes = rng.choice([["ReadWriteOnce"]] * 8 + [[], ["ReadWriteOnce", "ReadWriteOncePod"]])
        requests = {"storage": rng.choice(("0", "1Gi", "2Gi", "2Gi", "3Gi"))}
        spec = {
            "accessModes": modes,
            "storageClassName": rng.choice(("disk", "tape")),
            "resources": {"requests": requests},
        }
        return {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
    if choice < 0.25:
        devices = {"requests": [_device_request(rng, f"r{number}") for number in range(rng.randint(1, 2))]}
        return {"kind": "ResourceClaim", "metadata": metadata, "spec": {"devices": devices}}
    containers = [
        {"name": f"c{number}", "image": "i", "resources": _resources(rng)} for number in range(rng.randint(1, 2))
    ]
    fields: JSON = {"containers": containers}
    if rng.random() < 0.25:
        sidecar = {"restartPolicy": "Always"} if rng.random() < 0.5 else {}
        fields["initContainers"] = [{"name": "i", "image": "i", "resources": _resources(rng), **sidecar}]
    if rng.random() < 0.25:
        fields["resources"] = _resources(rng)
    return probe_pod(
        namespace, **fields, **rng.choice(({}, {}, {"runtimeClassName": "heavy"}, {"activeDeadlineSeconds": 60}))
    )


def _resources(rng: Random) -> JSON:
    resources: JSON = {"requests": {}, "limits": {}}
    for name, amounts in _AMOUNTS.items():
        if rng.random() < (0.7 if name in ("cpu", "memory") else 0.12):
            amount = rng.choice(amounts)
            for field in rng.choice((["limits"], ["requests"], ["limits", "requests"], ["limits", "requests"])):
                resources[field][name] = amount if rng.random() < 0.8 else rng.choice(amounts)
    if rng.random() < 0.04:
        resources["limits"][rng.choice(_ODD_NAMES)] = "1"
    return resources


def _device_request(rng: Random, name: str) -> JSON:
    def option() -> JSON:
        amount = rng.choice(({}, {"count": 2}, {"count": 3}, {"allocationMode": "All"}))
        return {"deviceClassName": rng.choice(("gpu", "gpu", "nic")), **amount}

    if rng.random() < 0.7:
        return {"name": name, "exactly": option()}
    return {"name": name, "firstAvailable": [{"name": f"o{number}", **option()} for number in range(2)]}
