"""Translates a Pod to an Item, so that the rest of the scheduler does not depend on the Pod API.

`item_of` runs for every version of every Pod. The requirements in the Pod's spec become `Item.spec`: see `spec`.
Anything else that only Pods have becomes a `Routing` in `Item.status`. Read them with `needs_of` and `routing_of`.
"""

import re
from collections.abc import Container, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final

from msgspec import structs

from berth_server.kinds.pod.model.finalizers import deletion_of
from berth_server.kinds.pod.model.limit_ranger import LIMIT_RANGER, defaulted_resources
from berth_server.kinds.pod.model.neighbours import is_admitted_by_kueue
from berth_server.kinds.pod.model.node import NODES
from berth_server.kinds.pod.model.node_selectors import integer
from berth_server.kinds.pod.model.objects import (
    POD,
    RESIZE_PENDING,
    Pod,
    PodCondition,
    PodSpec,
    PodStatus,
    pod_scheduled,
    resize_evaluation,
)
from berth_server.kinds.pod.model.owners import owner_uid_of, owners_of
from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.readiness import obstacles_of, restarts_of
from berth_server.kinds.pod.model.reports import Stall, shortened
from berth_server.kinds.pod.model.requests import INFEASIBLE
from berth_server.kinds.pod.model.spec import PodNeeds, needs_of, parse_pod
from berth_server.kinds.pod.model.taints import IGNORES_PREEMPTING, Toleration
from berth_server.objects.conditions import TRUE
from berth_server.objects.frozen import Frozen
from berth_server.objects.gang_owners import JOB
from berth_server.objects.item import Item, Requests, Stage
from berth_server.objects.timestamps import micros
from berth_server.objects.workload import direct_owner

GROUP_EVICTION: Final = "berth.dev/GroupEviction"
"""The condition that says that a Pod's whole group is being evicted. See `placement.preemption.marks`.

Its message ends with a *mark*: the time, and a digest of the members. The condition DisruptionTarget cannot carry the
mark, because Kubernetes resets it after two minutes.
"""
_MARK: Final = re.compile(r".*\(([0-9]{1,12}-[0-9a-f]{16})\)")

RUNTIME_LABEL: Final = "runtime"
"""The label of kruntimes' Runtime Pods, which are the candidates for Runs."""

_DEFAULT_GRACE_SECONDS: Final = 30
_STAGE_OF_PHASE: Final = {
    "": Stage.PENDING,
    "Pending": Stage.PENDING,
    "Succeeded": Stage.TERMINAL,
    "Failed": Stage.TERMINAL,
}


class Routing(Frozen):
    """The Pod-specific part of an item's status: which scheduler places the Pod and when, and what holds it up."""

    scheduler: str
    gates: tuple[str, ...] = ()
    """The names of the scheduling gates."""
    is_runtime: bool = False
    """Whether the Pod has RUNTIME_LABEL."""
    made_claims: tuple[tuple[str, str], ...] = ()
    """(entry of `spec.resourceClaims`, claim that was created from its template). "" means that none is needed."""
    extended_claim: str = ""
    """The claim for extended resources that the status names."""
    allocates: bool = True
    """False if the Pod is this server's, and the server may not allocate devices."""
    holds_devices: bool = False
    """Whether this server allocates the Pod's devices, so that a hold of the Pod covers them."""
    is_ours: bool = False
    """Whether the Pod names this server. If not, its nomination counts as in kube-scheduler: on its Node alone."""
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
    Pods off the freed capacity with the preemptor's hold.
    """
    stated = needs_of(item).tolerations
    return (*stated, IGNORES_PREEMPTING) if routing_of(item).is_ours else stated


def item_of(pod: Pod, *, before: Item | None = None, schedulers: Container[str] = ()) -> Item:
    """Translate a Pod. `before` is its previous version, if any, and `schedulers` are the names of this server."""
    metadata = pod.metadata
    spec = pod.spec or PodSpec()
    status = pod.status or PodStatus()
    needs = parse_pod(spec, metadata, status)
    node = spec.node_name or ""
    phase = status.phase or ""
    stage = _stage(phase, assigned=bool(node))
    group_name = _group(spec)
    labels = metadata.labels or {}
    owners = owners_of(metadata)
    if before is not None and before.spec == needs:
        needs = needs_of(before)  # one copy serves all versions of a Pod
    message, conditions = _scheduling_status(pod, status, stage)
    is_terminating = metadata.deletion_timestamp is not None
    ended = _ended_outside_job(status, stage, owners)
    owner_uid = owner_uid_of(metadata) if group_name else ""  # only gangs need it
    resizing_from = _resizing_from(spec, metadata, status) if stage is Stage.ACTIVE else None
    if resizing_from is not None:
        # For a running Pod, the only condition that Berth writes is the one about its deferred resize.
        conditions = resize_evaluation(status)
    eviction_mark = _eviction_mark(status.conditions) if group_name and node and status.conditions else ""
    return Item(
        uid=metadata.uid,
        kind=POD,
        namespace=_shared_text(metadata.namespace),
        name=metadata.name,
        version=metadata.version,
        pool=NODES,
        requests=needs.requests,
        tally=needs.tally,  # for scores: cpu and memory, with defaults for missing requests
        labels=_shared_labels(tuple(sorted(labels.items()))),
        stage=stage,
        spec=needs,
        status=_routing(needs, metadata, status, schedulers),
        phase=_shared_text(phase),
        priority=needs.priority,
        arrival=micros(metadata.creation_timestamp) or 0,
        terminating=is_terminating,
        assigned_name=_shared_text(node),
        group=group_name,
        terms=needs.terms,
        nominated=_shared_text(status.nominated_node_name or ""),
        message=message,
        conditions=conditions,
        generation=metadata.generation,
        max_run_time=_max_run_time(spec),
        started=micros(status.start_time),
        ended=ended,
        owners=owners,
        owner_uid=owner_uid,
        had_its_turn=is_admitted_by_kueue(labels),  # it has waited in Kueue's queue already
        gone_by=micros(metadata.deletion_timestamp),  # that time is the end of the grace period
        grace_seconds=_grace_seconds(pod.metadata, spec),
        resizing_from=resizing_from,
        unready=_is_unready(status.conditions or ()),
        eviction_mark=eviction_mark,
    )


def _ended_outside_job(status: PodStatus, stage: Stage, owners: Sequence[str]) -> int | None:
    """Return when a Pod has ended. None if it has not, or if it belongs to a Job.

    The time tells one run of a gang from the next. For the Pods of a Job, the Job itself does that.
    """
    if stage is not Stage.TERMINAL or (owners and direct_owner(owners).startswith(f"{JOB}/")):
        return None
    return _ended(status)


def _scheduling_status(pod: Pod, status: PodStatus, stage: Stage) -> tuple[str, bytes]:
    """Return the message of a pending Pod's failed attempt, and the Pod's conditions as the API server sent them."""
    scheduled = pod_scheduled(status) if stage is Stage.PENDING else None
    if scheduled is None:
        return "", b""
    message = scheduled.message if scheduled.status == "False" else ""
    return message or "", pod.raw_conditions()


def _stage(phase: str, *, assigned: bool) -> Stage:
    """Return the stage for a phase. A bound Pod is active, and so uses capacity, until it has ended."""
    stage = _STAGE_OF_PHASE.get(phase, Stage.ACTIVE if assigned else Stage.UNKNOWN)
    return Stage.ACTIVE if assigned and stage is Stage.PENDING else stage


def _ended(status: PodStatus) -> int | None:
    """Return when a finished Pod stopped being Ready, which is when its containers ended. None if that is unknown."""
    for condition in status.conditions or ():
        if condition.type == "Ready" and condition.status != TRUE:
            return micros(condition.last_transition_time)
    return None


def _max_run_time(spec: PodSpec) -> int | None:
    """Return activeDeadlineSeconds if it is in the range that an API server accepts."""
    seconds = spec.active_deadline_seconds
    return seconds if type(seconds) is int and 0 < seconds < 2**31 else None


def _grace_seconds(metadata: PodMeta, spec: PodSpec) -> int:
    """Return the Pod's grace period, or the one that its deletion has set instead."""
    seconds = metadata.deletion_grace_period_seconds
    if seconds is None:
        seconds = spec.termination_grace_period_seconds
    return min(max(seconds, 0), 2**31) if type(seconds) is int else _DEFAULT_GRACE_SECONDS


def _resizing_from(spec: PodSpec, metadata: PodMeta, status: PodStatus) -> Requests | None:
    """Return the requests that the kubelet has granted, if it defers the resize in the current spec, or else None."""
    for condition in status.conditions or ():
        is_deferred = condition.type == RESIZE_PENDING and condition.reason == "Deferred"
        if is_deferred and metadata.deletion_timestamp is None:
            if 0 < (condition.observed_generation or 0) < (metadata.generation or 0):
                return None  # the condition is about an earlier spec
            # Parse the Pod as if the resize were infeasible. The spec then does not count, which leaves the status.
            granted = structs.replace(status, conditions=[PodCondition(RESIZE_PENDING, reason=INFEASIBLE)])
            return parse_pod(spec, metadata, granted).requests
    return None


def _is_unready(conditions: Iterable[PodCondition]) -> bool:
    """Whether the condition Ready is present and not True. Only a Pod from a file runs without that condition."""
    for condition in conditions:
        if condition.type == "Ready":
            return condition.status != TRUE
    return False


def _routing(needs: PodNeeds, metadata: PodMeta, status: PodStatus, schedulers: Container[str]) -> Routing:
    is_runtime = bool((metadata.labels or {}).get(RUNTIME_LABEL))
    routing = _shared_routing(needs.scheduler_name, needs.gates, is_runtime, needs.scheduler_name in schedulers)
    # The Pod's own status has a reason, such as OutOfcpu, only if the failure is not that of a container.
    if status.phase == "Failed" and status.reason and status.reason != "DeadlineExceeded":
        routing = replace(routing, failed_by_node=True)
    routing = _with_troubles(routing, metadata, status)
    if metadata.annotations and (cost := metadata.annotations.get("controller.kubernetes.io/pod-deletion-cost")):
        routing = replace(routing, deletion_cost=integer(cost) or 0)
    # Only the explanation of a Pod that has not started mentions the defaults of a LimitRange.
    if status.phase != "Running" and (annotation := (metadata.annotations or {}).get(LIMIT_RANGER)):
        routing = replace(routing, defaulted=_defaulted(shortened(annotation)))
    return _with_made_claims(routing, status)


def _with_troubles(routing: Routing, metadata: PodMeta, status: PodStatus) -> Routing:
    """Add what explanations say about a Pod that is unready, has restarted or is being deleted."""
    obstacles = _obstacles_if_in_trouble(status)
    if (stall := _stall(status, obstacles)) or obstacles:
        routing = replace(routing, stall=stall, obstacles=obstacles)
    if status.phase == "Running" and (restarts := restarts_of(status)):
        routing = replace(routing, restarts=restarts)
    if metadata.deletion_timestamp and (deletion := deletion_of(metadata.finalizers)):
        routing = replace(routing, deletion=deletion)
    return routing


def _obstacles_if_in_trouble(status: PodStatus) -> tuple[Stall, ...]:
    """Return what keeps a Pod from being ready. Most Pods are fine, and skip that search."""
    is_fine = status.phase == "Succeeded" or (status.phase == "Running" and not _is_unready(status.conditions or ()))
    has_reports = status.container_statuses or status.init_container_statuses or status.phase == "Running"
    return obstacles_of(status) if has_reports and not is_fine else ()


def _with_made_claims(routing: Routing, status: PodStatus) -> Routing:
    """Add the names of the ResourceClaims that were generated for the Pod."""
    made = status.resource_claim_statuses
    extended = status.extended_resource_claim_status
    if not made and extended is None:
        return routing
    made_claims = tuple((entry.name, entry.resource_claim_name or "") for entry in made or ())
    extended_claim = "" if extended is None else extended.resource_claim_name or ""
    return replace(routing, made_claims=made_claims, extended_claim=extended_claim)


def _defaulted(annotation: str) -> frozenset[str]:
    """Return the resources whose request a LimitRange has set in any container."""
    return frozenset(default.resource for default in defaulted_resources(annotation) if default.part == "requests")


def _stall(status: PodStatus, obstacles: tuple[Stall, ...]) -> Stall | None:
    """Return what the kubelet reports about a Pod that has not started, has failed, or waits for a resize."""
    if status.phase == "Running":
        for condition in status.conditions or ():
            if condition.type == RESIZE_PENDING and condition.status == TRUE:
                return Stall(condition.reason or RESIZE_PENDING, message=shortened(condition.message))
        return None
    if status.phase == "Failed" and status.reason:
        return Stall(shortened(status.reason), message=shortened(status.message))
    return obstacles[0] if obstacles and status.phase == "Pending" else None


def _group(spec: PodSpec) -> str | None:
    """Return the name of the Pod's PodGroup, or None."""
    name = spec.scheduling_group.get("podGroupName") if isinstance(spec.scheduling_group, dict) else None
    return name if isinstance(name, str) and name else None


# Thousands of Pods have equal values, so intern them. The caches are bounded, so that unused values are freed.


@lru_cache(maxsize=8192)
def _shared_text(text: str) -> str:
    return text


@lru_cache(maxsize=8192)
def _shared_labels(labels: tuple[tuple[str, str], ...]) -> dict[str, str]:
    return dict(labels)


@lru_cache(maxsize=1024)
def _shared_routing(scheduler: str, gates: tuple[str, ...], is_runtime: bool, is_ours: bool) -> Routing:  # noqa: FBT001
    return Routing(scheduler, gates, is_runtime, is_ours=is_ours)


def _eviction_mark(conditions: Iterable[PodCondition]) -> str:
    """Return the mark that `writes.eviction` has written, or "" if there is none."""
    for condition in conditions:
        is_marked = condition.type == GROUP_EVICTION and condition.status == TRUE
        if is_marked and (mark := _MARK.fullmatch(condition.message or "")):
            return mark[1]
    return ""
