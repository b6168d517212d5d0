"""The devices of a realistic world: classes, ResourceSlices, and the ways in which a Pod asks for a device."""

from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.cluster.realistic.plan import Plan, manifest

DRIVER: Final = "gpu.example.com"
EXTENDED: Final = "example.com/accelerator"
_SELECTORS: Final = [{"cel": {"expression": f'device.driver == "{DRIVER}"'}}]
SHARED: Final = (manifest("DeviceClass", "gpu", spec={"selectors": _SELECTORS, "extendedResourceName": EXTENDED}),)
"""The objects that all worlds have."""
_EXPRESSIONS: Final = (
    f'device.attributes["{DRIVER}"].model == "large"',
    f'device.capacity["{DRIVER}"].memory.compareTo(quantity("20Gi")) >= 0',
)


def add_devices(rng: Random, plan: Plan) -> None:
    """Publish devices on most Nodes."""
    for node in (each["metadata"]["name"] for each in plan.nodes):
        if rng.random() < 0.75:
            name = f"{plan.name}-{node}"
            pool = {"name": name, "generation": 1, "resourceSliceCount": 2 if rng.random() < 0.1 else 1}
            devices = [_device(rng, number) for number in range(rng.randint(1, 4))]
            plan.add("ResourceSlice", name, spec={"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices})


def use_devices(rng: Random, plan: Plan, workload: JSON) -> None:
    """Give a workload's Pods a claim from a template, a claim that they share, or an extended resource."""
    name, namespace = workload["metadata"]["name"], workload["metadata"]["namespace"]
    spec, choice = workload["spec"]["template"]["spec"], rng.random()
    if choice < 0.2:
        spec["containers"][0]["resources"].setdefault("limits", {})[EXTENDED] = rng.choice("12")
    elif choice < 0.4:
        plan.add("ResourceClaim", name, namespace, spec=_claim(rng))
        spec["resourceClaims"] = [{"name": "gpu", "resourceClaimName": name}]
    else:
        plan.add("ResourceClaimTemplate", name, namespace, spec={"spec": _claim(rng)})
        spec["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": name}]


def _device(rng: Random, number: int) -> JSON:
    return {
        "name": f"gpu-{number}",
        "attributes": {"model": {"string": rng.choice(("small", "large"))}, "numa": {"int": rng.randint(0, 1)}},
        "capacity": {"memory": {"value": rng.choice(("16Gi", "40Gi"))}},
        "taints": [{"key": "repair", "effect": "NoSchedule"}] if rng.random() < 0.15 else [],
        "allowMultipleAllocations": rng.random() < 0.2,
    }


def _claim(rng: Random) -> JSON:
    options = {"firstAvailable": [{"name": name} | _request(rng) for name in ("first", "second")]}
    devices: JSON = {"requests": [{"name": "main"} | (options if rng.random() < 0.3 else {"exactly": _request(rng)})]}
    if rng.random() < 0.25:
        devices["constraints"] = [{rng.choice(("matchAttribute", "distinctAttribute")): f"{DRIVER}/numa"}]
    return {"devices": devices}


def _request(rng: Random) -> JSON:
    found: JSON = {"deviceClassName": "absent" if rng.random() < 0.03 else "gpu", "count": rng.choice((1, 1, 2))}
    if rng.random() < 0.4:
        found["selectors"] = [{"cel": {"expression": rng.choice(_EXPRESSIONS)}}]
    if rng.random() < 0.2:
        found["tolerations"] = [{"key": "repair", "operator": "Exists"}]
    if rng.random() < 0.3:
        found["capacity"] = {"requests": {"memory": "8Gi"}}
    return found
