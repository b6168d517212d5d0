"""`Routing`: the part of a Pod's state that the neutral `Item` has no fields for.

It says which scheduler places the Pod, and what holds the Pod up. It is stored in `Item.status`, and read with
`routing_of`. `build_routing` runs for every version of every Pod. Most Pods have nothing special and share one
Routing, which is copied only to add something.

Its fields serve four purposes:

- Who places the Pod, and when: `scheduler`, `is_ours`, `gates` and `is_runtime`.
- Devices: `made_claims`, `extended_claim`, `allocates` and `keeps_devices`.
- What the Pod's controller will do: `failed_by_node` and `deletion_cost`.
- What is wrong with the Pod: `stall`, `obstacles`, `restarts`, `deletion` and `defaulted`.

A `Stall` is one such trouble, with its reason and message, such as ImagePullBackOff.
"""

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

from berth_server.kinds.pod.model.node_selectors import parse_int64
from berth_server.kinds.pod.model.objects import RESIZE_PENDING, PodCondition, PodSpec, PodStatus
from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.readiness import obstacles_of, restarts_of
from berth_server.kinds.pod.model.reports import Stall, deletion_of, shortened
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of
from berth_server.kinds.pod.model.taints import IGNORES_PREEMPTING, Toleration
from berth_server.objects.conditions import TRUE
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item

RUNTIME_LABEL: Final = "runtime"
"""The label of kruntimes' Runtime Pods, which are the candidates for Runs."""
_DELETION_COST: Final = "controller.kubernetes.io/pod-deletion-cost"

LIMIT_RANGER: Final = "kubernetes.io/limit-ranger"


class Routing(Frozen):
    """The Pod-specific part of an item's status: which scheduler places the Pod and when, and what holds it up."""

    scheduler: str
    gates: tuple[str, ...] = ()
    """The names of the scheduling gates."""
    is_runtime: bool = False
    """Whether the Pod has RUNTIME_LABEL."""
    made_claims: tuple[tuple[str, str], ...] = ()
    """Pairs each entry of `spec.resourceClaims` with the name of the claim that was created from its template.

    The name is empty if the entry needs no claim.
    """
    extended_claim: str = ""
    """The claim for extended resources that the status names."""
    allocates: bool = True
    """False if the Pod is this server's and may need devices, but the configuration turns their allocation off."""
    keeps_devices: bool = False
    """Whether this server allocates the Pod's devices, so that a kept place of the Pod covers them.

    `kinds.pod.eligibility` sets this and `allocates` after `build_routing`. There are three cases:

        the Pod                                              allocates  keeps_devices
        is this server's, may need devices, allocation on    True       True
        is this server's, may need devices, allocation off   False      False
        is another scheduler's, or needs no devices          True       False
    """
    is_ours: bool = False
    """Whether the Pod names this server. If not, its nomination counts as in kube-scheduler: on its Node alone."""
    ignores_standings: bool = False
    """Whether the Pod's scheduler is not this server and does not ask it, and so knows no standing reservation."""
    failed_by_node: bool = False
    """Whether the kubelet has failed the Pod itself, as opposed to a container that failed or a deadline."""
    stall: Stall | None = None
    """What the kubelet reports about a Pod that has not started, has failed, or waits for a resize."""
    deletion_cost: int = 0
    """A ReplicaSet deletes the Pods with the lowest cost first."""
    defaulted: frozenset[str] = frozenset()
    """For explanations: the resources of a Pending Pod whose request a LimitRange has set."""
    obstacles: tuple[Stall, ...] = ()
    """For explanations: all that keeps a bound Pod from being ready."""
    restarts: tuple[Stall, ...] = ()
    """For explanations: the containers of a running Pod that have restarted, the latest first."""
    deletion: Stall | None = None
    """For explanations: set if finalizers keep a Pod that is being deleted. Its message names them."""


def routing_of(item: Item) -> Routing:
    """Return the Routing of a Pod."""
    routing: Routing = item.status
    return routing


def tolerations_of(item: Item) -> tuple[Toleration, ...]:
    """Return a Pod's tolerations.

    Berth's own Pods also tolerate the taint of a preemption. That taint is for other schedulers: Berth keeps its own
    Pods off the freed capacity with the preemptor's kept place.
    """
    stated = needs_of(item).tolerations
    return (*stated, IGNORES_PREEMPTING) if routing_of(item).is_ours else stated


def build_routing(
    needs: PodNeeds,
    metadata: PodMeta,
    spec: PodSpec | None,
    status: PodStatus,
    schedulers: Container[str],
    *,
    has_extender: bool,
) -> Routing:
    """Read the Routing of a Pod. `schedulers` are the scheduler names of this server."""
    is_runtime = bool((metadata.labels or {}).get(RUNTIME_LABEL))
    is_ours = needs.scheduler_name in schedulers
    ignores_standings = not is_ours and not has_extender
    routing = _shared_routing(needs.scheduler_name, needs.gates, is_runtime, is_ours, ignores_standings)

    # The Pod's own status has a reason, such as OutOfcpu, only if the failure is not that of a container.
    if status.phase == "Failed" and status.reason and status.reason != "DeadlineExceeded":
        routing = replace(routing, failed_by_node=True)
    routing = _with_troubles(routing, metadata, spec, status)

    annotations = metadata.annotations
    if annotations and _DELETION_COST in annotations:
        routing = replace(routing, deletion_cost=parse_int64(annotations[_DELETION_COST]) or 0)
    # Only the explanation of a Pod that has not started mentions the defaults of a LimitRange.
    if annotations and LIMIT_RANGER in annotations and status.phase != "Running":
        routing = replace(routing, defaulted=_defaulted_requests(annotations[LIMIT_RANGER]))

    return _with_generated_claims(routing, status)


@lru_cache(maxsize=1024)
def _shared_routing(
    scheduler: str,
    gates: tuple[str, ...],
    is_runtime: bool,  # noqa: FBT001 - the cache is faster with positional arguments
    is_ours: bool,  # noqa: FBT001
    ignores_standings: bool,  # noqa: FBT001
) -> Routing:
    return Routing(scheduler, gates, is_runtime, is_ours=is_ours, ignores_standings=ignores_standings)


def _with_troubles(routing: Routing, metadata: PodMeta, spec: PodSpec | None, status: PodStatus) -> Routing:
    """Add what explanations say about a Pod that is unready, has restarted or is being deleted."""
    obstacles = _obstacles_if_in_trouble(spec, status)
    stall = _stall_of_pod(status, obstacles)
    if stall or obstacles:
        routing = replace(routing, stall=stall, obstacles=obstacles)

    restarts = restarts_of(status) if status.phase == "Running" else ()
    if restarts:
        routing = replace(routing, restarts=restarts)

    deletion = deletion_of(metadata.finalizers) if metadata.deletion_timestamp else None
    if deletion:
        routing = replace(routing, deletion=deletion)
    return routing


def _obstacles_if_in_trouble(spec: PodSpec | None, status: PodStatus) -> tuple[Stall, ...]:
    """Return what keeps a Pod from being ready. Most Pods are fine, and skip that search."""
    if status.phase == "Succeeded":
        return ()
    if status.phase == "Running":
        is_in_trouble = is_unready(status.conditions or ())
        return obstacles_of(spec, status) if is_in_trouble else ()
    has_container_reports = status.container_statuses or status.init_container_statuses
    return obstacles_of(spec, status) if has_container_reports else ()


def is_unready(conditions: Iterable[PodCondition]) -> bool:
    """Whether the condition Ready is present and not True. Only a Pod from a file runs without that condition."""
    for condition in conditions:
        if condition.type == "Ready":
            return condition.status != TRUE
    return False


def _stall_of_pod(status: PodStatus, obstacles: tuple[Stall, ...]) -> Stall | None:
    """Return what the kubelet reports about a Pod that waits for a resize, has failed, or has not started."""
    if status.phase == "Running":
        for condition in status.conditions or ():
            if condition.type == RESIZE_PENDING and condition.status == TRUE:
                return Stall(condition.reason or RESIZE_PENDING, message=shortened(condition.message))
    if status.phase == "Failed" and status.reason:
        return Stall(shortened(status.reason), message=shortened(status.message))
    if status.phase == "Pending" and obstacles:
        return obstacles[0]  # the likeliest cause
    return None


def _defaulted_requests(annotation: str) -> frozenset[str]:
    """Return the resources whose request a LimitRange has set in any container."""
    defaults = defaulted_resources(shortened(annotation))
    return frozenset(default.resource for default in defaults if default.part == "requests")


def _with_generated_claims(routing: Routing, status: PodStatus) -> Routing:
    """Add the names of the ResourceClaims that were generated for the Pod."""
    from_templates = status.resource_claim_statuses
    for_extended_resources = status.extended_resource_claim_status
    if not from_templates and for_extended_resources is None:
        return routing

    made_claims = tuple((entry.name, entry.resource_claim_name or "") for entry in from_templates or ())
    extended_claim = ""
    if for_extended_resources is not None:
        extended_claim = for_extended_resources.resource_claim_name or ""
    return replace(routing, made_claims=made_claims, extended_claim=extended_claim)


class DefaultedResource(NamedTuple):
    """One value that a LimitRange has set."""

    container: str
    part: str
    """`requests` or `limits`."""
    resource: str


def defaulted_resources(annotation: str) -> Iterator[DefaultedResource]:
    """Read `LimitRanger plugin set: cpu, memory request for container app; cpu limit for init container setup`.

    The API server writes this annotation. Nothing else shows that a stored Pod's request comes from a LimitRange, and
    not from the Pod's author.
    """
    _prefix, _, entries = annotation.partition(": ")
    for entry in entries.split("; "):
        values, _, container = entry.partition(" for ")  # "cpu, memory request" and "container app"
        resources, _, part = values.rpartition(" ")  # "cpu, memory" and "request"
        if not container or part not in ("request", "limit"):
            continue
        _, _, container_name = container.rpartition(" ")
        for resource in resources.split(", "):
            yield DefaultedResource(container_name, f"{part}s", resource)
