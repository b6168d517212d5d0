"""What preemption needs to know about Pods: when it might help, disruption budgets, and which Pods block others."""

from collections.abc import Collection, Sequence
from typing import Any, ClassVar, Final

import msgspec
from typing_extensions import override

from berth_server.framework.kind import KindPreemption
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim, needs_of
from berth_server.kinds.pod.model.taints import NO_SCHEDULE, PREEMPTING, Taint, tolerated
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.related import NAMESPACE, TERMINATING
from berth_server.objects.budget import BUDGET, Budget
from berth_server.objects.candidate import Candidate
from berth_server.objects.faults import Faults
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related
from berth_server.objects.resources import Resource
from berth_server.objects.selectors import NOTHING, compile_selector
from berth_server.objects.writes import PatchObject
from berth_server.state.cluster import ClusterState
from berth_server.state.view import View
from berth_server.state.view_sources import Departed

_RESOLVABLE: Final = frozenset(reason for plugin in PLUGINS for reason in getattr(plugin, "RESOLVABLE", ()))


class PodPreemption(KindPreemption):
    """Pods preempt unless their policy is Never, and are evicted by deletion."""

    def __init__(self, schedulers: Collection[str]) -> None:
        # The value tells this server's taints from those of another Berth. It has the syntax of a label's value.
        self._taint = Taint(PREEMPTING, min(schedulers, default="")[:63].rstrip("-."), NO_SCHEDULE)

    @override
    def preempts(self, item: Item) -> bool:
        return needs_of(item).preempts

    @override
    def is_doomed(self, item: Item, state: ClusterState) -> bool:
        namespace = state.related.get((item.kind, NAMESPACE, "", item.namespace))
        return namespace is not None and TERMINATING in namespace.value

    @override
    def can_evict(self, item: Item) -> bool:
        """Deleting the mirror of a static Pod frees nothing, because the kubelet keeps the Pod running."""
        return not any(owner.startswith("Node/") for owner in item.owners)

    @override
    def allows_resize(self, candidate: Candidate) -> bool:
        return facts_of(candidate).resize_preemption

    @override
    def is_tied(self, item: Item) -> bool:
        return any(owner.startswith("DaemonSet/") for owner in item.owners)

    @override
    def is_replaced_at_once(self, item: Item) -> bool:
        """A StatefulSet waits for the Pod to go, a Job backs off, and new claims take a while."""
        needs = needs_of(item)
        is_replica = any(owner.startswith(("ReplicaSet/", "ReplicationController/")) for owner in item.owners)
        return is_replica and not (needs.resource_claims or needs.ephemeral)

    @override
    def departed(self, pending: Item, state: ClusterState) -> Departed:
        """The controller manager frees the devices of a Pod that has ended, and detaches its volumes."""
        needs = needs_of(pending)
        if not (needs.resource_claims or needs.extended):
            return frozenset() if any(isinstance(term, ClaimUse | NewClaim) for term in pending.terms) else None
        consumers = (user for claim in state.indexes.get(DeviceIndex).claims.values() for user in claim.consumers)
        pods = {consumer.uid for consumer in consumers if consumer.resource == "pods"}
        return frozenset(uid for uid in pods if uid not in state.items or state.items[uid].stage is Stage.TERMINAL)

    @override
    def tainting(self, candidate: Candidate, *, present: bool) -> PatchObject | None:
        """A Node can have only one taint with the key. That of another Berth serves too, and is left to its owner."""
        facts = facts_of(candidate)
        is_needed = all(taint.key != PREEMPTING for taint in facts.taints) if present else self._taint in facts.taints
        if not is_needed or facts.fault is not None:  # a malformed taint would be lost
            return None
        taints = [*facts.taints, self._taint] if present else [taint for taint in facts.taints if taint != self._taint]
        body = {"spec": {"taints": list(map(_json_of, taints)) or None}}
        return PatchObject(candidate.kind, "", candidate.name, candidate.uid, candidate.version, body)

    @override
    def tolerates_taint(self, item: Item) -> bool:
        return tolerated(self._taint, needs_of(item).tolerations)

    @override
    def may_block(self, placed: Item, pending: Item) -> bool:
        """Terms include host ports and volumes. A Pod that the pending one must be near is never in its way."""
        own, theirs = needs_of(pending), needs_of(placed)
        if any(term.selector.matches(placed.labels) for term in own.affinities.required):
            return False
        both_use_devices = (own.resource_claims or own.extended) and (theirs.resource_claims or theirs.extended)
        return bool(both_use_devices or (placed.terms and pending.terms) or self.blocking_keys(placed, pending))

    @override
    def blocking_keys(self, placed: Item, pending: Item) -> list[str]:
        """Return the topology keys of the anti-affinity terms and spread constraints between the two Pods.

        Namespaces are ignored, so the result can have too many keys. The filters decide.
        """
        own = needs_of(pending)
        keys = [
            term.topology_key for term in needs_of(placed).affinities.repelled if term.selector.matches(pending.labels)
        ]
        keys += [term.topology_key for term in own.affinities.repelled if term.selector.matches(placed.labels)]
        return keys + [spread.topology_key for spread in own.spreads if spread.selector.matches(placed.labels)]


def _json_of(taint: Taint) -> dict[str, str]:
    fields = {"key": taint.key, "value": taint.value, "effect": taint.effect, "timeAdded": taint.time_added}
    return {name: value for name, value in fields.items() if value}


def preemption_caveats(item: Item, view: View, reasons: Sequence[str]) -> tuple[str, ...]:
    """Return a caveat if a scheduler might evict Pods for this Pod, which the Nodes reject with `reasons`."""
    if needs_of(item).preempts and not _RESOLVABLE.isdisjoint(reasons) and view.has_lower_priority(item.priority):
        return ("DefaultPreemption (see berth preempt --dry-run)",)
    return ()


class BudgetSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a PodDisruptionBudget."""

    selector: Any = None
    unhealthy_pod_eviction_policy: str | None = None


class BudgetStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `status` of a PodDisruptionBudget."""

    observed_generation: int | None = None
    current_healthy: int | None = None
    desired_healthy: int | None = None
    disruptions_allowed: int | None = None
    disrupted_pods: dict[str, Any] | None = None


class PodDisruptionBudget(Resource, frozen=True, rename="camel"):
    """A limit on the voluntary disruptions of the Pods that it selects."""

    kind: ClassVar[str] = BUDGET
    spec: BudgetSpec | None = None
    status: BudgetStatus | None = None


BUDGETS: Final = Followed(
    Api(BUDGET, "policy", "v1", "poddisruptionbudgets"),
    PodDisruptionBudget,
    Role.RELATED,
    limitation="Berth evicts no Pods, and previews ignore PodDisruptionBudgets",
)


def budget_of(resource: PodDisruptionBudget) -> Related:
    """Translate a budget. An empty selector selects every Pod, and a missing or invalid one selects none."""
    metadata, status, faults = resource.metadata, resource.status or BudgetStatus(), Faults()
    spec = resource.spec or BudgetSpec()
    selector = None if spec.selector is None else compile_selector(spec.selector, "spec.selector", faults)
    # These two rules are the Eviction API's.
    is_outdated = 0 < (status.observed_generation or 0) < (metadata.generation or 0)
    is_healthy = 0 < (status.desired_healthy or 0) <= (status.current_healthy or 0)
    value = Budget(
        metadata.namespace,
        NOTHING if selector is None or faults.first() else selector,
        0 if is_outdated else status.disruptions_allowed or 0,
        frozenset(status.disrupted_pods or ()),
        covers_unready=spec.unhealthy_pod_eviction_policy != "AlwaysAllow" and not is_healthy,
    )
    return Related(NODES, BUDGET, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)
