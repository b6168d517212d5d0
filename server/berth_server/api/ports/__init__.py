"""What the service needs from outside (`Store`), and what outsiders may ask of it (`Service`).

These Protocols are the only thing that the Kubernetes edge shares with the rest: the edge implements `Store` and raises
`KubeError`, the gRPC layer and the driver depend on `Service`. Nothing here has behaviour.
"""

from berth_server.api.ports.edge import (
    ConflictError,
    EventType,
    FencedError,
    GoneError,
    KubeError,
    Listing,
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
from berth_server.api.ports.service import LEASE_SECONDS, Decided, GroupDecided, Placing, Service

__all__ = [
    "LEASE_SECONDS",
    "ConflictError",
    "Decided",
    "EventType",
    "FencedError",
    "GoneError",
    "GroupDecided",
    "Inspection",
    "KubeError",
    "Listing",
    "NoEvents",
    "NotFoundError",
    "ObjectRef",
    "OutcomeUnknownError",
    "Outgoing",
    "Placing",
    "Recorder",
    "RefusedError",
    "Service",
    "Store",
    "ThrottledError",
    "WatchEvent",
    "Writer",
]
