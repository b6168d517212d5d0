"""What the machine's Nodes have, and what its Pods compete for."""

from dataclasses import dataclass, field
from typing import Final

from testkit.builders import Json
from testkit.objects.devices import device_class, device_slice, selectors
from testkit.objects.volumes import STATIC, free_volume
from testkit.pods import class_json, node_json, storage_json

NODE_CPU: Final = 4
CLASSES: Final = [
    class_json("local", provisioner=STATIC),
    class_json("dynamic"),
    *(device_class(name, selectors=selectors(f"device.driver == '{name}'")) for name in ("card", "half")),
    device_class("whole", selectors=selectors("device.driver == 'half' && device.attributes['half'].whole")),
]


@dataclass(frozen=True)
class Shape:
    """What a Pod asks for besides cpu. It gets a claim for each entry of `volumes`, and one for its `devices`."""

    fields: Json = field(default_factory=dict)
    port: int = 0
    volumes: tuple[str, ...] = ()
    """The StorageClass of each claim."""
    devices: tuple[str, int] | None = None
    """The DeviceClass and the count."""


def _labelled(app: str) -> Shape:
    return Shape({"labels": {"app": app}})


def _avoiding(app: str) -> Shape:
    term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "zone"}
    return Shape({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})


NEEDS: Final = {
    "cpu": (Shape(), Shape()),
    "port": (Shape(port=80), Shape(port=80)),
    "own anti-affinity": (_labelled("x"), _avoiding("x")),
    "their anti-affinity": (_avoiding("y"), _labelled("y")),
    "devices": (Shape(devices=("card", 1)), Shape(devices=("card", 2))),
    "counters": (Shape(devices=("half", 1)), Shape(devices=("whole", 1))),
    "volume": (Shape(volumes=("local",)), Shape(volumes=("local",))),
    "attach slots": (Shape(volumes=("dynamic",)), Shape(volumes=("dynamic", "dynamic"))),
}
"""For each need, the shape of a small Pod, and that of a large Pod which one small Pod can keep off a Node."""


def node_with_supplies(name: str, zone: str) -> list[Json]:
    """Build a Node with two attach slots, a local volume, two cards, and a GPU that is used whole or as two halves."""
    cards, parts = device_slice(name, 2), device_slice(f"{name}-gpu", 3, where={"nodeName": name})
    counters = device_slice(f"{name}-counters", where={"nodeName": name})
    for device, size in zip(parts["spec"]["devices"], "112", strict=True):
        device["attributes"] = {"whole": {"bool": size == "2"}}
        device["consumesCounters"] = [{"counterSet": "gpu", "counters": {"memory": {"value": size}}}]
    parts["spec"]["pool"]["resourceSliceCount"] = 2
    cards["spec"]["driver"], parts["spec"]["driver"] = "card", "half"
    shared = [{"name": "gpu", "counters": {"memory": {"value": "2"}}}]
    counters["spec"] = {"driver": "half", "nodeName": name, "pool": parts["spec"]["pool"], "sharedCounters": shared}
    slots = storage_json("CSINode", name, spec={"drivers": [{"name": "disk", "allocatable": {"count": 2}}]})
    volume = free_volume(name, on=[name], storage_class="local")
    # As in kube-scheduler, a static volume takes an attach slot only once its claim is bound, so no hold can keep one.
    volume["spec"]["csi"]["driver"] = "local"
    return [cards, parts, counters, slots, volume, node_json(name, cpu=str(NODE_CPU), labels={"zone": zone})]
