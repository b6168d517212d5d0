"""What preemption needs to know about Pods. `placement.preemption` and `placement.standing` call it.

- Whether an eviction may help a pending Pod, and what follows one: `is_doomed`, `is_replaced_at_once`, `released_soon`
  and `preemption_caveats`.
- The taint that keeps other schedulers off a Node while the victims terminate: `own_taint` and `tainting`.
- Which placed Pods *block* a pending one, which means that they keep it away by something other than their requests,
  such as anti-affinity: `may_block`, `blocking_keys` and `blocking_nodes`.
- The decoding and translation of PodDisruptionBudgets: `budget_of`.
"""

from collections.abc import Collection, Sequence
from typing import Any, ClassVar, Final

import msgspec
import numpy as np

from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.affinity import TermRole
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import NO_SCHEDULE, PREEMPTING, Taint, tolerated
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.plugins.inter_pod_affinity import InterPodAffinity
from berth_server.kinds.pod.plugins.pod_topology_spread import PodTopologySpread
from berth_server.kinds.pod.related import NAMESPACE, TERMINATING
from berth_server.kinds.pod.volumes.taken_slots import VOLUME_TERMS
from berth_server.objects.budget import BUDGET, Budget
from berth_server.objects.candidate import Candidate
from berth_server.objects.faults import Faults
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related
from berth_server.objects.resources import Resource
from berth_server.objects.selectors import MAX_LABEL, NOTHING, Selector, compile_selector
from berth_server.objects.writes import PatchObject
from berth_server.state.cluster import ClusterState
from berth_server.state.view import View
from berth_server.state.view_sources import Departed

BLOCKING_FILTERS: Final = frozenset({InterPodAffinity.NAME, PodTopologySpread.NAME})
"""The filters that `blocking_keys` describes."""
_RESOLVABLE: Final = frozenset(reason for plugin in PLUGINS for reason in getattr(plugin, "RESOLVABLE", ()))
"""The reasons for a rejection that an eviction might remove, such as a host port that is in use."""


def is_doomed(item: Item, state: ClusterState) -> bool:
    """Whether a pending Pod is about to be deleted with its namespace, so that nothing may be evicted for it."""
    namespace = state.related.get((item.kind, NAMESPACE, "", item.namespace))  # "": a Namespace is cluster-scoped
    # The stored value has the Namespace's labels, and the key TERMINATING while it is being deleted.
    return namespace is not None and TERMINATING in namespace.value


def is_replaced_at_once(item: Item) -> bool:
    """Whether the replacement of an evicted Pod can be placed while that Pod still terminates.

    A StatefulSet waits for the Pod to go, a Job backs off, and new claims take a while.
    """
    needs = needs_of(item)
    is_replica = any(owner.startswith(("ReplicaSet/", "ReplicationController/")) for owner in item.owners)
    may_need_new_claims = needs.resource_claims or needs.ephemeral
    return is_replica and not may_need_new_claims


def released_soon(pending: Item, state: ClusterState) -> Departed:
    """Return what a preemption for `pending` may treat as released, because the Pods that used it have ended.

    The controller manager frees the devices of a Pod that has ended, and detaches its volumes. The result is:

    - for a Pod that may need devices, the UIDs of the ended or deleted Pods for which claims are still reserved;
    - for a Pod that only has claims or inline disks, an empty set, which still means "assume the release";
    - None if the Pod needs neither.
    """
    if pending.kind != POD:
        return None
    needs = needs_of(pending)
    may_need_devices = needs.resource_claims or needs.extended  # a device may back an extended resource
    if not may_need_devices:
        has_volumes = any(isinstance(term, VOLUME_TERMS) for term in pending.terms)
        return frozenset() if has_volumes else None
    consumers = (user for claim in state.indexes.get(DeviceIndex).claims.values() for user in claim.consumers)
    pods = {consumer.uid for consumer in consumers if consumer.resource == "pods"}
    return frozenset(uid for uid in pods if uid not in state.items or state.items[uid].stage is Stage.TERMINAL)


def own_taint(schedulers: Collection[str]) -> Taint:
    """Return the taint that this server puts on the Nodes of a preemption.

    The value is a scheduler name, cut to be a valid label value. It tells this taint from that of another Berth.
    """
    first_name = min(schedulers, default="")
    return Taint(PREEMPTING, first_name[:MAX_LABEL].rstrip("-."), NO_SCHEDULE)


def tainting(candidate: Candidate, own: Taint, *, present: bool) -> PatchObject | None:
    """Return the patch that adds the taint `own` to a Node if `present`, or else removes it. None if none is needed.

    A Node can have only one taint with this key. The taint of another Berth serves too, and is left to its owner.
    """
    facts = facts_of(candidate)
    has_any_preempting = any(taint.key == PREEMPTING for taint in facts.taints)
    is_needed = not has_any_preempting if present else own in facts.taints
    if not is_needed:
        return None
    # The patch replaces all taints. If the Node has a malformed one, which Berth could not read, it would be lost.
    if facts.fault is not None:
        return None
    taints = [*facts.taints, own] if present else [taint for taint in facts.taints if taint != own]
    body = {"spec": {"taints": list(map(_json_of, taints)) or None}}
    return PatchObject(candidate.kind, "", candidate.name, candidate.uid, candidate.version, body)


def tolerates_taint(item: Item, schedulers: Collection[str]) -> bool:
    """Whether a Pod tolerates the taint of a preemption, and so may take the capacity that is being freed."""
    return tolerated(own_taint(schedulers), needs_of(item).tolerations)


def may_block(placed: Item, pending: Item) -> bool:
    """Whether a placed Pod may keep a pending one away by anything but its requests.

    The answer errs toward True. It is enough that both Pods use devices, or that both have `Item.terms`, which include
    host ports and volumes. A Pod that the pending one must be near is never in its way.
    """
    if placed.kind != POD or pending.kind != POD:
        return False
    pending_needs = needs_of(pending)
    placed_needs = needs_of(placed)
    if any(term.selector.matches(placed.labels) for term in pending_needs.affinities.required):
        return False
    wants_devices = pending_needs.resource_claims or pending_needs.extended
    both_use_devices = wants_devices and (placed_needs.resource_claims or placed_needs.extended)
    return bool(both_use_devices or (placed.terms and pending.terms) or blocking_keys(placed, pending))


def blocking_keys(placed: Item, pending: Item) -> list[str]:
    """Return the topology keys of the anti-affinity terms and spread constraints between the two Pods.

    Namespaces are ignored, so the result can have too many keys. The filters decide.
    """
    if pending.kind != POD:
        return []
    own = needs_of(pending)
    # `repelled` has the required anti-affinity terms. Those of either Pod count.
    keys = [term.topology_key for term in needs_of(placed).affinities.repelled if term.selector.matches(pending.labels)]
    keys += [term.topology_key for term in own.affinities.repelled if term.selector.matches(placed.labels)]
    return keys + [spread.topology_key for spread in own.spreads if spread.selector.matches(placed.labels)]


def blocking_nodes(pending: Item, view: View) -> list[str]:
    """Return the UIDs of the Nodes whose Pods may keep a pending one away by anti-affinity or a spread constraint."""
    if pending.kind != POD:
        return []
    own = needs_of(pending)
    # Each entry is an array with the number of blocking Pods on each Node, for one term or constraint.
    repelling = view.terms_selecting(pending, lambda term: term.role is TermRole.REPELS)  # of placed Pods
    counts = [pods_by_node for _term, pods_by_node in repelling]
    counts += [view.counts(term.selector, *view.namespaces(term.selector)) for term in own.affinities.repelled]
    counts += [view.counts(spread.selector, pending.namespace) for spread in own.spreads]
    return [view.columns.uids[row] for row in np.flatnonzero(sum(counts)).tolist()]


def _json_of(taint: Taint) -> dict[str, str]:
    fields = {"key": taint.key, "value": taint.value, "effect": taint.effect, "timeAdded": taint.time_added}
    return {name: value for name, value in fields.items() if value}


def preemption_caveats(item: Item, view: View, reasons: Sequence[str]) -> tuple[str, ...]:
    """Return a caveat if a scheduler might evict Pods for this Pod, which the Nodes reject with `reasons`."""
    may_help = item.kind == POD and item.preempts and not _RESOLVABLE.isdisjoint(reasons)
    if may_help and view.has_lower_priority(item.priority):
        return ("DefaultPreemption (see berth preempt --dry-run)",)
    return ()


class BudgetSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a PodDisruptionBudget."""

    selector: Any = None
    min_available: int | str | None = None
    max_unavailable: int | str | None = None
    unhealthy_pod_eviction_policy: str | None = None


class BudgetStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `status` of a PodDisruptionBudget."""

    observed_generation: int | None = None
    current_healthy: int | None = None
    desired_healthy: int | None = None
    disruptions_allowed: int | None = None
    expected_pods: int | None = None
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
    metadata = resource.metadata
    status = resource.status or BudgetStatus()
    spec = resource.spec or BudgetSpec()
    # Two rules of the Eviction API. A budget whose status is older than its spec allows no eviction. And while a budget
    # has all the healthy Pods that it needs, the eviction of an unready Pod does not count.
    observed = status.observed_generation or 0  # 0 if the status does not say
    is_outdated = 0 < observed < (metadata.generation or 0)
    healthy = status.current_healthy or 0
    is_healthy = 0 < (status.desired_healthy or 0) <= healthy
    needed = None if is_outdated else status.desired_healthy
    allowed = 0 if is_outdated else status.disruptions_allowed or 0
    has_spare_pods = needed is not None and healthy > needed
    # A failing budget allows nothing however many Pods are ready, as when their controller has no scale subresource.
    # The signs are that it expects no Pods, or that it allows no eviction although it has Pods to spare.
    is_failing = status.expected_pods == 0 or (has_spare_pods and status.disruptions_allowed == 0)
    evicts_unready = spec.unhealthy_pod_eviction_policy == "AlwaysAllow"
    value = Budget(
        metadata.namespace,
        _selector_of(spec),
        allowed,
        frozenset(status.disrupted_pods or ()),
        covers_unready=not (evicts_unready or is_healthy),
        min_available=spec.min_available if needed is None else needed,
        max_unavailable=spec.max_unavailable,
        evicts_unready=evicts_unready,
        is_failing=is_failing,
    )
    return Related(NODES, BUDGET, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)


def _selector_of(spec: BudgetSpec) -> Selector:
    if spec.selector is None:
        return NOTHING
    faults = Faults()
    selector = compile_selector(spec.selector, "spec.selector", faults)
    return NOTHING if selector is None or faults.first() else selector
