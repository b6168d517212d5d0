"""The right that each RPC asks for. The one place where that is said: an RPC that is not here is not served.

The verbs and resources are those of docs/security.md. Which namespace a call is about, `checked` reads from what was
decoded, so that what is judged is what is then done.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from berth_server.objects.access import Right

READ: Final = Right("get", "placements")
RESERVE: Final = Right("create", "reservations")
BIND: Final = Right("create", "bindings")
DELETE: Final = Right("delete", "reservations")
"""Those of others; everybody may release their own."""
QUEUE: Final = Right("update", "queue")
ITEMS: Final = Right("list", "items")
CANDIDATES: Final = Right("list", "candidates")
RESERVATIONS: Final = Right("list", "reservations")
PENDING: Final = Right("list", "pending")
DECISIONS: Final = Right("watch", "decisions")
DUMPS: Final = Right("get", "dumps")

RIGHTS: Final[Mapping[str, tuple[Right, ...]]] = MappingProxyType(
    {
        "/berth.v1.PlacementService/Filter": (READ,),
        "/berth.v1.PlacementService/Score": (READ,),
        "/berth.v1.PlacementService/Plan": (READ, RESERVE),
        "/berth.v1.PlacementService/PlanBatch": (READ, RESERVE),
        "/berth.v1.PlacementService/Reserve": (RESERVE,),
        "/berth.v1.PlacementService/Release": (DELETE,),
        "/berth.v1.PlacementService/Bind": (BIND,),
        "/berth.v1.GroupService/PlanGroup": (READ,),
        "/berth.v1.GroupService/ReserveGroup": (RESERVE,),
        "/berth.v1.GroupService/BindGroup": (BIND,),
        "/berth.v1.GroupService/ReleaseGroup": (RESERVE, DELETE),
        "/berth.v1.QueueService/Pop": (QUEUE,),
        "/berth.v1.QueueService/Done": (QUEUE,),
        "/berth.v1.QueueService/WatchQueueStats": (PENDING,),
        "/berth.v1.QueueService/Drive": (QUEUE, READ, RESERVE, DELETE, BIND),
        "/berth.v1.InspectionService/ListRuns": (ITEMS,),
        "/berth.v1.InspectionService/ListPods": (ITEMS,),
        "/berth.v1.InspectionService/ListGroups": (ITEMS,),
        "/berth.v1.InspectionService/ListCandidates": (CANDIDATES,),
        "/berth.v1.InspectionService/ListReservations": (RESERVATIONS,),
        "/berth.v1.InspectionService/ListPending": (PENDING,),
        "/berth.v1.InspectionService/Explain": (READ,),
        "/berth.v1.InspectionService/Simulate": (READ, CANDIDATES),
        "/berth.v1.InspectionService/GetServerInfo": (),
        "/berth.v1.InspectionService/WatchDecisions": (DECISIONS,),
        "/berth.v1.InspectionService/Dump": (DUMPS,),
    }
)
"""By the path of the RPC. None: every caller who is known. Of several the call itself says which one it needs."""

_READING: Final = frozenset({READ, ITEMS, CANDIDATES, RESERVATIONS, PENDING})
READS: Final = frozenset(
    method for method, rights in RIGHTS.items() if _READING.issuperset(rights) and not method.endswith("/GetServerInfo")
)
"""What only looks: such calls wait for each other. GetServerInfo does not: it is asked when all else is slow."""
