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
from berth_server.rpc.codec.manifest import decode_manifest, wrap_manifest
from berth_server.rpc.codec.violations import Violations

MAX_DEVICES: Final = 5000
MAX_SHARED: Final = 64
"""The most selectors and rules that apply to several Nodes. Each requirement of a selector counts."""


async def related_objects(given: Sequence[Struct], check: Violations, pause: ShortSteps) -> list[HypotheticalItem]:
    """Decode the objects. Raises PlacementError INVALID_FIELD at the first object that exceeds a limit."""
    objects = []
    limits = _ObjectLimits()
    async for index, struct in pause.each(enumerate(given)):
        field = f"objects[{index}]"
        manifest = decode_manifest(struct, field, check)
        manifest.pop("status", None)  # the API server drops it on create
        objects.append(wrap_manifest(manifest, str(manifest.get("kind"))))

        limits.count_devices(manifest, field)
        limits.count_shared_rules(manifest, field)
    return objects


class _ObjectLimits:
    """Adds up the objects of one request, and raises PlacementError INVALID_FIELD once a limit is exceeded."""

    def __init__(self) -> None:
        self._device_count = 0
        self._shared_rule_count = 0
        self._seen_volume_affinities: set[bytes] = set()

    def count_devices(self, manifest: JSON, field: str) -> None:
        """Count an object toward MAX_DEVICES. Only a ResourceSlice has a list of devices in its spec."""
        devices = at(manifest, "spec").get("devices")
        if isinstance(devices, list):
            self._device_count += len(devices)
        if self._device_count > MAX_DEVICES:
            problem = f"the objects may have at most {MAX_DEVICES:,} devices in all"
            raise invalid_field(f"{field}.spec.devices", f"{problem}: describe one Node, and add copies of it")

    def count_shared_rules(self, manifest: JSON, field: str) -> None:
        """Count an object toward MAX_SHARED."""
        self._shared_rule_count += self._shared_rules_in(manifest)
        if self._shared_rule_count > MAX_SHARED:
            problem = f"the objects may have at most {MAX_SHARED} selectors and rules for several Nodes in all"
            raise invalid_field(field, f"{problem}: leave out those that the workloads do not use")

    def _shared_rules_in(self, manifest: JSON) -> int:
        """Return what one object counts toward MAX_SHARED, the limit on rules that apply to several Nodes."""
        spec = at(manifest, "spec")
        match manifest.get("kind"):
            case "PersistentVolume":
                return self._shared_rules_in_volume(spec)
            case "StorageClass":
                return _count_requirements(manifest.get("allowedTopologies"))
            case "CSIStorageCapacity":
                return max(_count_requirements(manifest.get("nodeTopology")), 1)
            case "ResourceSlice" if not spec.get("nodeName"):
                return max(_count_requirements(spec), 1)
            case "DeviceTaintRule":
                return 1
        return 0

    def _shared_rules_in_volume(self, spec: JSON) -> int:
        """Count the requirements of a volume's node affinity, and remember that affinity.

        Volumes with equal node affinities are evaluated together, so only the first of them counts.
        """
        affinity = spec.get("nodeAffinity")
        affinity_as_bytes = msgspec.json.encode(affinity, order="sorted")
        if affinity_as_bytes in self._seen_volume_affinities:
            return 0
        self._seen_volume_affinities.add(affinity_as_bytes)

        if _is_local(spec):
            return 0  # a local volume concerns only one Node
        return _count_requirements(affinity)


def _is_local(volume: JSON) -> bool:
    """Whether the node affinity of a volume's spec is exactly one hostname."""
    match at(volume, "nodeAffinity", "required").get("nodeSelectorTerms"):
        case [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [_]}]} as term]:
            return len(term) == 1  # the term has no `matchFields` as well
    return False


def _count_requirements(value: Any) -> int:
    """Count the requirements of all selectors anywhere in a JSON value."""
    if isinstance(value, list):
        return sum(_count_requirements(element) for element in value)
    if not isinstance(value, dict):
        return 0

    count = len(at(value, "matchLabels"))
    if "key" in value:  # the value is an expression, such as {key: zone, operator: In, values: [a]}
        count += 1
    return count + sum(_count_requirements(child) for child in value.values())
