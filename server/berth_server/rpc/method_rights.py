"""The rights that each RPC needs, by its path. An RPC that is not listed is not served."""

from collections.abc import Mapping
from typing import Final

from google.protobuf.message import DecodeError

from berth.v1.placement_service_pb2 import FilterRequest, PlanBatchRequest, PlanRequest
from berth_server.auth import rights
from berth_server.objects.access import Right
from berth_server.rpc.codec.decode import MAX_BATCH

RIGHTS: Final[Mapping[str, tuple[Right, ...]]] = {
    "/berth.v1.PlacementService/Filter": (rights.READ, rights.QUEUE, rights.RESERVE),
    "/berth.v1.PlacementService/Score": (rights.READ,),
    "/berth.v1.PlacementService/Plan": (rights.READ, rights.RESERVE, rights.QUEUE),
    "/berth.v1.PlacementService/PlanBatch": (rights.READ, rights.RESERVE, rights.QUEUE),
    "/berth.v1.PlacementService/Reserve": (rights.RESERVE, rights.QUEUE),
    "/berth.v1.PlacementService/RenewReservation": (rights.RESERVE,),
    "/berth.v1.PlacementService/GetReservation": (rights.RESERVE,),
    "/berth.v1.PlacementService/RenewReservations": (rights.RESERVE,),
    "/berth.v1.PlacementService/WaitForReservation": (rights.RESERVE,),
    "/berth.v1.PlacementService/TransferReservation": (rights.RESERVE,),
    "/berth.v1.PlacementService/Release": (rights.RESERVE, rights.DELETE),
    "/berth.v1.PlacementService/Bind": (rights.BIND, rights.QUEUE),
    "/berth.v1.GroupService/PlanGroup": (rights.READ,),
    "/berth.v1.GroupService/ReserveGroup": (rights.RESERVE, rights.QUEUE),
    "/berth.v1.GroupService/BindGroup": (rights.BIND, rights.QUEUE),
    "/berth.v1.GroupService/ReleaseGroup": (rights.RESERVE, rights.DELETE),
    "/berth.v1.QueueService/Pop": (rights.QUEUE,),
    "/berth.v1.QueueService/Done": (rights.QUEUE,),
    "/berth.v1.QueueService/WatchQueueStats": (rights.PENDING,),
    "/berth.v1.QueueService/Drive": (rights.QUEUE, rights.READ, rights.RESERVE, rights.DELETE, rights.BIND),
    "/berth.v1.InspectionService/ListRuns": (rights.ITEMS,),
    "/berth.v1.InspectionService/ListPods": (rights.ITEMS,),
    "/berth.v1.InspectionService/ListGroups": (rights.ITEMS,),
    "/berth.v1.InspectionService/ListCandidates": (rights.CANDIDATES,),
    "/berth.v1.InspectionService/ListRuntimes": (rights.CANDIDATES, rights.ITEMS, rights.PENDING),
    "/berth.v1.InspectionService/ListReservations": (rights.RESERVATIONS,),
    "/berth.v1.InspectionService/ListPending": (rights.PENDING, rights.ITEMS),
    "/berth.v1.InspectionService/Explain": (rights.READ,),
    "/berth.v1.InspectionService/ExplainPending": (rights.READ, rights.ITEMS),
    "/berth.v1.InspectionService/Simulate": (rights.READ, rights.CANDIDATES),
    "/berth.v1.InspectionService/PreviewPreemption": (rights.READ,),
    "/berth.v1.InspectionService/GetServerInfo": (),
    "/berth.v1.InspectionService/WatchDecisions": (rights.DECISIONS,),
    "/berth.v1.InspectionService/Dump": (rights.DUMPS,),
}
"""RPC path -> the rights that it can require.

An empty tuple admits any authenticated caller. If there are several rights, the request determines which are needed.
"""

_READ_RIGHTS: Final = frozenset({rights.READ, rights.ITEMS, rights.CANDIDATES, rights.RESERVATIONS, rights.PENDING})
READS: Final = frozenset(method for method, needed in RIGHTS.items() if _READ_RIGHTS.issuperset(needed))
"""The RPCs that change nothing, whatever the request."""


def is_read(method: str, request: bytes) -> bool:
    """Whether a unary call queues with the other reads. For Filter and Plan, that depends on the request."""
    try:
        if method == "/berth.v1.PlacementService/Filter":
            return not FilterRequest.FromString(request).attempt_id
        if method == "/berth.v1.PlacementService/Plan":
            return reserves_nothing(PlanRequest.FromString(request))
        if method == "/berth.v1.PlacementService/PlanBatch":
            plans = PlanBatchRequest.FromString(request).plans[:MAX_BATCH]  # the decoder refuses a longer batch
            return any(map(reserves_nothing, plans))
    except DecodeError:
        return False  # the decoder reports this too
    return method in READS


def reserves_nothing(plan: PlanRequest) -> bool:
    """Whether a Plan is a dry run, or its item is a manifest, which cannot be reserved."""
    return plan.dry_run or plan.item.HasField("manifest")
