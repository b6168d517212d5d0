"""The interfaces between the scheduler and the other layers. They contain no behaviour.

`kube` implements `Store`, `Writer` and `Recorder`, raises `KubeError`, and shares nothing else with the scheduler. The
gRPC layer and the driver call `Service`.

- `service`: `Service`, the calls that place items, and `Placing`, the part of them that a driver needs.
- `inspection`: `Inspection`, the read-only queries.
- `extender`: `Extender`, the calls of kube-scheduler.
- `edge`: the interfaces to Kubernetes, and their errors.
"""

from berth_server.api.ports.edge import (
    ConflictError,
    EventType,
    FencedError,
    Found,
    GoneError,
    KubeError,
    Listing,
    Lookup,
    NoEvents,
    NotFoundError,
    ObjectRef,
    OutcomeUnknownError,
    Outgoing,
    Recorder,
    RefusedError,
    Store,
    ThrottledError,
    WatchEvent,
    Writer,
)
from berth_server.api.ports.inspection import Inspection
from berth_server.api.ports.service import (
    LEASE_SECONDS,
    LONGEST_WRITE_SECONDS,
    STALL_SECONDS,
    Decided,
    GroupDecided,
    Placing,
    PopsNonCompeting,
    Service,
)

__all__ = [
    "LEASE_SECONDS",
    "LONGEST_WRITE_SECONDS",
    "STALL_SECONDS",
    "ConflictError",
    "Decided",
    "EventType",
    "FencedError",
    "Found",
    "GoneError",
    "GroupDecided",
    "Inspection",
    "KubeError",
    "Listing",
    "Lookup",
    "NoEvents",
    "NotFoundError",
    "ObjectRef",
    "OutcomeUnknownError",
    "Outgoing",
    "Placing",
    "PopsNonCompeting",
    "Recorder",
    "RefusedError",
    "Service",
    "Store",
    "ThrottledError",
    "WatchEvent",
    "Writer",
]
