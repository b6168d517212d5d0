"""Builds the `Kind` for Pods from its parts, and picks the translation for each watched object.

A Pod becomes an `Item`, a Node a `Candidate`, and any other object a `Related`.
"""

from typing_extensions import override

from berth_server.framework.kind import Hides, Kind, KindDecoding, Seen
from berth_server.kinds.pod.advice import PodAdvice
from berth_server.kinds.pod.budgets import BUDGETS, PodDisruptionBudget, budget_of
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.eligibility import Ownership, PodEligibility, with_ownership
from berth_server.kinds.pod.messages import MESSAGES
from berth_server.kinds.pod.model.gangs import with_gang
from berth_server.kinds.pod.model.jobs import JOBS
from berth_server.kinds.pod.model.node import candidate_of
from berth_server.kinds.pod.model.objects import POD, Node, Pod
from berth_server.kinds.pod.model.pod_item import item_of
from berth_server.kinds.pod.model.watches import FOLLOWS
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.related import related_of
from berth_server.kinds.pod.simulation.admission import policies
from berth_server.kinds.pod.simulation.changes import PodSimulation
from berth_server.kinds.pod.substitutes import substitute_for
from berth_server.kinds.pod.volumes.objects import STORAGE
from berth_server.kinds.pod.writes import PodWrites
from berth_server.objects.candidate import Candidate
from berth_server.objects.foreign_podgroups import foreign_groups
from berth_server.objects.item import Item
from berth_server.objects.remains import Remains
from berth_server.objects.resources import Resource


def pod_kind(ownership: Ownership) -> Kind:
    """Return the kind for Pods. `ownership` selects those that this server schedules; all are watched regardless."""
    return Kind(
        name=POD,
        plugins=PLUGINS,
        decoding=_PodDecoding(ownership),
        eligibility=PodEligibility(ownership),
        writes=PodWrites(),
        messages=MESSAGES,
        simulation=PodSimulation(ownership),
        advice=PodAdvice(),
        schedulers=ownership.schedulers,
    )


class _PodDecoding(KindDecoding):
    """Lists the resources to watch for Pods, and translates their objects."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        schedules = bool(ownership.schedulers)  # without a scheduler name, the server only reads Pods
        devices = device_resources(allocates=ownership.allocates_devices and schedules)
        self._is_ours = PodEligibility(ownership).is_ours
        gangs = foreign_groups(schedules=schedules)  # the PodGroups of other projects, such as Volcano
        # The resources to watch. `policies` are those of admission, such as LimitRanges. The last entry has Pods,
        # Nodes, Namespaces, volumes and controllers.
        self.follows = (*policies.FOLLOWS, *devices, *STORAGE, BUDGETS, *gangs, JOBS, *FOLLOWS)

    @override
    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:
        """Translate a watched object. For a Pod, `before` is the translation of its previous version, if any."""
        if isinstance(resource, Pod):
            item = item_of(resource, before=before, schedulers=self._ownership.schedulers)
            item = with_ownership(item, self._ownership)
            item = with_gang(item, resource, self._is_ours, accepts_split=self._ownership.accepts_split)
            return self.kept.added_to(item, resource)  # adds the annotations that custom plugins read
        if isinstance(resource, policies.PolicyResource):
            return policies.policy_of(resource)
        if isinstance(resource, PodDisruptionBudget):
            return budget_of(resource)
        if isinstance(resource, Node):
            return self.kept.added_to(candidate_of(resource), resource)
        return related_of(resource)

    @override
    def substitute(self, remains: Remains, translated: Seen) -> Seen | Hides:
        """Return what counts in place of an undecodable object. `remains` has the fields that are readable."""
        return substitute_for(remains, translated)

    @override
    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """Compares only the Node's name, because a Pod does not record the Node's UID."""
        assert isinstance(resource, Pod)
        return resource.spec is not None and resource.spec.node_name == candidate.name
