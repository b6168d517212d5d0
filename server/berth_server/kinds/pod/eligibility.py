"""Implements `KindEligibility` for Pods: whose Pod it is, and whether this server may schedule it now.

The checks run in this order:

1. The Pod's own state: it has ended, is bound, is being deleted, or has an invalid spec.
2. The Pod's scheduler. A Pod is "ours" if this server schedules it: see `Ownership`.
3. Scheduling gates, and membership of a group. A member is placed only together with its group.

`needs_of` returns a Pod's parsed spec. `routing_of` returns its `Item.status`: its scheduler, its gates and what Berth
reads of its status. Despite the name, that is not the admission policy that gives new Pods a scheduler (`Router`).
A Pod may also have a constraint that Berth cannot evaluate, which `caveats` finds.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

import msgspec
from typing_extensions import override

from berth.manifests.gangs import LABEL, LABEL_IS_IGNORED
from berth_server.framework.kind import DomainUsage, Kind, KindEligibility
from berth_server.framework.profile import Profile
from berth_server.kinds.pod.caveats import blocking_caveats, caveats
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, MEMORY
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.default_spread import spread_caveats
from berth_server.kinds.pod.router import Router
from berth_server.objects.candidate import POD, CandidateRef
from berth_server.objects.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    LastingIneligibility,
    Member,
    Violation,
)
from berth_server.objects.faults import InvalidSpec, UnsupportedField, shown
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.state.view import View

_UNSTARTED_PHASES: Final = ("", "Pending")


_RUNTIME_POD: Final = (
    "Berth does not schedule Pods with the label runtime, which marks the Runtime Pods of kruntimes: "
    "remove the label, or set kinds.pod.runtimePods to true in Berth's configuration"
)


class Ownership(Frozen):
    """Selects the Pods that this server schedules.

    Attributes:
        schedulers: The values of spec.schedulerName that the server handles. If empty, the server only reads Pods.
        runtime_pods: Whether the server also schedules kruntimes' Runtime Pods, which have the label `runtime`.
        extended: Other schedulers that apply rules unknown to Berth. Results for their Pods include a caveat.
        allocates_devices: Whether the server allocates devices to its Pods.
        unsupported: For each scheduler name, the parts of its profile that Berth cannot run. They are caveats.
        managed_resources: As in `ProfileConfig`.
        accepts_split: Whether the server places Pods that declare a gang which it cannot honour.
        router: Predicts which new Pods the routing policy gives one of `schedulers`.
        has_extender: Whether other schedulers can ask this server about their Pods, as their extender.
    """

    schedulers: frozenset[str] = frozenset()
    runtime_pods: bool = False
    extended: frozenset[str] = frozenset()
    allocates_devices: bool = True
    unsupported: Mapping[str, Sequence[str]] = msgspec.field(default_factory=dict)
    accepts_split: bool = False
    router: Router = msgspec.field(default_factory=Router)
    has_extender: bool = False
    managed_resources: frozenset[tuple[str, str]] = frozenset()


class PodEligibility(KindEligibility):
    """Which Pods are scheduled, and when."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership

    @override
    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:
        """Return the first reason why the Pod may not be scheduled on its own now, or None if it may."""
        return (
            self.lasting_ineligibility(item)
            or _why_not_ours(item, self._ownership)
            or _check_gates(item)
            or _check_group(item)
        )

    @override
    def lasting_ineligibility(self, item: Item) -> LastingIneligibility | None:
        """Return what in the Pod's own state rules out placing it, or None if nothing does.

        The Pod's scheduler is ignored, so that a dry run works for any Pod.
        """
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

    @override
    def is_queued(self, item: Item) -> bool:
        """A Pod is queued only when its last gate is removed, and its claims are created from their templates."""
        return (
            item.stage is Stage.PENDING
            and not item.assigned
            and not item.terminating
            and _why_not_ours(item, self._ownership) is None
            and not routing_of(item).gates
            and not _awaits_claims(item)
        )

    @override
    def is_ours(self, item: Item) -> bool:
        """Whether `Ownership` selects the Pod, by its scheduler name and its label `runtime`."""
        return _why_not_ours(item, self._ownership) is None

    @override
    def next_scheduler(self, item: Item) -> str:
        """Return the scheduler that a replacement of this Pod would get from the routing policy."""
        return self._ownership.router.scheduler_of(item.scheduler, item.namespace, item.priority, item.labels)

    @override
    def is_exempt(self, item: Item) -> bool:
        """Whether the routing policy leaves the Pod to kube-scheduler on purpose, as in kube-system."""
        return self._ownership.router.is_exempt(item.scheduler, item.namespace, item.priority)

    @override
    def is_independent(self, item: Item) -> bool:
        """Whether the Pod's place stays valid wherever later Pods go.

        Two rules make it depend on them. A required affinity term is waived for the first Pod that matches it, so a
        later match elsewhere can end the waiver. And a later Pod can raise the skew of a spread constraint.
        """
        needs = needs_of(item)
        return not (needs.affinities.required or needs.spreads)

    @override
    def domain_usages(self, item: Item) -> Sequence[DomainUsage]:
        """Return the Pod's cpu and memory as NodeResourcesFit scores them, with defaults for missing requests."""
        millicores, memory_bytes = needs_of(item).asked.assumed
        # ASSUMED_CPU and ASSUMED_MEMORY name the tallies in which a Node sums these amounts for its Pods.
        return DomainUsage(CPU, ASSUMED_CPU, millicores), DomainUsage(MEMORY, ASSUMED_MEMORY, memory_bytes)

    @override
    def caveats(self, item: Item, view: View, profile: Profile) -> Sequence[str]:
        pod = profile.with_defaults(item, view)  # adds rules such as the profile's default spread constraints
        return (
            *caveats(pod, view),
            *spread_caveats(pod, view),
            *self._gang_caveats(pod),
            *self._profile_caveats(pod),
        )

    def _gang_caveats(self, pod: Item) -> list[str]:
        """Return a caveat if the Pod has Berth's gang label, but goes to a scheduler that ignores the label."""
        has_gang_label = pod.declaration is not None and pod.declaration.source == LABEL
        return [LABEL_IS_IGNORED] if has_gang_label and not self.is_ours(pod) else []

    def _profile_caveats(self, pod: Item) -> list[str]:
        """Return a caveat for each part of a scheduler's profile that Berth cannot run."""
        scheduler = pod.scheduler
        parts = [part for part in self._ownership.unsupported.get(scheduler, ()) if not self._is_exempt(pod, part)]
        if scheduler in self._ownership.extended:
            parts.append("Extenders")
        return [f"{part} (of {scheduler})" for part in parts]

    def _is_exempt(self, pod: Item, part: str) -> bool:
        managed = {resource for extender, resource in self._ownership.managed_resources if extender == part}
        return bool(managed) and managed.isdisjoint(dict(pod.requests))

    @override
    def blocking_caveats(self, item: Item, view: View, profile: Profile) -> Sequence[str]:
        return blocking_caveats(profile.with_defaults(item, view), view)

    @override
    def is_unstarted(self, item: Item) -> bool:
        """Whether the Pod is bound, but its kubelet has not started it."""
        return item.assigned and item.phase in _UNSTARTED_PHASES

    @override
    def can_evict(self, item: Item) -> bool:
        """Return False for the mirror of a static Pod, whose owner is its Node.

        Deleting the mirror frees nothing, because the kubelet keeps the Pod running.
        """
        return not any(owner.startswith("Node/") for owner in item.owners)


def _why_not_ours(item: Item, ownership: Ownership) -> Ineligible | None:
    """Return why this server is not the Pod's scheduler, or None if it is."""
    status = routing_of(item)
    # A server that only reads Pods has no scheduler name. A Pod that names a non-default scheduler may still be meant
    # for this server, so the message points to the configuration.
    if not ownership.schedulers and status.scheduler != "default-scheduler":
        detail = f"it names scheduler {status.scheduler}, and this server only reads Pods (see kinds.pod)"
        return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail)
    if status.scheduler not in ownership.schedulers:
        detail = f"it is left to {status.scheduler}, the scheduler in its spec.schedulerName"
        return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail, scheduler=status.scheduler)
    if status.is_runtime and not ownership.runtime_pods:
        detail = "this server does not schedule Pods with the label runtime (see kinds.pod in its configuration)"
        return Ineligible(IneligibleReason.OTHER_SCHEDULER, detail=detail)
    return None


def _awaits_claims(item: Item) -> bool:
    """Whether the Pod stays out of the queue until the controller manager has created its ResourceClaims.

    An attempt before that would mark the Pod as Unschedulable, which alerts autoscalers.
    """
    entries = needs_of(item).resource_claims
    status = routing_of(item)
    if not entries or not status.allocates:
        return False  # this server allocates no devices for the Pod
    if item.group is not None:
        return False  # a member is queued with its group, whose claims it may share
    created_claims = dict(status.made_claims)  # by the name of their entry in the Pod's spec
    return any(entry.template and entry.name not in created_claims for entry in entries)


def _check_gates(item: Item) -> Ineligible | None:
    gates = routing_of(item).gates  # the same names as `item.gates`, which is empty unless the Pod is pending
    if not gates:
        return None
    return Ineligible(IneligibleReason.SCHEDULING_GATED, detail=f"spec.schedulingGates has {', '.join(gates)}")


def _check_group(item: Item) -> Member | None:
    return None if item.group is None else Member(item.group)


# --- whose Pod it is ----------------------------------------------------------------------------------------------


def is_foreign_and_pending(item: Item, kind: Kind) -> bool:
    """Whether the item is a pending Pod that another scheduler would place as soon as it fits."""
    if item.kind != POD or item.scheduler in kind.schedulers:
        return False
    if item.gates or kind.eligibility.lasting_ineligibility(item):
        return False  # no scheduler places it now: it is gated, bound, ended, being deleted or invalid
    # A scheduler with another name may not exist. It shows that it does by reporting why the Pod waits.
    return item.scheduler == "default-scheduler" or bool(item.message)


def why_declined(item: Item, kind: Kind) -> tuple[str, str] | None:
    """Return (reason, message) for a waiting Pod that names this server but is not scheduled by it, or else None.

    That happens to a Pod with the label `runtime`. No other scheduler takes the Pod either, so its status must say why.
    """
    if not is_waiting(item) or item.gates:
        return None
    names_this_server = item.scheduler in kind.schedulers
    if names_this_server and not kind.eligibility.is_ours(item):
        return "RuntimePod", _RUNTIME_POD
    return None


def is_rejected_by_kubelet(before: Item, after: Item) -> bool:
    """Whether an update shows that a kubelet has refused a Pod of this server, with a reason such as OutOfcpu."""
    if after.kind != POD:
        return False
    status = routing_of(after)
    names_this_server = status.is_ours  # recorded in the Pod, so no `Ownership` is needed
    # A Pod that was running already has been evicted by its kubelet, not refused.
    return names_this_server and status.failed_by_node and before.phase in _UNSTARTED_PHASES


def with_ownership(item: Item, ownership: Ownership) -> Item:
    """Record in the Pod whether this server allocates devices. Only our Pods that may need devices are changed."""
    if not needs_of(item).may_need_devices:
        return item
    if _why_not_ours(item, ownership) is not None:
        return item

    # If the server allocates the devices, the waiting Pod's kept place covers them too.
    allocates = ownership.allocates_devices
    status = replace(routing_of(item), allocates=allocates, keeps_devices=allocates)
    return replace(item, status=status)


def with_routing(copy: Item, ownership: Ownership) -> Item:
    """Return a simulation's copy of a Pod, with this server as its scheduler if the routing policy would set that.

    For example, a running Pod of default-scheduler is drained after routing was switched on. Berth gets the
    replacement.
    """
    scheduler = PodEligibility(ownership).next_scheduler(copy)
    if scheduler == copy.scheduler:
        return copy
    needs = replace(needs_of(copy), scheduler_name=scheduler)
    if copy.declaration is not None:
        needs = replace(needs, caveats=(*needs.caveats, "Gang (it forms only when its Pods are created again)"))
    status = replace(routing_of(copy), scheduler=scheduler, is_ours=True, ignores_standings=False)
    return with_ownership(replace(copy, spec=needs, status=status), ownership)
