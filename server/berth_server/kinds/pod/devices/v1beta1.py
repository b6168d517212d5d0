"""Decodes slices and claims in the schema of resource.k8s.io/v1beta1 as well as in that of v1beta2 and v1.

There are two differences. In v1beta1, the fields of a device are below `basic`, and those of `exactly` are in the
request itself. The state stores only the current schema.
"""

from typing import Any

from msgspec.structs import replace

from berth_server.kinds.pod.devices import objects
from berth_server.kinds.pod.devices.objects import DeviceRequest, DeviceSpec, ExactRequest, Fields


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
