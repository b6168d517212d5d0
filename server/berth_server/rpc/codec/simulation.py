"""Decodes the request of Simulate. Raises PlacementError INVALID_FIELD with all violations, or at a size limit.

A simulation places its steps, each an item or a group with a number of copies, on a copy of the cluster. Its changes,
such as an added or a drained Node, alter that copy. Its objects are related objects, such as claims.

`check` collects the violations, and `pause` lets other tasks run.
"""

from collections.abc import Mapping, Sequence, Sized
from itertools import islice
from typing import Any, Final

import msgspec
from google.protobuf.struct_pb2 import Struct

from berth.v1 import resources_pb2
from berth.v1 import simulation_pb2 as pb
from berth_server.api.errors import invalid_field
from berth_server.api.requests import ExistingItem, GroupRef, HypotheticalItem, InlineGroup, ItemRef
from berth_server.api.simulation import (
    MAX_PLACED,
    Add,
    CandidateKey,
    Change,
    Cordon,
    Drain,
    Resize,
    SimulateRequest,
    Step,
    Without,
)
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.json_values import JSON, at, no_complaint
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import TEMPLATES
from berth_server.objects.updates import read_update_policy, refusal_of_manifest
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.inline_group import expand_controller, inline_group, validate_tree
from berth_server.rpc.codec.manifest import (
    DEFAULT_NAMESPACE,
    POD,
    RUN,
    decode_manifest,
    item_from_manifest,
    wrap_manifest,
)

MAX_STEPS: Final = 1000
MAX_CHANGES: Final = 100
MAX_OBJECTS: Final = 5000
_KINDS_WITH_REPLICAS: Final = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")

MAX_ADDED: Final = 5000
MAX_RESOURCES: Final = 16
"""The most distinct resource names in all changes. Each name costs memory for every candidate in the changed pool."""

MAX_DEVICES: Final = 5000
MAX_SHARED: Final = 64
"""The most selectors and rules that apply to several Nodes. Each requirement of a selector counts."""


async def simulate_request(
    request: pb.SimulateRequest, pause: ShortSteps, *, deadline: float | None
) -> SimulateRequest:
    """Decode a Simulate."""
    check = Violations()
    _check_sizes_and_options(request, check)
    check.raise_if_any()  # do not go on to decode a list that is too long

    decoded = SimulateRequest(
        steps=await _decode_steps(request, check, pause),
        changes=await _decode_changes(request, check, pause),
        read=parts.read_options(request.read, deadline, check),
        objects=await related_objects(request.objects, check, pause),
        copies=request.copies,
        fill=request.fill_copies,
        preempt=request.preempt,
        remedies=request.remedies,
        update=request.update,
        only_existing=request.only_existing,
        ignore_pending=request.ignore_pending,
    )
    return check.result_or_raise(decoded)


def _check_sizes_and_options(request: pb.SimulateRequest, check: Violations) -> None:
    # No list is read past its limit, because it can have two million entries.
    changes = request.changes[:MAX_CHANGES]

    # A request needs no step if it drains a candidate.
    has_drain = any(change.HasField("drain") for change in changes)
    _check_length(request.steps, "steps", check, least=0 if has_drain else 1, most=MAX_STEPS)
    _check_length(request.changes, "changes", check, least=0, most=MAX_CHANGES)
    _check_length(request.objects, "objects", check, least=0, most=MAX_OBJECTS)

    if not _is_valid_count(request.copies, fill=request.fill_copies):
        check.add("copies", f"must be 0 to {MAX_PLACED}, and 0 with fill_copies")
    if request.update and _asks_for_copies(request):
        check.add("update", "cannot be combined with copies of a step or of all steps")
    check_sizes_of_changes(changes, check)


def _check_length(entries: Sized, field: str, check: Violations, *, least: int, most: int) -> None:
    if not least <= len(entries) <= most:
        check.add(field, f"must have {least} to {most} entries, not {len(entries)}")


def _is_valid_count(count: int, *, fill: bool) -> bool:
    """`fill` asks for as many copies as fit, so it cannot be combined with a number of copies."""
    if fill:
        return count == 0
    return 0 <= count <= MAX_PLACED


def _asks_for_copies(request: pb.SimulateRequest) -> bool:
    if request.copies or request.fill_copies:
        return True
    return any(step.count or step.fill for step in request.steps[:MAX_STEPS])


# --- steps ------------------------------------------------------------------------------------------------------------


class _AppliedManifest(Frozen):
    """The item or group that applying a manifest would create, and the manifest's number of replicas, if any."""

    what: HypotheticalItem | InlineGroup
    replicas: int | None = None


async def _decode_steps(request: pb.SimulateRequest, check: Violations, pause: ShortSteps) -> list[Step]:
    steps = []
    for index, step in enumerate(request.steps):
        field = f"steps[{index}]"
        if not _is_valid_count(step.count, fill=step.fill):
            check.add(f"{field}.count", f"must be 0 to {MAX_PLACED}, and 0 with fill")

        if step.item.HasField("manifest"):
            steps.append(_decode_manifest_step(step, field, check, request))
        else:
            what = await _decode_item_or_group(step, field, check, pause)
            count = step.count or None  # None places the object itself, and no copies
            steps.append(Step(field, what, count, step.fill, owner=step.owner, autoscaled=step.autoscaled))
        await pause()
    return steps


async def _decode_item_or_group(
    step: pb.SimulationStep, field: str, check: Violations, pause: ShortSteps
) -> ItemRef | GroupRef | InlineGroup:
    if step.HasField("inline_group"):
        return await inline_group(step.inline_group, f"{field}.inline_group", check, pause)
    return parts.item_or_group(step, check, prefix=f"{field}.")


def _decode_manifest_step(step: pb.SimulationStep, field: str, check: Violations, request: pb.SimulateRequest) -> Step:
    """Decode a step that has a manifest. In an update, the manifest also says how to replace the existing Pods."""
    manifest_field = f"{field}.item.manifest"
    manifest = decode_manifest(step.item.manifest, manifest_field, check)
    manifest.pop("status", None)  # the API server drops it on create
    applied = _apply_manifest(manifest, manifest_field, check)
    # Without `update`, a strategy that the API server refuses is a verdict and no error. `only_existing` keeps that.
    complain = no_complaint if request.only_existing and refusal_of_manifest(manifest) else check.add
    update = None
    if request.update:
        update = read_update_policy(manifest, manifest_field, complain, as_resumed=request.only_existing)

    # A DaemonSet has no number of replicas: it places one Pod on each candidate.
    if manifest.get("kind") == "DaemonSet":
        return Step(field, applied.what, count=1, per_candidate=True, update=update)
    return Step(
        field,
        applied.what,
        count=step.count or applied.replicas,
        fill=step.fill,
        owner=step.owner,
        update=update,
        autoscaled=step.autoscaled or _omits_replicas(manifest),
    )


def _apply_manifest(manifest: JSON, field: str, check: Violations) -> _AppliedManifest:
    kind = str(manifest.get("kind"))
    if kind in (RUN, POD):
        return _AppliedManifest(item_from_manifest(manifest, field, check))
    if kind not in TEMPLATES:
        check.add(f"{field}.kind", f"{kind:.63} can't be placed: give a Run, a Pod, or a controller such as a Job")
        return _AppliedManifest(HypotheticalItem(RUN, b""))  # a placeholder, since the request will be refused

    objects = expand_controller(manifest, field, check)
    if len(objects) == 1:
        (pods,) = objects
        return _AppliedManifest(pods.what, replicas=pods.copies)
    # Only a Job or CronJob with its own PodGroup yields more than one object.
    return _AppliedManifest(validate_tree(objects, field, check))


def _omits_replicas(manifest: JSON) -> bool:
    """Whether applying the manifest leaves the number of replicas as it is, as is usual beside an autoscaler."""
    return manifest.get("kind") in _KINDS_WITH_REPLICAS and at(manifest, "spec").get("replicas") is None


# --- changes ----------------------------------------------------------------------------------------------------------


def check_sizes_of_changes(changes: Sequence[pb.ClusterChange], check: Violations) -> None:
    """Record a violation if the changes add too many candidates, or name too many resources."""
    if sum(change.add.count for change in changes) > MAX_ADDED:
        check.add("changes", f"must add at most {MAX_ADDED} candidates")

    resource_names: set[str] = set()
    for change in changes:
        capacity = change.add.capacity or change.resize.capacity  # a change has at most one of the two
        # The map may be huge, and reading one name beyond the limit is enough to exceed it.
        resource_names.update(islice(capacity, MAX_RESOURCES + 1))
    if len(resource_names) > MAX_RESOURCES:
        check.add("changes", f"must name at most {MAX_RESOURCES} resources")


async def _decode_changes(request: pb.SimulateRequest, check: Violations, pause: ShortSteps) -> list[Change]:
    changes = []
    for index, message in enumerate(request.changes):
        change = decode_change(message, f"changes[{index}]", check)
        if change is not None:
            changes.append(change)
        await pause()
    return changes


def decode_change(change: pb.ClusterChange, path: str, check: Violations) -> Change | None:
    """Decode the change at `path` in the request, or record a violation and return None if its type is not usable."""
    change_type = change.WhichOneof("change")
    field = f"{path}.{change_type}"
    match change_type:
        case "add":
            return _decode_add(change, field, check)
        case "resize":
            return _decode_resize(change, field, check)
        case "cordon":
            return Cordon(field, _decode_candidate(change.cordon, field, check))
        case "drain":
            return Drain(field, _decode_candidate(change.drain, field, check))
        case "without_candidate":
            return Without(field, _decode_candidate(change.without_candidate, field, check))
        case "without_item":
            return _decode_without_item(change.without_item, field, check)
        case "without_pod_group":
            return Without(field, parts.group_ref(POD_GROUP, change.without_pod_group, field, check))
        case "without_composite_pod_group":
            group = parts.group_ref(COMPOSITE_POD_GROUP, change.without_composite_pod_group, field, check)
            return Without(field, group)
    check.add(path, "must hold a change that this server knows")
    return None


def _decode_add(change: pb.ClusterChange, field: str, check: Violations) -> Add:
    add = change.add
    if add.count < 1:
        check.add(f"{field}.count", "must be at least 1")
    # Without a name, the simulation copies a typical candidate.
    candidate_to_copy = _decode_candidate(add.like, f"{field}.like", check, name_required=False)
    return Add(field, candidate_to_copy, add.count, _decode_capacity(add.capacity, field, check))


def _decode_resize(change: pb.ClusterChange, field: str, check: Violations) -> Resize:
    resize = change.resize
    if not resize.capacity:
        check.add(f"{field}.capacity", "must name a resource")
    candidate = _decode_candidate(resize.candidate, f"{field}.candidate", check)
    return Resize(field, candidate, _decode_capacity(resize.capacity, field, check))


def _decode_without_item(message: resources_pb2.Item, field: str, check: Violations) -> Without | None:
    item = parts.item_ref(message, field, check)
    if not isinstance(item, ExistingItem):
        check.add(field, "must be a run or a pod of the cluster")
        return None
    return Without(field, item)


def _decode_candidate(
    key: pb.CandidateKey, field: str, check: Violations, *, name_required: bool = True
) -> CandidateKey:
    """Decode the key of a Node or a Runtime Pod. Its `kind` is that of the items: Pod for a Node, by default Run."""
    kind = key.kind or RUN
    if kind not in (RUN, POD):
        check.add(f"{field}.kind", f"must be {RUN} for a Runtime Pod or {POD} for a Node")
    namespace = parts.namespace_of(key.namespace, f"{field}.namespace", check) or DEFAULT_NAMESPACE
    if name_required:
        name = fields.required(key.name, f"{field}.name", check)
    else:
        name = fields.bounded(key.name, f"{field}.name", check)

    is_node = kind == POD
    return CandidateKey(kind, namespace="" if is_node else namespace, name=name)


def _decode_capacity(capacity: Mapping[str, str], field: str, check: Violations) -> dict[str, str]:
    """Return the quantities by resource name, sorted by name."""
    quantities = {}
    for resource in sorted(capacity):
        fields.required(resource, f"{field}.capacity", check)
        quantities[resource] = capacity[resource]
    return quantities


# --- objects ----------------------------------------------------------------------------------------------------------


async def related_objects(given: Sequence[Struct], check: Violations, pause: ShortSteps) -> list[HypotheticalItem]:
    """Decode the objects. Raises PlacementError INVALID_FIELD at the first object that exceeds a limit.

    A scheduling cycle compares some of these objects with every Node or device, without yielding to the event loop. An
    example is the node affinity of a PersistentVolume. So a request may have only a few such objects.
    """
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
