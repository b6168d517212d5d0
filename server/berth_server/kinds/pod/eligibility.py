"""Decides whether a Pod is eligible for scheduling, and returns the reason if it is not. Pure.

The checks run in this order: permanent conditions, the Pod's scheduler, temporary conditions.
"""

from dataclasses import dataclass, replace
from typing import Final

from berth_server.framework.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    Member,
    Settled,
    Violation,
)
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.faults import InvalidSpec, UnsupportedField, shown
from berth_server.objects.item import Item, Stage

_RUNTIME_POD: Final = (
    "Berth does not schedule Pods with the label runtime, which marks the Runtime Pods of kruntimes: "
    "remove the label, or set kinds.pod.runtimePods to true in Berth's configuration"
)


@dataclass(frozen=True, slots=True)
class Ownership:
    """Selects the Pods that this server schedules.

    Attributes:
        schedulers: The values of spec.schedulerName that the server handles. If empty, the server only reads Pods.
        runtime_pods: Whether the server also schedules kruntimes' Runtime Pods, which have the label `runtime`.
        extended: Other schedulers that apply rules unknown to Berth. Results for their Pods include a caveat.
        allocates_devices: Whether the server allocates devices to its Pods.
    """

    schedulers: frozenset[str] = frozenset()
    runtime_pods: bool = False
    extended: frozenset[str] = frozenset()
    allocates_devices: bool = True


def ineligibility(item: Item, claims: Ownership) -> Ineligibility | None:
    """See Kind."""
    return settled(item) or _not_ours(item, claims) or _gated(item) or _member(item)


def settled(item: Item) -> Settled | None:
    """See Kind. The Pod's scheduler is ignored, so that a dry run works for any Pod."""
    fault = needs_of(item).fault
    if item.stage is Stage.TERMINAL:
        return Ineligible(IneligibleReason.TERMINAL, detail=f"status.phase is {item.phase}")
    if item.assigned:
        return AlreadyAssigned(CandidateRef(item.assigned_name))
    if item.terminating:
        return Ineligible(IneligibleReason.TERMINATING, detail="it has a deletionTimestamp")
    if item.stage is Stage.UNKNOWN:
        detail = f"status.phase: a Pod without a Node can't have the value {shown(item.phase)}"
        return Ineligible(IneligibleReason.UNSUPPORTED_FIELD, detail=detail)
    if isinstance(fault, UnsupportedField):
        return Ineligible(IneligibleReason.UNSUPPORTED_FIELD, detail=fault.message)
    if isinstance(fault, InvalidSpec):
        return Invalid((Violation(fault.reason, fault.path, fault.message),))
    return None


def is_queued(item: Item, claims: Ownership) -> bool:
    """See Kind. A Pod is queued only when its last gate is removed, and its claims are created from their templates."""
    return (
        item.stage is Stage.PENDING
        and not item.assigned
        and not item.terminating
        and _not_ours(item, claims) is None
        and not routing_of(item).gates
        and not _awaits_claims(item)
    )


def with_ownership(item: Item, claims: Ownership) -> Item:
    """Record on a Pod that may need devices whether this server allocates them."""
    needs = needs_of(item)
    if not (needs.resource_claims or needs.extended) or _not_ours(item, claims) is not None:
        return item
    allocates = claims.allocates_devices
    return replace(item, status=replace(routing_of(item), allocates=allocates, holds_devices=allocates))


def is_ours(item: Item, claims: Ownership) -> bool:
    """See Kind."""
    return _not_ours(item, claims) is None


def declined(item: Item, claims: Ownership) -> tuple[str, str] | None:
    """See Kind. No other scheduler takes a Pod that names this one, so its status must explain the wait."""
    routing = routing_of(item)
    if not routing.is_runtime or claims.runtime_pods or routing.scheduler not in claims.schedulers:
        return None
    waits = item.stage is Stage.PENDING and not item.terminating and not routing.gates
    return ("RuntimePod", _RUNTIME_POD) if waits else None


def _not_ours(item: Item, claims: Ownership) -> Ineligible | None:
    routing = routing_of(item)
    # A server that only reads Pods has no scheduler name. A Pod that names a non-default scheduler may still be meant
    # for this server, so the message points to the configuration.
    if not claims.schedulers and routing.scheduler != "default-scheduler":
        detail = f"it names scheduler {routing.scheduler}, and this server only reads Pods (see kinds.pod)"
    elif routing.scheduler not in claims.schedulers:
        detail = f"scheduled by {routing.scheduler}"
        return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail, scheduler=routing.scheduler)
    elif routing.is_runtime and not claims.runtime_pods:
        detail = "this server does not schedule Pods with the label runtime (see kinds.pod in its configuration)"
    else:
        return None
    return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail)


def _awaits_claims(item: Item) -> bool:
    """Whether the controller manager has yet to create a claim. Until then, no condition must alert an autoscaler."""
    entries, routing = needs_of(item).resource_claims, routing_of(item)
    if not entries or item.group is not None or not routing.allocates:
        return False
    return any(each.template and each.name not in dict(routing.made_claims) for each in entries)


def _gated(item: Item) -> Ineligible | None:
    gates = routing_of(item).gates
    if not gates:
        return None
    return Ineligible(IneligibleReason.SCHEDULING_GATED, detail=f"spec.schedulingGates has {', '.join(gates)}")


def _member(item: Item) -> Member | None:
    return None if item.group is None else Member(item.group)
