"""The costliest read requests that the server accepts, derived from its limits.

Their Pods name the scheduler `berth`, and suit any Nodes with the standard hostname and zone labels.
"""

from collections.abc import Callable
from typing import Any, Final

from google.protobuf.message import Message

import berth
from berth import whatif
from berth.manifests import gangs
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1.inspection_service_pb2 import ExplainRequest
from berth.v1.preemption_pb2 import PreviewPreemptionRequest
from berth.v1.simulation_pb2 import AddCandidates, CandidateKey, ClusterChange, SimulateRequest
from berth_server.api.requests import MAX_MEMBERS, MAX_VALUES
from berth_server.api.simulation import MAX_PLACED
from berth_server.kinds.pod.model.points import (
    CLAIM,
    CONTAINER,
    LABEL,
    REQUIREMENT,
    RESOURCE,
    TERM,
    TERM_ACROSS_NAMESPACES,
)
from berth_server.kinds.pod.model.taints import _MAX_TOLERATIONS
from berth_server.kinds.pod.simulation.admission import chain
from berth_server.rpc.codec import inline_group
from berth_server.rpc.codec.decode import MAX_BATCH
from berth_server.rpc.codec.fields import MAX_ROWS
from berth_server.rpc.codec.simulation import MAX_ADDED, MAX_OBJECTS, MAX_STEPS
from berth_server.rpc.server import MAX_REQUEST_BYTES

Json = dict[str, Any]
HOST: Final = "kubernetes.io/hostname"
ZONE: Final = "topology.kubernetes.io/zone"
FREE_POINTS: Final = chain.MAX_POINTS - RESOURCE - CONTAINER - 4 * LABEL
"""The points that `plain_pod` leaves for constraints, also with the three labels of a StatefulSet."""
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_CLAIM: Final = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def largest_reads(namespace: str) -> dict[str, tuple[str, Message]]:
    """Return the name of the RPC and its request, by the name of the case."""
    largest = berth.manifest(largest_pod(namespace, "large"))
    in_one_message = MAX_REQUEST_BYTES // largest.ByteSize()
    large = [largest_pod(namespace, f"l{number}") for number in range(in_one_message)]  # with shorter names
    small = [plain_pod(namespace, f"s{number}", cpu=f"{number + 1}m") for number in range(max(MAX_BATCH, MAX_STEPS))]
    plain = plain_pod(namespace, "plain")
    copies = berth.inline_group((gang_member(plain, MAX_MEMBERS), MAX_MEMBERS))
    members = [gang_member(pod, inline_group.MAX_OBJECTS) for pod in small[: inline_group.MAX_OBJECTS]]
    urgent = plain_pod(namespace, "urgent", cpu="4", priorityClassName="system-cluster-critical")
    urgent_gang = berth.inline_group((gang_member(urgent, MAX_MEMBERS), MAX_MEMBERS)).inline_group
    claims = [berth.manifest(claim(namespace, f"c{number}")).manifest for number in range(MAX_OBJECTS)]
    nodes = ClusterChange(add=AddCandidates(like=CandidateKey(kind="Pod"), count=MAX_ADDED))
    templates = FREE_POINTS // CLAIM
    database = stateful_set(plain, MAX_PLACED // (templates + 1), templates)
    requests: dict[str, Message] = {
        "filter": placement_pb.FilterRequest(item=largest, all_plugins=True, page_size=MAX_ROWS),
        "score": placement_pb.ScoreRequest(item=largest, limit=MAX_ROWS),
        "plan": placement_pb.PlanRequest(item=largest, dry_run=True),
        "batch-of-many": dry_runs(small[:MAX_BATCH]),
        "batch-of-large": dry_runs(large),
        "group-of-copies": copies,
        "group-of-different-members": berth.inline_group(*members),
        "explain": ExplainRequest(item=largest, matrix_rows=MAX_ROWS),
        "preview-of-a-pod": PreviewPreemptionRequest(item=largest),
        "preview-of-a-gang": PreviewPreemptionRequest(inline_group=urgent_gang),
        "simulate-many-steps": SimulateRequest(steps=map(whatif.step, small[:MAX_STEPS])),
        "simulate-large-steps": SimulateRequest(steps=map(whatif.step, large)),
        "simulate-copies": SimulateRequest(steps=[whatif.step(plain, MAX_PLACED)]),
        "simulate-additions": SimulateRequest(steps=[whatif.step(plain)], changes=[nodes], objects=claims),
        "simulate-update": SimulateRequest(steps=[whatif.step(database)], update=True),
    }
    return {case: (type(request).__name__.removesuffix("Request"), request) for case, request in requests.items()}


def plain_pod(namespace: str, name: str, cpu: str = "10m", **spec: Any) -> Json:
    """Return a Pod with one container."""
    containers = [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]
    metadata = {"name": name, "namespace": namespace, "labels": {"app": name}}
    return {"kind": "Pod", "metadata": metadata, "spec": {"schedulerName": "berth", "containers": containers, **spec}}


def largest_pod(namespace: str, name: str) -> Json:
    """Return a Pod with all the points that constraints may have. A list of Nodes takes the values that are left."""
    # Admission adds two tolerations.
    tolerations = [{"key": f"t{number}", "operator": "Exists"} for number in range(_MAX_TOLERATIONS - 2)]
    spread = {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": {"app": name}}}
    spreads = [spread | {"topologyKey": key} for key in (HOST, ZONE)]
    points = FREE_POINTS - len(spreads) * (TERM + REQUIREMENT) - REQUIREMENT
    term_count, points = divmod(points, TERM_ACROSS_NAMESPACES + REQUIREMENT)
    # Selectors that all differ, so that no result is shared among terms or among Pods.
    terms = [
        {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": f"{name}-{number}"}}, "namespaceSelector": {}}
        for number in range(term_count)
    ]
    rules = [{"key": f"{name}-{number}", "operator": "DoesNotExist"} for number in range(points // REQUIREMENT)]

    def avoiding_nodes(count: int) -> Json:
        avoided = {"key": HOST, "operator": "NotIn", "values": [f"{name}-{number}" for number in range(count)]}
        affinity = {
            "nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [*rules, avoided]}]}},
            "podAntiAffinity": {_REQUIRED: terms},
        }
        spec: Json = {"tolerations": tolerations, "topologySpreadConstraints": spreads}
        return plain_pod(namespace, name, affinity=affinity, **spec)

    return filled(avoiding_nodes)


def filled(build: Callable[[int], Json]) -> Json:
    """Return the largest manifest within the limit. `build` takes a number of entries, which are of equal size."""
    first = _values_in(build(1))
    each = _values_in(build(2)) - first
    return build(1 + (MAX_VALUES - first) // each)


def gang_member(pod: Json, minimum: int) -> Json:
    """Return the Pod as a member of a gang that needs no Workload API."""
    labels = pod["metadata"]["labels"] | {gangs.LABEL: "largest"}
    return pod | {"metadata": pod["metadata"] | {"labels": labels, "annotations": {gangs.MIN_COUNT: str(minimum)}}}


def claim(namespace: str, name: str) -> Json:
    """Return a PersistentVolumeClaim of the default class."""
    return {"kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": namespace}, "spec": _CLAIM}


def stateful_set(pod: Json, replicas: int, claims: int) -> Json:
    """Return a StatefulSet of the Pod, with that many claim templates."""
    templates = [{"metadata": {"name": f"v{number}"}, "spec": _CLAIM} for number in range(claims)]
    template = {"metadata": pod["metadata"], "spec": pod["spec"]}
    spec = {"replicas": replicas, "template": template, "volumeClaimTemplates": templates}
    metadata = {key: pod["metadata"][key] for key in ("name", "namespace")}
    return {"kind": "StatefulSet", "metadata": metadata, "spec": spec}


def dry_runs(pods: list[Json]) -> placement_pb.PlanBatchRequest:
    """Return a batch with a dry run of each Pod."""
    plans = [placement_pb.PlanRequest(item=berth.manifest(pod), dry_run=True) for pod in pods]
    return placement_pb.PlanBatchRequest(plans=plans)


def _values_in(value: Any) -> int:
    entries = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return sum(1 + _values_in(entry) for entry in entries)
