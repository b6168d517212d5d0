"""Builders of devices and ResourceClaims, the recorded device worlds, and a check that no device has two owners."""

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from testkit.builders import Json, as_submitted, metadata
from testkit.pods import pod_json

CLAIM: Final = "ResourceClaim"
DRIVER: Final = "gpu.example.com"
FINALIZER: Final = "resource.kubernetes.io/delete-protection"
RECORDED: Final = sorted((Path(__file__).parents[2] / "tests" / "vectors" / "claims").glob("dra-*.json"))
"""Worlds with the verdicts and writes of kube-scheduler 1.38."""
GPU = "example.com/gpu"
EXTENDED_RESOURCE_POD = as_submitted(
    pod_json(containers=[{"name": "main", "image": "i", "resources": {"limits": {GPU: 1}}}])
)


def _resource(kind: str, name: str, namespace: str, spec: Json) -> Json:
    meta = metadata(name, namespace, f"{kind}/{namespace}/{name}", 1)
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": meta, "spec": spec}


def selectors(*expressions: str) -> list[Json]:
    """Build the CEL selectors of a class or request."""
    return [{"cel": {"expression": each}} for each in expressions]


def device_class(name: str = "gpu", **spec: Any) -> Json:
    """Build a class of all devices of DRIVER."""
    return _resource("DeviceClass", name, "", {"selectors": selectors(f"device.driver == '{DRIVER}'")} | spec)


def device_slice(pool: str, count: int = 1, *, where: Json | None = None, **device: Any) -> Json:
    """Build a pool of the devices `d0`, `d1` and so on. They are on the Node named as the pool, or `where`."""
    devices = [{"name": f"d{number}"} | device for number in range(count)]
    spec = {"driver": DRIVER, "pool": {"name": pool, "generation": 1, "resourceSliceCount": 1}, "devices": devices}
    return _resource("ResourceSlice", pool, "", spec | (where or {"nodeName": pool}))


def taint_rule(effect: str = "NoSchedule", **selector: str) -> Json:
    """Build a rule that puts the taint `broken` on the selected devices."""
    spec = {"deviceSelector": selector, "taint": {"key": "broken", "effect": effect}}
    return _resource("DeviceTaintRule", "rule", "", spec)


def labelled(key: str, value: str) -> Json:
    """Return the `where` of a pool that the Nodes with a label reach."""
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}
    return {"nodeSelector": {"nodeSelectorTerms": [term]}}


def device_claim(name: str, count: int = 1, *, namespace: str = "ns", **request: Any) -> Json:
    """Build a claim with the one request `gpu`."""
    exactly = {"deviceClassName": "gpu", "count": count} | request
    return _resource(CLAIM, name, namespace, {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}})


def claim_template(name: str, count: int = 1, *, namespace: str = "ns", **request: Any) -> Json:
    """Build a template of such claims."""
    return _resource("ResourceClaimTemplate", name, namespace, {"spec": device_claim(name, count, **request)["spec"]})


def in_v1beta1(thing: Json) -> Json:
    """Return an object of resource.k8s.io as Kubernetes 1.32 serves it."""
    older: Json = json.loads(json.dumps(thing)) | {"apiVersion": "resource.k8s.io/v1beta1"}
    spec = older["spec"].get("spec", older["spec"])
    if thing["kind"] == "ResourceSlice":
        spec["devices"] = [{"name": device.pop("name"), "basic": device} for device in spec["devices"]]
    elif "devices" in spec:
        for request in spec["devices"]["requests"]:
            request.update(request.pop("exactly"))
    return older


def allocated(claim: Json, node: str, devices: Sequence[str] = ("d0",), users: Iterable[Json] = ()) -> Json:
    """Return the claim with devices of a Node's pool, and reserved for the Pods `users`."""
    results = [{"request": "gpu", "driver": DRIVER, "pool": node, "device": each} for each in devices]
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    status = {
        "allocation": {"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": [term]}},
        "reservedFor": [
            {"resource": "pods", "name": e["metadata"]["name"], "uid": e["metadata"]["uid"]} for e in users
        ],
    }
    return claim | {"metadata": claim["metadata"] | {"finalizers": [FINALIZER]}, "status": status}


def uses(*claims: str) -> list[Json]:
    """Build the `resourceClaims` of a Pod or PodGroup."""
    return [{"name": name, "resourceClaimName": name} for name in claims]


def from_template(name: str) -> list[Json]:
    """Build `resourceClaims` with one entry for a template."""
    return [{"name": name, "resourceClaimTemplateName": name}]


def results_of(claim: Json) -> list[Json]:
    """Return the allocated devices of a claim."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    return list(allocation.get("devices", {}).get("results", ()))


def given_twice(claims: Iterable[Json]) -> list[str]:
    """Return the exclusive devices that are in more than one allocation."""
    exclusive = (each for claim in claims for each in results_of(claim) if not {"shareID", "adminAccess"} & each.keys())
    counts = Counter(f"{each['driver']}/{each['pool']}/{each['device']}" for each in exclusive)
    return [device for device, count in counts.items() if count > 1]


def recorded(path: Path) -> Json:
    """Load a recorded world."""
    world: Json = json.loads(path.read_text())
    return world
