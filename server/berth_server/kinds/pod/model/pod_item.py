"""Translates a Pod to an Item, so that the rest of the scheduler does not depend on the Pod API.

The requirements in the Pod's spec become a `PodNeeds` in `Item.spec`. Anything else that only Pods have becomes a
`Routing` in `Item.status`. `item_of` runs for every version of every Pod, so it skips what a Pod does not need.
"""

from collections.abc import Container, Iterable, Sequence
from functools import lru_cache
from typing import Final

from msgspec import structs

from berth_server.kinds.pod.model.neighbours import is_admitted_by_kueue
from berth_server.kinds.pod.model.objects import (
    RESIZE_PENDING,
    Pod,
    PodCondition,
    PodSpec,
    PodStatus,
    pod_scheduled,
    resize_evaluation,
)
from berth_server.kinds.pod.model.owners import owner_uid_of, owners_of
from berth_server.kinds.pod.model.pod import build_routing, is_unready
from berth_server.kinds.pod.model.pod_requests import INFEASIBLE
from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.spec_cache import parse_pod
from berth_server.objects.candidate import NODES, POD
from berth_server.objects.conditions import TRUE
from berth_server.objects.gang_owners import JOB
from berth_server.objects.item import Item, Requests, Stage, intern_text
from berth_server.objects.stored_texts import GROUP_EVICTION, mark_in
from berth_server.objects.timestamps import micros
from berth_server.objects.workload import direct_owner

_DEFAULT_GRACE_SECONDS: Final = 30
_INT32_LIMIT: Final = 2**31


def item_of(
    pod: Pod, *, before: Item | None = None, schedulers: Container[str] = (), has_extender: bool = False
) -> Item:
    """Translate a Pod. `before` is its previous version, if any, and `schedulers` are the names of this server."""
    metadata = pod.metadata
    spec = pod.spec or PodSpec()
    status = pod.status or PodStatus()
    labels = metadata.labels or {}
    owners = owners_of(metadata)
    node_name = spec.node_name or ""
    phase = status.phase or ""
    stage = _stage_of_phase(phase, is_bound=bool(node_name))

    needs = parse_pod(spec, metadata, status)
    if before is not None and before.spec == needs:
        needs = needs_of(before)  # one copy serves all versions of a Pod

    # Berth writes one condition on a Pod: PodScheduled while it is pending, and later the one about a deferred resize.
    message, conditions = _scheduling_message_and_condition(pod, status, stage)
    resizing_from = _requests_before_deferred_resize(spec, metadata, status) if stage is Stage.ACTIVE else None
    if resizing_from is not None:
        conditions = resize_evaluation(status)

    # Only the members of a group need the UID of their owner, and only they can have an eviction mark.
    group_name = _pod_group_name(spec)
    owner_uid = owner_uid_of(metadata) if group_name else ""
    eviction_mark = ""
    if group_name and node_name and status.conditions:
        eviction_mark = _read_eviction_mark(status.conditions)

    return Item(
        uid=metadata.uid,
        kind=POD,
        namespace=intern_text(metadata.namespace),
        name=metadata.name,
        version=metadata.version,
        pool=NODES,
        requests=needs.requests,
        tally=needs.tally,  # for scores: cpu and memory, with defaults for missing requests
        labels=_intern_labels(tuple(sorted(labels.items()))),
        stage=stage,
        spec=needs,
        status=build_routing(needs, metadata, pod.spec, status, schedulers, has_extender=has_extender),
        phase=intern_text(phase),
        priority=needs.priority,
        arrival=micros(metadata.creation_timestamp) or 0,
        terminating=metadata.deletion_timestamp is not None,
        assigned_name=intern_text(node_name),
        group=group_name,
        effects=needs.effects,
        nominated=intern_text(status.nominated_node_name or ""),
        message=message,
        conditions=conditions,
        generation=metadata.generation,
        max_run_time=_max_run_time(spec),
        started=micros(status.start_time),
        ended=_end_time_outside_job(status, stage, owners),
        owners=owners,
        owner_uid=owner_uid,
        is_admitted_by_other_queue=is_admitted_by_kueue(labels),  # it has waited in Kueue's queue already
        gone_by=micros(metadata.deletion_timestamp),  # that time is the end of the grace period
        grace_seconds=_grace_seconds(metadata, spec),
        resizing_from=resizing_from,
        unready=is_unready(status.conditions or ()),
        eviction_mark=eviction_mark,
    )


def _stage_of_phase(phase: str, *, is_bound: bool) -> Stage:
    """Return the stage of a Pod. A bound Pod is active, and so uses capacity, until it has ended."""
    if phase in {"Succeeded", "Failed"}:
        return Stage.TERMINAL
    if is_bound:
        return Stage.ACTIVE
    if phase in {"", "Pending"}:
        return Stage.PENDING
    return Stage.UNKNOWN


def _scheduling_message_and_condition(pod: Pod, status: PodStatus, stage: Stage) -> tuple[str, bytes]:
    """Return the message of a pending Pod's failed attempt, and its condition PodScheduled in a JSON list."""
    if stage is not Stage.PENDING:
        return "", b""
    scheduled = pod_scheduled(status)
    if scheduled is None:
        return "", b""
    if scheduled.status == "False" and scheduled.message:
        return scheduled.message, pod.raw_conditions()
    return "", pod.raw_conditions()


def _requests_before_deferred_resize(spec: PodSpec, metadata: PodMeta, status: PodStatus) -> Requests | None:
    """Return the requests that the kubelet has granted, if it defers the resize in the current spec, or else None."""
    if metadata.deletion_timestamp is not None:
        return None
    for condition in status.conditions or ():
        if condition.type != RESIZE_PENDING or condition.reason != "Deferred":
            continue
        observed_generation = condition.observed_generation or 0
        is_about_earlier_spec = 0 < observed_generation < (metadata.generation or 0)
        if is_about_earlier_spec:
            return None
        # If a resize is infeasible, only the amounts in the status count. Those are the granted ones.
        as_if_infeasible = structs.replace(status, conditions=[PodCondition(RESIZE_PENDING, reason=INFEASIBLE)])
        return parse_pod(spec, metadata, as_if_infeasible).requests
    return None


def _pod_group_name(spec: PodSpec) -> str | None:
    if not isinstance(spec.scheduling_group, dict):
        return None
    name = spec.scheduling_group.get("podGroupName")
    return name if isinstance(name, str) and name else None


def _read_eviction_mark(conditions: Iterable[PodCondition]) -> str:
    """Return the mark that `writes.eviction` has written, or "" if there is none."""
    for condition in conditions:
        if condition.type == GROUP_EVICTION and condition.status == TRUE:
            return mark_in(condition.message or "")
    return ""


def _max_run_time(spec: PodSpec) -> int | None:
    """Return activeDeadlineSeconds if it is in the range that an API server accepts."""
    seconds = spec.active_deadline_seconds
    if type(seconds) is int and 0 < seconds < _INT32_LIMIT:
        return seconds
    return None


def _end_time_outside_job(status: PodStatus, stage: Stage, owners: Sequence[str]) -> int | None:
    """Return when a Pod has ended. Return None if it has not, if the time is unknown, or if it belongs to a Job.

    The time tells one run of a gang from the next. For the Pods of a Job, the Job itself does that.
    """
    if stage is not Stage.TERMINAL:
        return None
    if owners and direct_owner(owners).startswith(f"{JOB}/"):
        return None
    # A Pod stops being Ready when its containers end.
    for condition in status.conditions or ():
        if condition.type == "Ready" and condition.status != TRUE:
            return micros(condition.last_transition_time)
    return None


def _grace_seconds(metadata: PodMeta, spec: PodSpec) -> int:
    """Return the Pod's grace period, or the one that its deletion has set instead."""
    seconds = metadata.deletion_grace_period_seconds
    if seconds is None:
        seconds = spec.termination_grace_period_seconds
    if type(seconds) is not int:
        return _DEFAULT_GRACE_SECONDS
    return min(max(seconds, 0), _INT32_LIMIT)


@lru_cache(maxsize=8192)
def _intern_labels(labels: tuple[tuple[str, str], ...]) -> dict[str, str]:
    """Like `intern_text`, for the labels that replicas have in common."""
    return dict(labels)
