"""`PodNeeds`: the scheduling requirements of a Pod as one value, which Pods with equal requirements share.

Plugins read this value in place of the Pod's spec, and get it with `needs_of`. `spec_parser` builds it.
"""

from collections.abc import Hashable
from dataclasses import field
from typing import Final

from berth_server.kinds.pod.model.affinity import Affinities
from berth_server.kinds.pod.model.device_needs import ExtendedRequest
from berth_server.kinds.pod.model.disks import InlineDisk
from berth_server.kinds.pod.model.node_selectors import NodeTerm
from berth_server.kinds.pod.model.pod_requests import Asked
from berth_server.kinds.pod.model.pod_selectors import Controller
from berth_server.kinds.pod.model.spread import Spread
from berth_server.kinds.pod.model.taints import Toleration
from berth_server.objects.faults import Fault
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only
from berth_server.objects.group import ClaimEntry
from berth_server.objects.item import Item, Requests

DEFAULT_SCHEDULER: Final = "default-scheduler"

# The names of the two plugins that choose devices and volumes. Caveats and assumptions name their plugin.
DYNAMIC_RESOURCES: Final = "DynamicResources"
VOLUME_BINDING: Final = "VolumeBinding"

ANY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 -- the API's wildcard address; no socket is bound here


class HostPort(Frozen):
    """A host port that a Pod uses. Stored in `Item.effects`."""

    address: str
    protocol: str
    port: int

    def conflicts(self, other: "HostPort") -> bool:
        """Whether the two have the same protocol and port, and their addresses are equal or one is the wildcard."""
        if self.protocol != other.protocol or self.port != other.port:
            return False
        return self.address == other.address or ANY_ADDRESS in (self.address, other.address)


class ClaimUse(Frozen):
    """A PersistentVolumeClaim that a Pod uses. Stored in `Item.effects`, to count the volumes on each Node."""

    namespace: str
    name: str


class NewClaim(Frozen):
    """A claim that would be created for a hypothetical Pod. Stored in `Item.effects`; each occurrence is one volume."""

    template: bytes = b""
    """The claim as JSON, unless `like` is set."""
    like: ClaimUse | None = None
    """For the copy of a Pod, the original's ephemeral claim."""


@read_only
class PodNeeds:
    """The scheduling requirements of a Pod."""

    asked: Asked
    """The resource requests."""
    selector: tuple[tuple[str, str], ...]
    """`spec.nodeSelector`, sorted."""
    nodes: tuple[NodeTerm, ...] | None
    """The required node affinity, or None if there is none."""
    preferred_nodes: tuple[tuple[int, NodeTerm], ...]
    """The preferred node affinity terms, with their weights."""
    tolerations: tuple[Toleration, ...]
    affinities: Affinities
    spreads: tuple[Spread, ...]
    """The topology spread constraints with DoNotSchedule."""
    preferred_spreads: tuple[Spread, ...]
    """The topology spread constraints with ScheduleAnyway."""
    host_ports: tuple[HostPort, ...]
    images: tuple[str, ...] = field(metadata=PSEUDONYM)
    """The normalized image name of each container and image volume."""
    claims: tuple[ClaimUse, ...]
    scheduler_name: str
    gates: tuple[str, ...]
    priority: int
    fault: Fault | None
    """The error that prevents the Pod from being placed, if any."""
    caveats: tuple[str, ...]
    """The constraints that Berth cannot evaluate, as phrases from a fixed list."""
    controller: Controller | None = None
    """The controller whose Pods default topology spreading counts."""
    features: frozenset[str] = frozenset()
    """The features that a Node must declare."""
    preempts: bool = True
    """False if the preemption policy is Never."""
    ephemeral: tuple[ClaimUse, ...] = ()
    """The claims of ephemeral volumes, which the Pod must own. They are also in `claims`."""
    disks: tuple[InlineDisk, ...] = ()
    claim_templates: tuple[tuple[str, bytes], ...] = ()
    """Only in a manifest: the name of each volume whose claim a controller would create, and that claim as JSON."""
    metadata: tuple[str | int | None, ...] = field(default=(), metadata=PSEUDONYM)
    """The values that custom plugins read of the metadata, such as an annotation. `framework.metadata` sets them.

    They are here so that Pods which such a plugin can tell apart have unequal needs, and share no cached results.
    """
    resource_claims: tuple[ClaimEntry, ...] = ()
    extended: tuple[ExtendedRequest, ...] = ()
    """The containers' requests for extended resources, which devices may provide."""
    running_containers: int = 0
    """How many containers run at once, which includes sidecars. It is 0 in a dump that was written without it."""
    runtime_class: str = field(default="", metadata=PSEUDONYM)
    """For explanations: the name of the RuntimeClass, which may have added to `selector`."""

    @property
    def requests(self) -> Requests:
        """The requests that must fit on the Node, including `pods: 1`. cpu is in millicores."""
        return self.asked.requests

    @property
    def tally(self) -> Requests:
        """The amounts that are summed for each Node, but never checked against a capacity."""
        return self.asked.tally

    @property
    def effects(self) -> tuple[Hashable, ...]:
        """The affinity terms, host ports and volumes through which the Pod affects other Pods. See `Item.effects`."""
        affinity_terms = self.affinities.placed_terms
        terms = (*affinity_terms, *self.host_ports, *self.claims, *self.disks)
        if not self.claim_templates:
            return terms
        return (*terms, *(NewClaim(template) for _, template in self.claim_templates))

    @property
    def has_claims(self) -> bool:
        """Whether the Pod has any PersistentVolumeClaim or ResourceClaim."""
        return bool(self.claims or self.resource_claims)

    @property
    def may_need_devices(self) -> bool:
        """Whether the Pod has ResourceClaims, or requests an extended resource that a DeviceClass may back."""
        return bool(self.resource_claims or self.extended)

    @property
    def claim_names(self) -> list[str]:
        """The `Kind/name` of the Pod's PersistentVolumeClaims, and of the ResourceClaims that its spec names.

        A ResourceClaim from a template is left out. It ends with its Pod.
        """
        volume_claims = [f"PersistentVolumeClaim/{use.name}" for use in self.claims]
        resource_claims = [f"ResourceClaim/{entry.claim}" for entry in self.resource_claims if entry.claim]
        return volume_claims + resource_claims


def needs_of(item: Item) -> PodNeeds:
    """Return the scheduling requirements of a Pod."""
    needs: PodNeeds = item.spec
    return needs
