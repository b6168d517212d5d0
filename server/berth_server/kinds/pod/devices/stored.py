"""Translates the resources of resource.k8s.io to the form in which the state stores them.

`device_related_of` reduces a resource to the fields that Berth reads, and stores those as JSON in a related object.
`index` parses that JSON again for the scheduler.

Berth also makes three kinds of these objects itself: a substitute for a claim that it cannot decode
(`unreadable_claim`), the slices of a simulated Node (`replica_slices`), and the counters that `kept_counters` remembers
(`kept_object`).

Slices and claims may have the schema of v1beta1, or that of v1beta2 and v1. In v1beta1, the fields of a device are
below `basic`, and those of `exactly` are in the request itself. The state stores only the current schema.

A *related* object is one that affects placement, but is neither an item nor a candidate.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from fractions import Fraction
from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

from berth_server.kinds.pod.devices import objects
from berth_server.kinds.pod.devices.inventory import Counters, DevicePoolId
from berth_server.kinds.pod.devices.objects import (
    AllocatedDevice,
    AllocatedDevices,
    Allocation,
    ClassSpec,
    DeviceClaim,
    DeviceClaimStatus,
    DeviceRequest,
    DeviceSpec,
    ExactRequest,
    Fields,
    RuleSpec,
    SliceSpec,
)
from berth_server.objects.candidate import NODES
from berth_server.objects.frozen import OMITTED, read_only
from berth_server.objects.related import DEVICE_CLASS, Related
from berth_server.objects.resources import ObjectMeta, Resource

EXTENDED_ANNOTATION: Final = "resource.kubernetes.io/extended-resource-claim"
_ENTRY_ANNOTATION: Final = "resource.kubernetes.io/pod-claim-name"


def device_related_of(resource: Resource) -> Related | None:
    """Translate a resource of resource.k8s.io, or return None if the resource is of another type."""
    config = None
    stored: Fields
    match resource:
        case ResourceClaim():
            config = resource.spec.devices.config
            stored = _reduce_claim(resource)
        case ResourceSlice():
            stored = resource.spec.current(translate=resource.may_be_v1beta1)
        case DeviceTaintRule():
            stored = resource.spec
        case ResourceClaimTemplate():
            claim_spec = resource.spec.spec
            stored = claim_spec.devices.current(translate=resource.may_be_v1beta1)
        case DeviceClass():
            config = resource.spec.config
            spec_without_config = replace(resource.spec, config=None)
            stored = StoredClass(spec_without_config, created=resource.metadata.creation_timestamp or "")
        case _:
            return None
    config_json = to_json(config) if config else ""
    return _related_for_resource(resource, DeviceObject(to_json(stored), config_json))


def _reduce_claim(claim: "ResourceClaim") -> "StoredClaim":
    metadata = claim.metadata
    annotations = metadata.annotations or {}
    return StoredClaim(
        devices=claim.spec.devices.current(translate=claim.may_be_v1beta1),
        status=claim.status or DeviceClaimStatus(),
        controller=_controller_uid(metadata),
        finalizers=metadata.finalizers,
        deleting=metadata.deletion_timestamp is not None,
        extended=annotations.get(EXTENDED_ANNOTATION) == "true",
        entry=annotations.get(_ENTRY_ANNOTATION, ""),
    )


def _controller_uid(metadata: "DeviceClaimMeta") -> str:
    for reference in metadata.owner_references or ():
        if reference.controller:
            return reference.uid
    return ""


def _related_for_resource(resource: Resource, value: "DeviceObject") -> Related:
    """Wrap the stored form of a resource. NODES is the pool of candidates that the object affects."""
    metadata = resource.metadata
    return Related(NODES, resource.kind, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)


def related_without_resource(kind: str, name: str, stored: Fields) -> Related:
    """Wrap a value that Berth has made itself, and that therefore has no UID and no resource version."""
    return Related(NODES, kind, namespace="", name=name, uid="", version=0, value=DeviceObject(to_json(stored)))


def to_json(value: object) -> str:
    """Encode a value as compact JSON."""
    return msgspec.json.encode(value).decode()


# --- what Berth makes itself --------------------------------------------------------------------------------------

_slice_decoder: Final = msgspec.json.Decoder(SliceSpec)

KEPT_COUNTERS: Final = "KeptDeviceCounters"
"""The kind under which the state stores a StoredCounters. It is Berth's own: the API server has no such kind."""


def unreadable_claim(claim: "ResourceClaim", *, knows_shares: bool) -> Related:
    """Return a substitute for a claim that could be decoded only in part. It keeps only the allocated devices.

    `knows_shares` is False if a part of the allocation was lost. Each device then counts as allocated exclusively. The
    result has no owner and no consumer, so neither a preemption nor the end of a Pod seems to free the devices.
    """
    allocation = claim.status.allocation if claim.status else None
    only_devices = None
    if allocation:
        results = allocation.results
        if not knows_shares:
            # A result without a share ID is exclusive.
            results = [AllocatedDevice(result.request, *result.device_id) for result in results]
        only_devices = Allocation(AllocatedDevices(results))

    stored = StoredClaim(DeviceClaim(), DeviceClaimStatus(only_devices), unreadable=True)
    return _related_for_resource(claim, DeviceObject(to_json(stored)))


def slice_of(related: Related) -> SliceSpec:
    """Parse a stored ResourceSlice."""
    return _slice_decoder.decode(related.value.json)


def replica_slices(node: str, new_node: str, related: Iterable[Related]) -> Iterator[Related]:
    """Yield copies of the ResourceSlices of `node` for its simulated copy `new_node`, with pools of their own."""
    node_field = f'"nodeName":{to_json(node)}'
    for stored in related:
        # Search the JSON text first, to avoid parsing the slices of all other Nodes.
        if stored.kind != ResourceSlice.kind or node_field not in stored.value.json:
            continue
        spec = slice_of(stored)
        if spec.node_name != node:
            continue

        # A device pool that is named after its Node is named after the copy. Any other gets the copy as a prefix.
        pool_name = new_node if spec.pool.name == node else f"{new_node}/{spec.pool.name}"
        copied_spec = replace(spec, node_name=new_node, pool=replace(spec.pool, name=pool_name))
        yield related_without_resource(stored.kind, f"{new_node}/{stored.name}", copied_spec)


def kept_object(device_pool: DevicePoolId, kept: Mapping[str, Counters]) -> Related:
    """Return the related object that stores what the allocated devices of a pool consume. `kept` is by device name."""
    devices: dict[str, list[tuple[str, str, str]]] = {}
    for device_name, counters in kept.items():
        devices[device_name] = []
        for (counter_set, counter), amount in sorted(counters.items()):
            devices[device_name].append((counter_set, counter, str(amount)))
    return related_without_resource(KEPT_COUNTERS, "/".join(device_pool), StoredCounters(device_pool, devices))


def kept_of(related: Related) -> tuple[DevicePoolId, dict[str, Counters]]:
    """Reverse `kept_object`."""
    stored = msgspec.json.decode(related.value.json, type=StoredCounters)
    kept: dict[str, Counters] = {}
    for device_name, entries in stored.devices.items():
        kept[device_name] = {(counter_set, counter): Fraction(amount) for counter_set, counter, amount in entries}
    return stored.pool, kept


# --- what the state stores ----------------------------------------------------------------------------------------


@read_only
class DeviceObject:
    """The value of a related object of this API group."""

    json: str
    """A SliceSpec, RuleSpec, StoredClass or StoredClaim, the DeviceClaim of a template, or StoredCounters."""
    config: str = field(default="", metadata=OMITTED)
    """The driver configuration of a class or claim, as a JSON list. It is opaque and may hold secrets."""


class StoredClass(Fields, frozen=True):
    """What the state keeps of a DeviceClass."""

    spec: ClassSpec
    created: str = ""


class StoredClaim(Fields, frozen=True):
    """What the state keeps of a ResourceClaim."""

    devices: DeviceClaim
    status: DeviceClaimStatus = DeviceClaimStatus()
    controller: str = ""
    """The UID of the controlling owner."""
    finalizers: list[str] | None = None
    deleting: bool = False
    extended: bool = False
    """Whether a scheduler created the claim for the extended resources of its owner."""
    entry: str = ""
    """The entry of its owner's `spec.resourceClaims` for which the claim was created from a template."""
    unreadable: bool = False
    """Whether this replaces a claim that cannot be decoded. Its devices stay allocated, and no Pod may use it."""


class StoredCounters(Fields, frozen=True):
    """What the allocated devices of one pool consume, if its slices no longer say so.

    For example, a driver removes an allocated partition of a GPU from its slices. Berth keeps the partition's counters,
    such as its memory, because the partitions that overlap it would otherwise look free.
    """

    pool: DevicePoolId
    devices: dict[str, list[tuple[str, str, str]]]
    """What each device consumes, by its name: (counter set, counter, exact amount as text)."""


# --- the resources, as the watch decodes them ---------------------------------------------------------------------


class StoredOwner(Fields, frozen=True):
    """An entry of `metadata.ownerReferences`."""

    uid: str = ""
    controller: bool | None = None


class DeviceClaimMeta(ObjectMeta, frozen=True, rename="camel"):
    """`metadata` of a ResourceClaim."""

    owner_references: list[StoredOwner] | None = None
    finalizers: list[str] | None = None


class _Versioned(Resource, frozen=True, rename="camel"):
    """A resource whose schema in v1beta1 differs from the current one."""

    api_version: str = ""
    """Empty in the items of a list."""

    @property
    def may_be_v1beta1(self) -> bool:
        """Whether the object may have the schema of v1beta1, which must then be translated.

        In an object that names a later version, that schema is a mistake, and a translation would hide it.
        """
        return self.api_version in ("", "resource.k8s.io/v1beta1")


class BetaDevice(DeviceSpec, frozen=True):
    """A device in either schema."""

    basic: DeviceSpec | None = None
    """In v1beta1, all fields of the device except its name."""

    def current(self) -> DeviceSpec:
        """Return the device in the current schema."""
        if self.basic is None:
            return self
        return replace(self.basic, name=self.name)


class BetaSliceSpec(objects.SliceSpec, frozen=True):
    """`spec` of a ResourceSlice in either schema."""

    devices: list[BetaDevice] | None = None  # type: ignore[assignment]

    def current(self, *, translate: bool) -> objects.SliceSpec:
        """Return the spec in the current schema, for the state to store.

        `translate` is False if the object names a later API version. A device's `basic` then stays in the result, and
        the readers of stored slices ignore it.
        """
        if not translate or not self.devices:
            return self
        return replace(self, devices=[device.current() for device in self.devices])


class ResourceSlice(_Versioned, frozen=True):
    """Some of the devices or counters of a driver's pool."""

    kind: ClassVar[str] = "ResourceSlice"
    spec: BetaSliceSpec = BetaSliceSpec()


class DeviceClass(Resource, frozen=True):
    """Selectors and configuration that requests refer to by name."""

    kind: ClassVar[str] = DEVICE_CLASS
    spec: ClassSpec = ClassSpec()


class DeviceTaintRule(Resource, frozen=True):
    """A taint that an administrator puts on devices."""

    kind: ClassVar[str] = "DeviceTaintRule"
    spec: RuleSpec = RuleSpec()


class Request(ExactRequest, frozen=True):
    """A request in either schema."""

    exactly: ExactRequest | None = None
    first_available: list[ExactRequest] | None = None

    def current(self, *, translate: bool) -> DeviceRequest:
        """Return the request in the current schema. Without `translate`, the fields of v1beta1 are dropped."""
        is_v1beta1 = bool(self.device_class_name)  # only there does the request itself name a class
        if translate and is_v1beta1:
            return DeviceRequest(self.name, exactly=self._own_fields_as_exactly())
        return DeviceRequest(self.name, self.exactly, self.first_available)

    def _own_fields_as_exactly(self) -> ExactRequest:
        fields = {name: getattr(self, name) for name in ExactRequest.__struct_fields__}
        fields["name"] = ""  # the name stays in the request
        return ExactRequest(**fields)


class BetaDeviceClaim(Fields, frozen=True):
    """`spec.devices` of a ResourceClaim in either schema."""

    requests: list[Request] | None = None
    constraints: list[objects.DeviceConstraint] | None = None
    config: list[dict[str, Any]] | None = None

    def current(self, *, translate: bool) -> objects.DeviceClaim:
        """Return the requests and constraints in the current schema. `config` is left out: it is stored separately."""
        requests = [request.current(translate=translate) for request in self.requests or ()]
        return objects.DeviceClaim(requests or None, self.constraints)


class ClaimSpec(Fields, frozen=True):
    """`spec` of a ResourceClaim in either schema."""

    devices: BetaDeviceClaim = BetaDeviceClaim()


class ResourceClaim(_Versioned, frozen=True):
    """A request for devices, and its allocation."""

    kind: ClassVar[str] = "ResourceClaim"
    metadata: DeviceClaimMeta
    spec: ClaimSpec = ClaimSpec()
    status: DeviceClaimStatus | None = None


class TemplateSpec(Fields, frozen=True):
    """`spec` of a ResourceClaimTemplate."""

    spec: ClaimSpec = ClaimSpec()


class ResourceClaimTemplate(_Versioned, frozen=True):
    """The spec from which the controller manager creates a claim for each Pod or PodGroup."""

    kind: ClassVar[str] = "ResourceClaimTemplate"
    spec: TemplateSpec = TemplateSpec()
