"""What preemption needs to know about Pods. `placement.preemption` and `placement.standing` call it.

The first functions say whether an eviction may help a pending Pod, and what follows the eviction.

The others find the placed Pods that block a pending one by something other than their requests. For example, a Pod on
another Node of the zone blocks a Pod that has an anti-affinity to it by zone.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

import numpy as np

from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.model.affinity import TermRole
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.plugins.inter_pod_affinity import InterPodAffinity
from berth_server.kinds.pod.plugins.node_ports import NodePorts
from berth_server.kinds.pod.plugins.pod_topology_spread import PodTopologySpread
from berth_server.kinds.pod.plugins.volume_binding import VolumeBinding
from berth_server.kinds.pod.related import NAMESPACE, TERMINATING
from berth_server.kinds.pod.volumes.volume_counts import VOLUME_EFFECTS
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import ONE_CANDIDATE, WHOLE_POOL
from berth_server.state.pool import Int64s
from berth_server.state.view import View
from berth_server.state.view_sources import Departed

BLOCKING_FILTERS: Final = frozenset({InterPodAffinity.NAME, PodTopologySpread.NAME})
"""The filters that `blocking_keys` describes."""
AFFECTED_FILTERS: Final = BLOCKING_FILTERS | {NodePorts.NAME}
"""The filters that `affected_keys` describes."""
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


def orders_own_volume(item: Item, assumed: Assumptions) -> bool:
    """Whether a reserved Pod gets a volume that lasts as long as the Pod, which is a generic ephemeral volume."""
    claim_names = {each.claim[1] for each in assumed if each.plugin == VolumeBinding.NAME}
    return bool(claim_names) and any(use.name in claim_names for use in needs_of(item).ephemeral)


def preemption_caveats(item: Item, view: View, reasons: Sequence[str]) -> tuple[str, ...]:
    """Return a caveat if a scheduler might evict Pods for this Pod, which the Nodes reject with `reasons`."""
    if item.kind != POD or not item.preempts:
        return ()
    eviction_may_help = any(reason in _RESOLVABLE for reason in reasons)
    if eviction_may_help and view.has_lower_priority(item.priority):
        return ("DefaultPreemption (see berth preempt --dry-run)",)
    return ()


def released_soon(pending: Item, state: ClusterState) -> Departed:
    """Return what a preemption for `pending` may treat as released, because the Pods that used it have ended.

    The controller manager frees the devices of a Pod that has ended, and detaches its volumes. The result is:

    - for a Pod that may need devices, the UIDs of the ended or deleted Pods for which claims are still reserved;
    - for a Pod that only has claims or inline disks, an empty set, which still means "assume the release";
    - None if the Pod needs neither.
    """
    if pending.kind != POD:
        return None
    if needs_of(pending).may_need_devices:
        return ended_users_of_devices(state)
    has_volumes = any(isinstance(effect, VOLUME_EFFECTS) for effect in pending.effects)
    return frozenset() if has_volumes else None


def ended_users_of_devices(state: ClusterState) -> frozenset[str]:
    """Return the UIDs of the Pods that have ended or are gone, but for which a ResourceClaim is still reserved."""
    claims = state.indexes.get(DeviceIndex).claims.values()
    consumers = chain.from_iterable(claim.consumers for claim in claims)
    pod_uids = {consumer.uid for consumer in consumers if consumer.resource == "pods"}
    return frozenset(uid for uid in pod_uids if uid not in state.items or state.items[uid].stage is Stage.TERMINAL)


def may_block(placed: Item, pending: Item) -> bool:
    """Whether a placed Pod may keep a pending one away by anything but its requests. The answer errs toward True."""
    if placed.kind != POD or pending.kind != POD:
        return False
    required_affinity = needs_of(pending).affinities.required
    if any(term.selector.matches(placed.labels) for term in required_affinity):
        return False  # a Pod that the pending one must be near is never in its way

    if needs_of(pending).may_need_devices and needs_of(placed).may_need_devices:
        return True
    if placed.effects and pending.effects:  # these include host ports and volumes
        return True
    return bool(blocking_keys(placed, pending))


def blocking_keys(placed: Item, pending: Item) -> list[str]:
    """Return the topology keys of the anti-affinity terms and spread constraints between the two Pods.

    Namespaces are ignored, so the result can have too many keys. The filters decide.
    """
    if pending.kind != POD:
        return []
    pending_needs = needs_of(pending)
    anti_affinity_of_placed = needs_of(placed).affinities.repelled
    anti_affinity_of_pending = pending_needs.affinities.repelled

    keys = [term.topology_key for term in anti_affinity_of_placed if term.selector.matches(pending.labels)]
    keys += [term.topology_key for term in anti_affinity_of_pending if term.selector.matches(placed.labels)]
    keys += [spread.topology_key for spread in pending_needs.spreads if spread.selector.matches(placed.labels)]
    return keys


def affected_keys(placed: Item, pending: Item) -> list[str]:
    """Return the topology keys in whose domains a placed Pod may change what AFFECTED_FILTERS say of a pending one."""
    if pending.kind != POD:
        return [WHOLE_POOL]
    needs = needs_of(pending)
    # A spread compares all domains, and an affinity is waived if no Pod matches it anywhere.
    selectors = [term.selector for term in needs.affinities.required]
    selectors += [spread.selector for spread in needs.spreads]
    if any(selector.matches(placed.labels) for selector in selectors):
        return [WHOLE_POOL]

    keys = blocking_keys(placed, pending)
    if needs.host_ports and needs_of(placed).host_ports:
        keys.append(ONE_CANDIDATE)
    return keys


def blocking_nodes(pending: Item, view: View) -> list[str]:
    """Return the UIDs of the Nodes whose Pods may keep a pending one away by anti-affinity or a spread constraint."""
    if pending.kind != POD:
        return []
    blocking_pods_per_node = sum(_count_blocking_pods(pending, view))
    rows = np.flatnonzero(blocking_pods_per_node).tolist()
    return [view.columns.uids[row] for row in rows]


def _count_blocking_pods(pending: Item, view: View) -> Iterator[Int64s]:
    """Yield, for each anti-affinity term and spread constraint, an array with its blocking Pods on each Node."""
    needs = needs_of(pending)
    anti_affinity_of_placed = view.terms_selecting(pending, lambda term: term.role is TermRole.REPELS)
    for _term, pods_per_node in anti_affinity_of_placed:
        yield pods_per_node
    for term in needs.affinities.repelled:
        # This counts in every namespace that has a matching Pod, and so may find too many. The filters decide.
        yield view.counts(term.selector, *view.namespaces(term.selector))
    for spread in needs.spreads:
        yield view.counts(spread.selector, pending.namespace)
