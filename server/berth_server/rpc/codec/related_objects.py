"""Decodes the related objects of a simulation, such as claims and classes.

A scheduling cycle compares some of these objects with every Node or device, without yielding to the event loop. An
example is the node affinity of a PersistentVolume. So a request may have only a few such objects.
"""

from collections.abc import Sequence
from typing import Any, Final

import msgspec
from google.protobuf.struct_pb2 import Struct

from berth_server.api.errors import invalid_field
from berth_server.api.requests import HypotheticalItem
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JSON, at
from berth_server.rpc.codec.manifest import as_json, as_object
from berth_server.rpc.codec.violations import Violations

MAX_DEVICES: Final = 5000
MAX_SHARED: Final = 64
"""The most selectors and rules that apply to several Nodes. Each requirement of a selector counts."""


async def related_objects(given: Sequence[Struct], check: Violations, pause: ShortSteps) -> list[HypotheticalItem]:
    """Decode the objects. Raises PlacementError INVALID_FIELD at the first object that exceeds a limit."""
    objects = []
    affinities = set[bytes]()
    devices = shared = 0
    async for index, manifest in pause.each(enumerate(given)):
        field = f"objects[{index}]"
        whole = as_json(manifest, field, check)
        whole.pop("status", None)
        objects.append(as_object(whole, str(whole.get("kind"))))
        # Only a ResourceSlice has a list of devices here.
        if isinstance(slice_devices := at(whole, "spec").get("devices"), list):
            devices += len(slice_devices)
        if devices > MAX_DEVICES:
            problem = f"the objects may have at most {MAX_DEVICES:,} devices in all"
            raise invalid_field(f"{field}.spec.devices", f"{problem}: describe one Node, and add copies of it")
        shared += _shared(whole, affinities)
        if shared > MAX_SHARED:
            problem = f"the objects may have at most {MAX_SHARED} selectors and rules for several Nodes in all"
            raise invalid_field(field, f"{problem}: leave out those that the workloads do not use")
    return objects


def _shared(whole: JSON, affinities: set[bytes]) -> int:
    """Return how much an object counts toward MAX_SHARED.

    `affinities` collects the node affinities of the volumes so far. Volumes with equal affinities are evaluated
    together, so only the first of them counts.
    """
    spec = at(whole, "spec")
    match whole.get("kind"):
        case "PersistentVolume":
            affinity = msgspec.json.encode(spec.get("nodeAffinity"), order="sorted")
            is_new = affinity not in affinities
            affinities.add(affinity)
            # A local volume concerns only one Node.
            return _requirements(spec.get("nodeAffinity")) if is_new and not _is_local(spec) else 0
        case "StorageClass":
            return _requirements(whole.get("allowedTopologies"))
        case "CSIStorageCapacity":
            return max(_requirements(whole.get("nodeTopology")), 1)
        case "ResourceSlice" if not spec.get("nodeName"):
            return max(_requirements(spec), 1)
        case "DeviceTaintRule":
            return 1
    return 0


def _is_local(volume: JSON) -> bool:
    """Whether the node affinity of a volume's spec is exactly one hostname."""
    match at(volume, "nodeAffinity", "required").get("nodeSelectorTerms"):
        case [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [_]}]} as term]:
            return len(term) == 1  # the term has no `matchFields` as well
    return False


def _requirements(value: Any) -> int:
    """Count the requirements of all selectors in a JSON value: each `key`, and each entry of `matchLabels`."""
    if isinstance(value, dict):
        own = int("key" in value) + len(at(value, "matchLabels"))
        return own + sum(map(_requirements, value.values()))
    return sum(map(_requirements, value)) if isinstance(value, list) else 0
