"""Parses stored ResourceClaims and DeviceClasses into the form that the allocator reads.

A `Claim` has `Requests`, and each request has one or more `Option`s. A request with `exactly` has one option. A request
with `firstAvailable`, such as "one large GPU, or else two small ones", has an option for each entry.
"""

from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

import msgspec

from berth_server.kinds.pod.devices.amounts import Amount, amount_of
from berth_server.kinds.pod.devices.objects import (
    Allocation,
    Consumer,
    DeviceClaim,
    DeviceRequest,
    DeviceSelector,
    DeviceTaint,
    DeviceToleration,
    ExactRequest,
)
from berth_server.kinds.pod.devices.stored import DeviceObject, StoredClaim, StoredClass
from berth_server.objects.assumptions import ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.related import Related

MAX_DEVICES: Final = 32
"""The most devices that one claim can be allocated."""
MAX_CONSUMERS: Final = 256
"""The API's limit on the length of `status.reservedFor`."""
_ALL: Final = "All"
_claims: Final = msgspec.json.Decoder(StoredClaim)
_classes: Final = msgspec.json.Decoder(StoredClass)
_requests: Final = msgspec.json.Decoder(DeviceClaim)
_allocations: Final = msgspec.json.Decoder(Allocation)


@dataclass(frozen=True, slots=True, eq=False)
class Option:
    """One way to satisfy a request: the request itself, or an entry of its prioritized list."""

    name: str
    """`request`, or `request/subrequest`."""
    device_class: str
    selectors: tuple[str, ...]
    count: int
    """The number of devices, or 0 for all that match."""
    admin: bool
    """`adminAccess`: the option may get devices that are in use, and does not take them from other claims."""
    tolerations: tuple[DeviceToleration, ...]
    capacity: tuple[tuple[str, Amount], ...]
    """The name and amount of each capacity that the option needs on each device."""
    preference: int
    """The index in the prioritized list."""

    def without_selectors(self) -> "Option":
        """Return an option that accepts every device of the class."""
        return replace(self, selectors=())

    def selector_title(self, number: int, of_class: int) -> str:
        """Name a selector for messages.

        `number` is an index into the selectors of the class followed by those of the request. The class has `of_class`.
        """
        if number < of_class:
            return f"request {self.name}: class {self.device_class}, selector #{number}"
        return f"request {self.name}: selector #{number - of_class}"

    def is_in(self, names: list[str] | None) -> bool:
        """Whether the `requests` of a constraint or a configuration include this option. An empty list includes all."""
        if not names or self.name in names:
            return True
        request, _, _ = self.name.partition("/")  # the name of a request includes all its subrequests
        return request in names

    def tolerates(self, taint: DeviceTaint) -> bool:
        """Whether a toleration matches the taint."""
        return any(toleration.matches(taint) for toleration in self.tolerations)


@dataclass(frozen=True, slots=True, eq=False)
class Requests:
    """The requests and constraints of a claim. Claims with equal specs usually share one object."""

    spec: DeviceClaim
    options: tuple[tuple[Option, ...], ...] = ()
    """For each request, its options in order of preference."""
    error: str = ""
    """Why the spec is invalid, or empty."""
    alpha: bool = False
    """Whether the spec uses a field or value that Berth does not know."""


@dataclass(frozen=True, slots=True, eq=False)
class Claim:
    """A ResourceClaim as last observed, or one that does not exist yet and so has no UID."""

    namespace: str
    name: str
    requests: Requests
    uid: str = ""
    version: int = 0
    stored: StoredClaim = field(default=StoredClaim(DeviceClaim()))
    """The claim's status, owner and other fields, as the state keeps them. Empty if the claim does not exist."""
    config: str = ""
    """`spec.devices.config` as JSON, or empty."""
    origin: str = ""
    """What a claim that does not exist yet is called in messages."""

    @property
    def key(self) -> ClaimKey:
        """The claim's key in the index."""
        return self.namespace, self.name

    @property
    def title(self) -> str:
        """The name for messages: `claim data/gpu`."""
        return self.origin or f"claim {self.namespace}/{self.name}"

    @property
    def allocation(self) -> Allocation | None:
        """The allocation that the API server has stored, if any."""
        return self.stored.status.allocation

    @property
    def consumers(self) -> list[Consumer]:
        """`status.reservedFor`."""
        return self.stored.status.reserved_for or []

    @property
    def finalizers(self) -> list[str]:
        """`metadata.finalizers`."""
        return self.stored.finalizers or []

    def is_meant_by(self, uid: str) -> bool:
        """Whether an assumption with this claim UID is about this claim, and not about an earlier one of the same name.

        An assumption that was made before the claim's creation has an empty UID, which matches.
        """
        return uid in ("", self.uid)


class Class(Frozen):
    """A DeviceClass."""

    name: str
    selectors: tuple[str, ...]
    extended_resource: str
    """`extendedResourceName`, or empty."""
    created: str
    config: str
    """`spec.config` as JSON, or empty."""
    alpha: bool
    """Whether the class uses a field or a type of selector that Berth does not know."""


def claim_of(related: Related) -> Claim:
    """Parse a stored ResourceClaim."""
    stored = _claims.decode(related.value.json)
    requests = requests_of(stored.devices)
    return Claim(related.namespace, related.name, requests, related.uid, related.version, stored, related.value.config)


def class_of(related: Related) -> Class:
    """Parse a stored DeviceClass."""
    stored = _classes.decode(related.value.json)
    spec = stored.spec
    alpha = bool(spec.alpha_request) or _has_unknown(spec.selectors)
    resource = spec.extended_resource_name or ""
    return Class(related.name, _expressions(spec.selectors), resource, stored.created, related.value.config, alpha)


def requests_of(spec: DeviceClaim) -> Requests:
    """Parse the requests of a claim. Never raises."""
    return _parse(msgspec.json.encode(spec))


def requests_of_template(template: DeviceObject) -> Requests:
    """Parse the requests of a stored ResourceClaimTemplate."""
    return _parse(template.json.encode())


@lru_cache(maxsize=1024)
def allocation_of(text: str) -> Allocation:
    """Decode an allocation that Berth has encoded."""
    return _allocations.decode(text)


@lru_cache(maxsize=1024)
def _parse(data: bytes) -> Requests:
    """Parse `spec.devices` from JSON. The cache gives equal specs the same object, by which searches are cached."""
    spec = _requests.decode(data)
    requests = spec.requests or ()
    # A constraint without an attribute is of a type that Berth does not know.
    alpha = any(not constraint.attribute for constraint in spec.constraints or ())
    for request in requests:
        for _, raw in _alternatives(request):
            has_alpha_mode = raw.allocation_mode not in ("", "ExactCount", _ALL)
            if raw.alpha_attributes or has_alpha_mode or _has_unknown(raw.selectors):
                alpha = True
    try:
        return Requests(spec, tuple(map(_options, requests)), alpha=alpha)
    except ValueError as error:
        return Requests(spec, error=str(error))


def _alternatives(request: DeviceRequest) -> list[tuple[str, ExactRequest]]:
    """Return the name and the fields of each option of a request."""
    if request.exactly is not None:
        return [(request.name, request.exactly)]
    return [(f"{request.name}/{alternative.name}", alternative) for alternative in request.first_available or ()]


def _options(request: DeviceRequest) -> tuple[Option, ...]:
    options = tuple(_option(name, raw, index) for index, (name, raw) in enumerate(_alternatives(request)))
    if not options:
        raise ValueError(f"request {request.name}: set either exactly or firstAvailable")
    return options


def _option(name: str, raw: ExactRequest, preference: int) -> Option:
    if raw.count < 0:
        raise ValueError(f"request {name}: count must be at least 1")
    try:
        wanted = raw.capacity.requests if raw.capacity is not None else None
        capacity = tuple((name, amount_of(amount)) for name, amount in (wanted or {}).items())
    except ValueError as error:
        raise ValueError(f"request {name}: capacity: {error}") from None
    return Option(
        name=name,
        device_class=raw.device_class_name,
        selectors=_expressions(raw.selectors),
        count=0 if raw.allocation_mode == _ALL else raw.count or 1,  # an omitted count is 1
        admin=bool(raw.admin_access),
        tolerations=tuple(raw.tolerations or ()),
        capacity=capacity,
        preference=preference,
    )


def _expressions(selectors: list[DeviceSelector] | None) -> tuple[str, ...]:
    return tuple(selector.cel.expression for selector in selectors or () if selector.cel is not None)


def _has_unknown(selectors: list[DeviceSelector] | None) -> bool:
    """Whether a selector is of another type than CEL."""
    return any(selector.cel is None for selector in selectors or ())
