"""Builds the `Kind` for Pods.

Most parts have a module of their own. The decoding is here, and picks the translation for each watched object. A Pod
becomes an `Item`, a Node a `Candidate`, and any other object a `Related`.

If an object can be decoded only in part, the decoding gives a *substitute*, which keeps what the object may hold from
other Pods.
"""

from dataclasses import replace
from typing import Final

from typing_extensions import override

from berth_server.framework.advice import KindAdvice
from berth_server.framework.kind import Kind, KindDecoding, NoSubstitute, Seen
from berth_server.kinds.pod.budgets import BUDGETS, PodDisruptionBudget, budget_of
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.devices.stored import DeviceTaintRule, ResourceClaim, unreadable_claim
from berth_server.kinds.pod.eligibility import Ownership, PodEligibility, with_ownership
from berth_server.kinds.pod.messages import MESSAGES
from berth_server.kinds.pod.model.gangs import with_gang
from berth_server.kinds.pod.model.jobs import JOBS
from berth_server.kinds.pod.model.node import candidate_of
from berth_server.kinds.pod.model.objects import CSINode, Node, Pod
from berth_server.kinds.pod.model.pod_item import item_of
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.watches import FOLLOWS
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kinds.pod.related import related_of
from berth_server.kinds.pod.simulation.admission import policies
from berth_server.kinds.pod.simulation.changes import PodSimulation
from berth_server.kinds.pod.volumes.objects import STORAGE, VolumeAttachment
from berth_server.kinds.pod.writes import PodWrites
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.decode import Remains
from berth_server.objects.foreign_podgroups import foreign_groups
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource


def pod_kind(ownership: Ownership, advice: KindAdvice) -> Kind:
    """Return the kind for Pods. `ownership` selects those that this server schedules; all are watched regardless."""
    return Kind(
        name=POD,
        plugins=PLUGINS,
        decoding=_PodDecoding(ownership),
        eligibility=PodEligibility(ownership),
        writes=PodWrites(),
        messages=MESSAGES,
        simulation=PodSimulation(ownership),
        advice=advice,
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
            ownership = self._ownership
            item = item_of(
                resource, before=before, schedulers=ownership.schedulers, has_extender=ownership.has_extender
            )
            item = with_ownership(item, ownership)
            item = with_gang(item, resource, self._is_ours, accepts_split=ownership.accepts_split)
            return self.kept.added_to(item, resource)  # adds the annotations that custom plugins read
        if isinstance(resource, policies.PolicyResource):
            return policies.policy_of(resource)
        if isinstance(resource, PodDisruptionBudget):
            return budget_of(resource)
        if isinstance(resource, Node):
            return self.kept.added_to(candidate_of(resource), resource)
        return related_of(resource)

    @override
    def substitute(self, remains: Remains, translated: Seen) -> Seen | NoSubstitute:
        """Return what counts in place of an undecodable object. `remains` has the fields that are readable."""
        return substitute_for(remains, translated)

    @override
    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """Compares only the Node's name, because a Pod does not record the Node's UID."""
        assert isinstance(resource, Pod)
        return resource.spec is not None and resource.spec.node_name == candidate.name


# --- objects that cannot be decoded -------------------------------------------------------------------------------

_RESTRICTIONS: Final = (CSINode, VolumeAttachment, DeviceTaintRule, PodDisruptionBudget)
"""The related objects that forbid something. If one were left out, Berth would allow too much.

If any other related object is left out, Pods only wait.
"""
_DEVICE_IDS: Final = tuple(f"status.allocation.devices.results.{field}" for field in ("driver", "pool", "device"))
"""The fields that say which devices a ResourceClaim holds."""
_REQUESTS: Final = (
    "spec.containers",
    "spec.initContainers",
    "status.containerStatuses",
    "status.initContainerStatuses",
)
"""The fields that a Pod's requests are computed from."""
_POD_COUNT_THAT_FILLS_NODE: Final = 2**20
"""More Pods than any Node allows."""
_HIGHEST_PRIORITY: Final = 2**31 - 1


def substitute_for(remains: Remains, translated: Seen) -> Seen | NoSubstitute:
    """Return the substitute, `NoSubstitute.OBJECTS` if the object could hold anything, or None if it needs none.

    This implements `KindDecoding.substitute`. `translated` is the translation of the readable fields, and `remains`
    says which fields are lost. With `NoSubstitute.OBJECTS`, Berth acts as if it could not list the object's kind.

    What the object holds must not be given to another Pod. A substitute is built from the fields that are readable. If
    a lost field says how much the object holds, the substitute holds all that it could. For example, a bound Pod whose
    containers are unreadable takes its whole Node, and a ResourceClaim that does not show how much of a shared device
    it uses takes the whole device.
    """
    resource = remains.resource
    if isinstance(translated, Item):
        # A Pod that is pending or has ended holds nothing.
        return _substitute_for_pod(translated, remains) if translated.uses_capacity else None
    if isinstance(resource, ResourceClaim):
        if remains.lacks(*_DEVICE_IDS):
            return NoSubstitute.OBJECTS
        has_whole_allocation = not remains.lacks_part_of("status.allocation.devices")
        return unreadable_claim(resource, knows_shares=has_whole_allocation)
    if isinstance(resource, _RESTRICTIONS):
        return NoSubstitute.OBJECTS if remains.lacks_part_of("spec", "status") else translated
    return None


def _substitute_for_pod(item: Item, remains: Remains) -> Item:
    """Assume the worst for each lost field of a Pod: it fills its Node, and cannot be preempted."""
    if remains.lacks(*_REQUESTS):
        requests = dict(item.requests) | {PODS: _POD_COUNT_THAT_FILLS_NODE}
        item = replace(item, requests=tuple(sorted(requests.items())))
    if remains.lacks("spec.priority"):
        item = replace(item, priority=_HIGHEST_PRIORITY)  # no preemptor is known to outrank it
    return item
