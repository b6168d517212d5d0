"""The fields of the resources of resource.k8s.io/v1, as msgspec structs.

The state stores the fields declared here as JSON, so dumps use Kubernetes' own field names. A field named `alpha_*` or
`beta_*` belongs to a feature that Berth does not implement. Berth only checks whether such a field is set, so that it
can report a caveat instead of allocating wrongly.
"""

from typing import Any

import msgspec

Quantity = str | int | float


class Fields(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The options that all structs of this module share."""


def _presence_only(name: str) -> Any:
    """Declare a field of which Berth only checks whether it is set. `name` is the field's name in JSON."""
    return msgspec.field(default=None, name=name)


class Attribute(Fields, frozen=True):
    """The value of a device attribute. If no field is set, the value has a type that Berth does not know."""

    integer: int | None = msgspec.field(default=None, name="int")
    boolean: bool | None = msgspec.field(default=None, name="bool")
    string: str | None = None
    version: str | None = None
    ints: list[int] | None = None
    bools: list[bool] | None = None
    strings: list[str] | None = None
    versions: list[str] | None = None


class ValidRange(Fields, frozen=True):
    """The amounts that a claim may get of a shareable capacity: `min` plus a multiple of `step`, up to `max`."""

    min: Quantity | None = None
    max: Quantity | None = None
    step: Quantity | None = None


class RequestPolicy(Fields, frozen=True):
    """How a request for a share of a capacity is rounded."""

    default: Quantity | None = None
    valid_values: list[Quantity] | None = None
    valid_range: ValidRange | None = None


class Value(Fields, frozen=True):
    """A capacity of a device, a shared counter, or a device's use of a counter."""

    value: Quantity = 0
    request_policy: RequestPolicy | None = None
    alpha_policy: Any = _presence_only("consumptionPolicy")
    alpha_source: Any = _presence_only("valueFrom")


class CounterSet(Fields, frozen=True):
    """A set of counters (`name`), or a device's use of such a set (`counter_set`)."""

    name: str = ""
    counter_set: str = ""
    counters: dict[str, Value] | None = None
    alpha_groups: Any = _presence_only("compatibilityGroups")


class DeviceTaint(Fields, frozen=True):
    """A taint of a device."""

    key: str = ""
    value: str = ""
    effect: str = ""


class Reach(Fields, frozen=True):
    """The Nodes that can use a slice or a device. At most one field is set."""

    node_name: str | None = None
    node_selector: Any = None
    all_nodes: bool | None = None


class DeviceSpec(Reach, frozen=True):
    """One device of a ResourceSlice."""

    name: str = ""
    attributes: dict[str, Attribute] | None = None
    capacity: dict[str, Value] | None = None
    consumes_counters: list[CounterSet] | None = None
    taints: list[DeviceTaint] | None = None
    binds_to_node: bool | None = None
    binding_conditions: list[str] | None = None
    binding_failure_conditions: list[str] | None = None
    allow_multiple_allocations: bool | None = None
    beta_resources: Any = _presence_only("nodeAllocatableResources")
    alpha_mappings: Any = _presence_only("nodeAllocatableResourceMappings")


class PoolSpec(Fields, frozen=True):
    """The device pool that a slice belongs to."""

    name: str = ""
    generation: int = 0
    resource_slice_count: int = 0


class SliceSpec(Reach, frozen=True):
    """`spec` of a ResourceSlice."""

    driver: str = ""
    pool: PoolSpec = PoolSpec()
    per_device_node_selection: bool | None = None
    devices: list[DeviceSpec] | None = None
    shared_counters: list[CounterSet] | None = None
    skip_node_operations: list[str] | None = None


class Expression(Fields, frozen=True):
    """A CEL expression."""

    expression: str = ""


class DeviceSelector(Fields, frozen=True):
    """A selector of a class or a request."""

    cel: Expression | None = None


class ClassSpec(Fields, frozen=True):
    """`spec` of a DeviceClass."""

    selectors: list[DeviceSelector] | None = None
    config: list[dict[str, Any]] | None = None
    extended_resource_name: str | None = None
    alpha_request: Any = _presence_only("extendedResourceRequest")


class RuleSelector(Fields, frozen=True):
    """The devices that a DeviceTaintRule taints. A field that is not set matches every device."""

    driver: str | None = None
    pool: str | None = None
    device: str | None = None


class RuleSpec(Fields, frozen=True):
    """`spec` of a DeviceTaintRule. Without a selector it taints no device."""

    device_selector: RuleSelector | None = None
    taint: DeviceTaint = DeviceTaint()


class DeviceToleration(Fields, frozen=True):
    """A toleration of a request."""

    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""
    toleration_seconds: int | None = None

    def matches(self, taint: DeviceTaint) -> bool:
        """Whether this toleration matches the taint. `toleration_seconds` plays no part."""
        has_value = self.operator == "Exists" or (self.operator in ("", "Equal") and self.value == taint.value)
        # An empty effect or key matches every taint.
        return has_value and self.effect in ("", taint.effect) and self.key in ("", taint.key)


class CapacityRequests(Fields, frozen=True):
    """The capacity that a request needs on each device."""

    requests: dict[str, Quantity] | None = None


class ExactRequest(Fields, frozen=True):
    """`exactly` of a request, or an entry of `firstAvailable`, which also has a name."""

    name: str = ""
    device_class_name: str = ""
    selectors: list[DeviceSelector] | None = None
    allocation_mode: str = ""
    count: int = 0
    admin_access: bool | None = None
    tolerations: list[DeviceToleration] | None = None
    capacity: CapacityRequests | None = None
    alpha_attributes: Any = _presence_only("derivedAttributes")


class DeviceRequest(Fields, frozen=True):
    """One request of a claim."""

    name: str = ""
    exactly: ExactRequest | None = None
    first_available: list[ExactRequest] | None = None


class DeviceConstraint(Fields, frozen=True):
    """A constraint on the devices of the named requests. If `requests` is empty, it applies to all requests."""

    requests: list[str] | None = None
    match_attribute: str | None = None
    distinct_attribute: str | None = None

    @property
    def attribute(self) -> str:
        """The attribute's full name, or empty if the constraint is of a newer type."""
        return self.match_attribute or self.distinct_attribute or ""


class DeviceClaim(Fields, frozen=True):
    """`spec.devices` of a ResourceClaim."""

    requests: list[DeviceRequest] | None = None
    constraints: list[DeviceConstraint] | None = None
    config: list[dict[str, Any]] | None = None


class AllocatedDevice(Fields, frozen=True):
    """One allocated device."""

    request: str = ""
    driver: str = ""
    pool: str = ""
    device: str = ""
    admin_access: bool | None = None
    tolerations: list[DeviceToleration] | None = None
    binding_conditions: list[str] | None = None
    binding_failure_conditions: list[str] | None = None
    share_id: str | None = msgspec.field(default=None, name="shareID")
    consumed_capacity: dict[str, Quantity] | None = None
    skip_node_operations: list[str] | None = None

    @property
    def device_id(self) -> tuple[str, str, str]:
        """(driver, pool, device)."""
        return self.driver, self.pool, self.device


class AllocatedDevices(Fields, frozen=True):
    """`devices` of an allocation, without its configuration."""

    results: list[AllocatedDevice] | None = None


class Allocation(Fields, frozen=True):
    """`status.allocation` of a ResourceClaim."""

    devices: AllocatedDevices = AllocatedDevices()
    node_selector: Any = None
    allocation_timestamp: str | None = None

    @property
    def results(self) -> list[AllocatedDevice]:
        """The allocated devices."""
        return self.devices.results or []


class Consumer(Fields, frozen=True):
    """An entry of `status.reservedFor`: a Pod or a PodGroup."""

    api_group: str = ""
    resource: str = ""
    name: str = ""
    uid: str = ""


class DeviceCondition(Fields, frozen=True):
    """A condition that a driver reports for an allocated device."""

    type: str = ""
    status: str = ""


class DeviceStatus(Fields, frozen=True):
    """An entry of `status.devices`."""

    driver: str = ""
    pool: str = ""
    device: str = ""
    share_id: str | None = msgspec.field(default=None, name="shareID")
    conditions: list[DeviceCondition] | None = None


class DeviceClaimStatus(Fields, frozen=True):
    """`status` of a ResourceClaim."""

    allocation: Allocation | None = None
    reserved_for: list[Consumer] | None = None
    devices: list[DeviceStatus] | None = None
