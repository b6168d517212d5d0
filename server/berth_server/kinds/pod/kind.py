"""The Kind implementation for Pods. It delegates to the other modules of this package."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import ClassVar

from berth_server.framework.contracts import Nearest
from berth_server.framework.eligibility import Ineligibility, Settled
from berth_server.framework.kind import Kind, Messages, Seen, Share
from berth_server.framework.profile import Factory
from berth_server.kinds.pod import eligibility, preemption, writes
from berth_server.kinds.pod.caveats import blockers, caveats
from berth_server.kinds.pod.devices.conflicts import conflicts
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.devices.warm_up import warm_up
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.messages import MESSAGES
from berth_server.kinds.pod.model.node import candidate_of, facts_of
from berth_server.kinds.pod.model.objects import FOLLOWS, POD, Node, Pod
from berth_server.kinds.pod.model.pod import item_of, routing_of
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, MEMORY
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.plugins.culprits import culprit
from berth_server.kinds.pod.plugins.default_spread import spread_caveats
from berth_server.kinds.pod.preemption import BUDGETS, PodDisruptionBudget, budget_of, preemption_caveats
from berth_server.kinds.pod.related import related_of
from berth_server.kinds.pod.simulation import changes
from berth_server.kinds.pod.simulation.admission import policies
from berth_server.kinds.pod.simulation.admission.chain import admit, admit_group
from berth_server.kinds.pod.volumes.objects import STORAGE
from berth_server.kinds.pod.volumes.templates import with_new_claims
from berth_server.objects.admission import Admitted
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.faults import Fault
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Resource
from berth_server.objects.writes import EvictionWrites, StatusPatch, Write
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows, View


class PodKind(Kind):
    """Pods on Nodes. A binding is final: if a Node is removed, Kubernetes itself deletes its Pods."""

    NAME: ClassVar[str] = POD
    MESSAGES: ClassVar[Messages] = MESSAGES
    PLUGINS: ClassVar[Sequence[Factory]] = PLUGINS
    UNRESOLVABLE: ClassVar[frozenset[str]] = preemption.UNRESOLVABLE
    # These last until the volumes are detached, or the claims are deallocated.
    LINGERING: ClassVar[frozenset[str]] = frozenset({"TooManyVolumes", "InsufficientDevices"})

    def __init__(self, claims: Ownership) -> None:
        """`claims` selects the Pods that this server schedules. All Pods are watched regardless."""
        self._claims = claims
        devices = device_resources(allocates=claims.allocates_devices and bool(claims.schedulers))
        self.follows = (*policies.FOLLOWS, *devices, *STORAGE, BUDGETS, *FOLLOWS)

    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:  # noqa: ARG002 -- see Kind
        """See Kind."""
        if isinstance(resource, Pod):
            item = eligibility.with_ownership(item_of(resource, before=before), self._claims)
            return self.kept.added_to(item, resource)
        if isinstance(resource, policies.PolicyResource):
            return policies.policy_of(resource)
        if isinstance(resource, PodDisruptionBudget):
            return budget_of(resource)
        return (
            self.kept.added_to(candidate_of(resource), resource) if isinstance(resource, Node) else related_of(resource)
        )

    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """See Kind. Compares only the Node's name, because a Pod does not record the Node's UID."""
        assert isinstance(resource, Pod)
        return resource.spec is not None and resource.spec.node_name == candidate.name

    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:  # noqa: ARG002 -- see Kind
        """See Kind."""
        return eligibility.ineligibility(item, self._claims)

    def settled(self, item: Item) -> Settled | None:
        """See Kind."""
        return eligibility.settled(item)

    def is_queued(self, item: Item) -> bool:
        """See Kind."""
        return eligibility.is_queued(item, self._claims)

    def is_ours(self, item: Item) -> bool:
        """See Kind."""
        return eligibility.is_ours(item, self._claims)

    def declined(self, item: Item) -> tuple[str, str] | None:
        """See Kind."""
        return eligibility.declined(item, self._claims)

    def is_gated(self, item: Item) -> bool:
        """See Kind."""
        return item.stage is Stage.PENDING and bool(routing_of(item).gates)

    def gates(self, item: Item) -> Sequence[str]:
        """See Kind."""
        return routing_of(item).gates

    def concerns(self, item: Item) -> object:
        """See Kind."""
        return item.labels, item.group, item.status, item.nominated, item.generation

    def fault(self, item: Item) -> Fault | None:
        """See Kind."""
        return needs_of(item).fault

    def is_independent(self, item: Item) -> bool:
        """See Kind. A later Pod can invalidate this Pod's required affinity or topology spread.

        A required affinity term may be waived only while no other Pod matches it, and a later Pod can increase a
        domain's skew.
        """
        needs = needs_of(item)
        return not (needs.affinities.required or needs.spreads)

    def restriction(self, candidate: Candidate) -> str:
        """See Kind."""
        return facts_of(candidate).restriction

    def shares(self, item: Item) -> Sequence[Share]:
        """See Kind. Uses cpu and memory as NodeResourcesFit does, with defaults for containers without requests."""
        cpu, memory = needs_of(item).asked.assumed
        return Share(CPU, ASSUMED_CPU, cpu), Share(MEMORY, ASSUMED_MEMORY, memory)

    def caveats(self, item: Item, view: View) -> Sequence[str]:
        """See Kind."""
        found, scheduler = (*caveats(item, view), *spread_caveats(item, view)), needs_of(item).scheduler_name
        return (*found, f"Extenders (of {scheduler})") if scheduler in self._claims.extended else found

    def failure_caveats(self, item: Item, view: View, reasons: Sequence[str]) -> Sequence[str]:
        """See Kind."""
        return preemption_caveats(item, view, reasons)

    def blockers(self, item: Item, view: View) -> Sequence[str]:
        """See Kind."""
        return blockers(item, view)

    def warm_up(self, item: Item, current_view: Callable[[], View]) -> Iterable[None]:
        """See Kind."""
        needs = needs_of(item)
        return warm_up(item, current_view) if needs.resource_claims or needs.extended else ()

    def may_release(self, item: Item) -> bool:
        """See Kind."""
        return routing_of(item).holds_devices

    def conflicts(self, state: ClusterState) -> Sequence[str]:
        """See Kind."""
        return conflicts(state)

    def is_unclaimed(self, item: Item) -> bool:
        """See Kind. A Pod has started once the kubelet moves it out of the Pending phase."""
        return item.assigned and item.phase in ("", "Pending")

    def preempts(self, item: Item) -> bool:
        """See Kind."""
        return needs_of(item).preempts

    def can_evict(self, item: Item, *, unassign: bool) -> bool:  # noqa: ARG002 -- see Kind
        """See Kind. Deleting the mirror of a static Pod frees nothing, because the kubelet keeps the Pod running."""
        return not any(each.startswith("Node/") for each in item.owners)

    def blocking_keys(self, placed: Item, pending: Item) -> Sequence[str]:
        """See Kind."""
        return preemption.blocking_keys(placed, pending)

    def assignment(self, candidate: Candidate) -> Write:
        """See Kind."""
        return writes.assignment(candidate)

    def waiting(self, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
        """See Kind."""
        return writes.waiting(message, reason, nominated)

    def shows_reason(self, item: Item, reason: str) -> bool:
        """See Kind."""
        return writes.shows_reason(item, reason)

    def end(self, reason: str, message: str) -> StatusPatch:
        """See Kind."""
        return writes.end(reason, message)

    def eviction(self, member: Item | None, preemptor: str, mark: str) -> EvictionWrites:
        """See Kind."""
        return writes.eviction("berth" if member is None else routing_of(member).scheduler, preemptor, mark)

    def invalidate(self, sent: int) -> StatusPatch:
        """See Kind."""
        return writes.invalidate(sent)

    def describe_member(self, pool: PoolKey) -> str:  # noqa: ARG002 -- see Kind
        """See Kind."""
        return "a Node"

    def describe_pool(self, pool: PoolKey, name: str) -> str:  # noqa: ARG002 -- see Kind
        """See Kind."""
        return f"Node {name}"

    def culprit(self, item: Item, view: View, rows: Rows, reason: str) -> Nearest | None:
        """See Kind."""
        return culprit(needs_of(item), view, rows, reason)

    def pool_metadata(self, pool: PoolKey) -> Mapping[str, str]:  # noqa: ARG002 -- see Kind
        """See Kind."""
        return {"kind": POD}

    def admit(self, resource: str, manifest: bytes, related: Mapping[RelatedKey, Related]) -> Admitted:
        """See Kind."""
        if resource in (POD_GROUP, COMPOSITE_POD_GROUP):
            return admit_group(manifest, related)
        return admit(manifest, related) if resource == POD else changes.admit_related(resource, manifest, related)

    def pinned(self, manifest: bytes) -> bytes:
        """See Kind."""
        return changes.pinned(manifest)

    def applied(self, new: Related, before: Related) -> Related:
        """See Kind."""
        return changes.applied(new, before)

    def recreated(self, item: Item) -> Item:
        """See Kind."""
        return with_new_claims(super().recreated(item))

    def is_daemon(self, item: Item) -> bool:
        """See Kind. A static Pod is owned by its Node."""
        return any(each.startswith(("DaemonSet/", "Node/")) for each in item.owners)

    def daemon_candidates(self, item: Item, view: View) -> Sequence[int]:
        """See Kind."""
        return changes.daemon_nodes(item, view)

    def replica_rank(self, candidate: Candidate) -> int:
        """See Kind."""
        return changes.replica_rank(candidate)

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        """See Kind."""
        return changes.replica(candidate, name, related)

    def cordoned(self, candidate: Candidate) -> Candidate:
        """See Kind."""
        return changes.cordoned(candidate)

    def units(self, resource: str, quantity: str) -> int | None:
        """See Kind."""
        return changes.units(resource, quantity)
