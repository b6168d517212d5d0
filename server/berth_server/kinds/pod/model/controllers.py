"""Reads from a controller, such as a ReplicaSet, whether it has created all its Pods.

A ReplicaSet that wants 5 Pods and has 3, because a quota refuses the rest, has no pending Pod to explain. So the state
stores the gap as a `MissingReplicas`. `jobs` does the same for Jobs.
"""

from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.model.owners import owners_above
from berth_server.kinds.pod.model.pod_selectors import PodMeta, Replicating, ReplicatingStatus, StatefulSet
from berth_server.kinds.pod.model.reports import shortened
from berth_server.objects.advice import REFUSED, MissingReplicas
from berth_server.objects.conditions import TRUE

SUSPENDED: Final = "Suspended"
NOT_CREATED: Final = "NotCreated"


def wanted_replicas(controller: Replicating) -> int:
    """Return how many Pods a controller wants. Kubernetes defaults that to one."""
    replicas = controller.spec.replicas if controller.spec else None
    return 1 if replicas is None else replicas


def creates_in_order(controller: Replicating) -> bool:
    """Whether a controller creates a Pod only once the earlier ones are ready, as a StatefulSet does by default."""
    policy = controller.spec.pod_management_policy if controller.spec else None
    return isinstance(controller, StatefulSet) and policy != "Parallel"


def wanted_daemons(controller: Replicating) -> int:
    """Return how many Pods a DaemonSet wants, or 0 if it has not reported yet."""
    status = controller.status or ReplicatingStatus()
    return status.desired_number_scheduled or 0


def missing_replicas(controller: Replicating) -> MissingReplicas | None:
    """Return the Pods that a controller has not created, or None if there are none or it has not reported yet."""
    spec = controller.spec
    status = controller.status
    if spec is None or status is None or status.replicas is None or controller.metadata.deletion_timestamp:
        return None
    wanted = wanted_replicas(controller)
    if status.replicas >= wanted:
        return None

    has_unready_pod = (status.ready_replicas or 0) < status.replicas
    if creates_in_order(controller) and has_unready_pod:
        return None

    missing = uncreated_pods(controller.kind, controller.metadata, status.replicas, wanted)
    for condition in status.conditions or ():
        if condition.type == "ReplicaFailure" and condition.status == TRUE:
            return replace(missing, reason=REFUSED, message=shortened(condition.message))
    return missing


def missing_daemons(controller: Replicating) -> MissingReplicas | None:
    """Like `missing_replicas`, for a DaemonSet. Its status counts a Pod as scheduled once the Pod is created."""
    status = controller.status or ReplicatingStatus()
    created = status.current_number_scheduled or 0
    wanted = wanted_daemons(controller)
    if created >= wanted or controller.metadata.deletion_timestamp:
        return None
    return uncreated_pods(controller.kind, controller.metadata, created, wanted)


def uncreated_pods(kind: str, metadata: PodMeta, created: int, wanted: int) -> MissingReplicas:
    """Describe a controller that has created fewer Pods than it wants, for no known reason."""
    return MissingReplicas(owners_above(kind, metadata), NOT_CREATED, created, wanted, metadata.labels or {})
