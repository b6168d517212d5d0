"""Translates a Node to a `Candidate`, so that the rest of the scheduler does not depend on the Node API.

The allocatable resources become the candidate's capacity. What only Nodes have, such as taints and images, goes into a
`NodeFacts`, which plugins read with `facts_of`.
"""

from collections.abc import Mapping
from dataclasses import field, replace
from enum import IntEnum
from math import ceil
from sys import intern
from typing import Final

from berth_server.kinds.pod.model.objects import NODE, POD, Node, NodeSpec, NodeStatus
from berth_server.kinds.pod.model.reports import is_starting, time_of, unhealthy_conditions
from berth_server.kinds.pod.model.requests import TALLIED, amounts, is_counted
from berth_server.kinds.pod.model.taints import Taint, parse_taints
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.faults import Fault, Faults
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.read_only import read_only
from berth_server.objects.sensitive import OMITTED, PSEUDONYM

_MAX_IMAGE: Final = 2**40
"""The cap on an image's size, in bytes. The ImageLocality score saturates far below it."""
NODES: Final = PoolKey(POD, "", "")
"""The key of the single pool that holds all Nodes."""


class Unavailable(IntEnum):
    """The values of `Candidate.unavailable`: why a Node accepts no Pod at all."""

    NO = 0
    INVALID_NODE = 1
    """The Node's allocatable resources or taints are malformed."""


@read_only
class NodeFacts:
    """The Node-specific fields of a candidate, stored in `Candidate.status`."""

    taints: tuple[Taint, ...] = ()
    unschedulable: bool = False
    images: Mapping[str, int] | None = field(default=None, metadata=PSEUDONYM)
    """The size in bytes of each image, by name. Read-only."""
    fault: Fault | None = None
    features: frozenset[str] = frozenset()
    """`status.declaredFeatures`."""
    resize_preemption: bool = True
    """False if a controller, such as an autoscaler that can grow the Node, has disabled preemption for resizes."""
    conditions: tuple[str, ...] = field(default=(), metadata=OMITTED)
    """The conditions that are not healthy, for explanations. Only their taints affect placement."""
    is_starting: bool = field(default=False, metadata=OMITTED)
    """For explanations: whether the Node has `conditions` only because it is new, and has not been ready yet."""
    created: int = field(default=0, compare=False, metadata=OMITTED)
    """For explanations: when the Node has registered, in wall microseconds. 0 if that is not known."""

    @property
    def traits(self) -> "NodeFacts":
        """The facts that belong to `Candidate.traits`. The images are left out, because they change often."""
        return replace(self, images=None)

    @property
    def restriction(self) -> str:
        """`Cordoned`, the condition for which Kubernetes has tainted the Node (such as `NotReady`), or ""."""
        if self.unschedulable:
            return "Cordoned"
        return next((taint.condition for taint in self.taints if taint.repels and taint.condition), "")


def facts_of(candidate: Candidate) -> NodeFacts:
    """Return the NodeFacts of a Node."""
    facts: NodeFacts = candidate.status
    return facts


def candidate_of(node: Node) -> Candidate:
    """Translate a Node. A malformed Node is unavailable, and `NodeFacts.fault` holds the error."""
    metadata = node.metadata
    spec = node.spec or NodeSpec()
    status = node.status or NodeStatus()
    faults = Faults()
    allocatable = amounts(status.allocatable, "status.allocatable", faults)
    taints = parse_taints(spec.taints, faults)
    fault = faults.first()
    conditions = status.conditions or ()
    unhealthy = unhealthy_conditions(conditions)
    created = time_of(metadata.creation_timestamp)
    is_new = bool(unhealthy) and is_starting(conditions, created)
    images: dict[str, int] = {}
    for image in status.images or ():
        size = min(max(image.size_bytes or 0, 0), _MAX_IMAGE)
        images |= dict.fromkeys(map(intern, image.names or ()), size)
    facts = NodeFacts(
        taints=taints,
        unschedulable=bool(spec.unschedulable),
        images=images or None,
        fault=fault,
        features=frozenset(map(intern, status.declared_features or ())),
        resize_preemption=not (spec.pod_preemption_policy or {}).get("disableResizePreemption"),
        conditions=unhealthy,
        is_starting=is_new,
        created=created,
    )
    return Candidate(
        uid=metadata.uid,
        kind=NODE,
        pool=NODES,
        name=metadata.name,
        version=metadata.version,
        # `is_counted` keeps the resources that a Node can run out of.
        capacity={name: min(ceil(amount), MAX_UNITS) for name, amount in allocatable.items() if is_counted(name)},
        unavailable=Unavailable.INVALID_NODE if fault else Unavailable.NO,
        labels=metadata.labels or {},
        node=metadata.name,
        tallied=TALLIED,  # for scores: cpu and memory in use, with defaults for missing requests
        by_name=True,  # a Pod names its Node without the Node's UID
        status=facts,
    )
