"""Parses stored ResourceClaims and DeviceClasses into the form that the allocator reads.

A `Claim` has `Requests`, and each request has one or more `Option`s. A request with `exactly` has one option. A request
with `firstAvailable`, such as "one large GPU, or else two small ones", has an option for each entry.
"""

from collections.abc import Iterator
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
_KNOWN_MODES: Final = ("", "ExactCount", _ALL)
"""The values of `allocationMode` that Berth implements."""
_COUNT_OF_ALL: Final = 0
"""The `count` of an option that asks for all matching devices."""
_claim_decoder: Final = msgspec.json.Decoder(StoredClaim)
_class_decoder: Final = msgspec.json.Decoder(StoredClass)
_spec_decoder: Final = msgspec.json.Decoder(DeviceClaim)
_allocation_decoder: Final = msgspec.json.Decoder(Allocation)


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

    @property
    def wants_all(self) -> bool:
        """Whether the option asks for all matching devices (`allocationMode: All`)."""
        return self.count == _COUNT_OF_ALL

    @property
    def is_subrequest(self) -> bool:
        """Whether the option is an entry of a prioritized list."""
        return "/" in self.name

    @property
    def request_name(self) -> str:
        """The name of the option's request, without that of the subrequest."""
        request, _, _ = self.name.partition("/")
        return request

    def without_selectors(self) -> "Option":
        """Return an option that accepts every device of the class."""
        return replace(self, selectors=())

    def selector_title(self, index: int, class_selector_count: int) -> str:
        """Name a selector for messages. `index` counts the selectors of the class first, then those of the request."""
        if index < class_selector_count:
            return f"request {self.name}: class {self.device_class}, selector #{index}"
        return f"request {self.name}: selector #{index - class_selector_count}"

    def is_in(self, names: list[str] | None) -> bool:
        """Whether the `requests` of a constraint or a configuration include this option.

        An empty list includes all options, and the name of a request includes all its subrequests.
        """
        if not names:
            return True
        return self.name in names or self.request_name in names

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

    def every_option(self) -> Iterator[Option]:
        """Yield the options of all requests, in order."""
        for options in self.options:
            yield from options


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
    stored = _claim_decoder.decode(related.value.json)
    requests = requests_of(stored.devices)
    return Claim(related.namespace, related.name, requests, related.uid, related.version, stored, related.value.config)


def class_of(related: Related) -> Class:
    """Parse a stored DeviceClass."""
    stored = _class_decoder.decode(related.value.json)
    spec = stored.spec
    return Class(
        name=related.name,
        selectors=_cel_expressions(spec.selectors),
        extended_resource=spec.extended_resource_name or "",
        created=stored.created,
        config=related.value.config,
        alpha=bool(spec.alpha_request) or _has_unknown_selector(spec.selectors),
    )


def requests_of(spec: DeviceClaim) -> Requests:
    """Parse the requests of a claim. Never raises."""
    return _parse_requests(msgspec.json.encode(spec))


def requests_of_template(template: DeviceObject) -> Requests:
    """Parse the requests of a stored ResourceClaimTemplate."""
    return _parse_requests(template.json.encode())


@lru_cache(maxsize=1024)
def allocation_of(text: str) -> Allocation:
    """Decode an allocation that Berth has encoded."""
    return _allocation_decoder.decode(text)


@lru_cache(maxsize=1024)
def _parse_requests(data: bytes) -> Requests:
    """Parse `spec.devices` from JSON.

    The cache gives equal specs the same object. The results of searches are cached by that object's identity.
    """
    spec = _spec_decoder.decode(data)
    try:
        options = tuple(_parse_options(request) for request in spec.requests or ())
    except ValueError as error:
        return Requests(spec, error=str(error))
    return Requests(spec, options, alpha=_uses_unknown_feature(spec))


def _uses_unknown_feature(spec: DeviceClaim) -> bool:
    for constraint in spec.constraints or ():
        if not constraint.attribute:
            return True  # it is neither `matchAttribute` nor `distinctAttribute`
    for request in spec.requests or ():
        for _, raw in _raw_options(request):
            has_unknown_mode = raw.allocation_mode not in _KNOWN_MODES
            if raw.alpha_attributes or has_unknown_mode or _has_unknown_selector(raw.selectors):
                return True
    return False


def _raw_options(request: DeviceRequest) -> list[tuple[str, ExactRequest]]:
    """Return the name and the fields of each option of a request."""
    if request.exactly is not None:
        return [(request.name, request.exactly)]
    subrequests = request.first_available or ()
    return [(f"{request.name}/{subrequest.name}", subrequest) for subrequest in subrequests]


def _parse_options(request: DeviceRequest) -> tuple[Option, ...]:
    options = []
    for preference, (name, raw) in enumerate(_raw_options(request)):
        options.append(_parse_option(name, raw, preference))
    if not options:
        raise ValueError(f"request {request.name}: set either exactly or firstAvailable")
    return tuple(options)


def _parse_option(name: str, raw: ExactRequest, preference: int) -> Option:
    if raw.count < 0:
        raise ValueError(f"request {name}: count must be at least 1")
    try:
        capacity = _parse_capacity(raw)
    except ValueError as error:
        raise ValueError(f"request {name}: capacity: {error}") from None

    exact_count = raw.count or 1  # an omitted count is 1
    return Option(
        name=name,
        device_class=raw.device_class_name,
        selectors=_cel_expressions(raw.selectors),
        count=_COUNT_OF_ALL if raw.allocation_mode == _ALL else exact_count,
        admin=bool(raw.admin_access),
        tolerations=tuple(raw.tolerations or ()),
        capacity=capacity,
        preference=preference,
    )


def _parse_capacity(raw: ExactRequest) -> tuple[tuple[str, Amount], ...]:
    if raw.capacity is None or not raw.capacity.requests:
        return ()
    return tuple((name, amount_of(quantity)) for name, quantity in raw.capacity.requests.items())


def _cel_expressions(selectors: list[DeviceSelector] | None) -> tuple[str, ...]:
    return tuple(selector.cel.expression for selector in selectors or () if selector.cel is not None)


def _has_unknown_selector(selectors: list[DeviceSelector] | None) -> bool:
    """Whether a selector is of another type than CEL."""
    return any(selector.cel is None for selector in selectors or ())
