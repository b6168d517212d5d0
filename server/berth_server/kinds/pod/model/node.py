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

from berth_server.kinds.pod.model.objects import NODE, Node, NodeSpec, NodeStatus
from berth_server.kinds.pod.model.reports import is_starting, time_of, unhealthy_conditions, unready_since
from berth_server.kinds.pod.model.requests import TALLIED, is_counted, parse_resource_list
from berth_server.kinds.pod.model.taints import Taint, parse_taints
from berth_server.objects.candidate import NODES, Candidate
from berth_server.objects.faults import Fault, Faults
from berth_server.objects.frozen import OMITTED, PSEUDONYM, read_only
from berth_server.objects.quantity import MAX_UNITS

_MAX_IMAGE_BYTES: Final = 2**40
"""The cap on an image's size, in bytes. The ImageLocality score saturates far below it."""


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
    """Whether the Node has `conditions` only because it is new, and has not been ready yet."""
    created: int = field(default=0, compare=False)
    """When the Node has registered, in wall microseconds. 0 if that is not known."""
    unready_since: int = field(default=0, metadata=OMITTED)
    """When the condition Ready became False or Unknown, in wall microseconds. 0 if it has not, or gives no time."""

    @property
    def traits(self) -> "NodeFacts":
        """The facts that the state compares to see whether the Node has changed.

        The images are left out, because they change often and only affect a score.
        """
        return replace(self, images=None)

    @property
    def restriction(self) -> str:
        """`Cordoned`, the condition for which Kubernetes has tainted the Node (such as `NotReady`), or ""."""
        if self.unschedulable:
            return "Cordoned"
        for taint in self.taints:
            if taint.repels and taint.condition:
                return taint.condition
        return ""


def is_down(candidate: Candidate) -> bool:
    """Whether a Node that used to be ready has the taint for a kubelet that is silent or not ready."""
    if candidate.pool != NODES:
        return False
    facts = facts_of(candidate)
    return not facts.is_starting and any(taint.condition in ("Unreachable", "NotReady") for taint in facts.taints)


def facts_of(candidate: Candidate) -> NodeFacts:
    """Return the NodeFacts of a Node."""
    facts: NodeFacts = candidate.status
    return facts


def candidate_of(node: Node) -> Candidate:
    """Translate a Node. A malformed Node is unavailable, and `NodeFacts.fault` holds the error."""
    metadata = node.metadata
    status = node.status or NodeStatus()
    faults = Faults()
    capacity = _parse_capacity(status, faults)
    facts = _parse_facts(node, status, faults)
    return Candidate(
        uid=metadata.uid,
        kind=NODE,
        pool=NODES,
        name=metadata.name,
        version=metadata.version,
        capacity=capacity,
        unavailable=Unavailable.INVALID_NODE if facts.fault else Unavailable.NO,
        labels=metadata.labels or {},
        node=metadata.name,
        tallied=TALLIED,  # for scores: cpu and memory in use, with defaults for missing requests
        by_name=True,  # a Pod names its Node without the Node's UID
        status=facts,
    )


def _parse_capacity(status: NodeStatus, faults: Faults) -> dict[str, int]:
    """Return the allocatable amount, in whole units, of each resource that a Node can run out of."""
    allocatable = parse_resource_list(status.allocatable, "status.allocatable", faults)
    return {name: min(ceil(amount), MAX_UNITS) for name, amount in allocatable.items() if is_counted(name)}


def _parse_facts(node: Node, status: NodeStatus, faults: Faults) -> NodeFacts:
    """Parse what only Nodes have. The result's fault may also be one that `faults` has collected earlier."""
    spec = node.spec or NodeSpec()
    taints = parse_taints(spec.taints, faults)
    preemption_policy = spec.pod_preemption_policy or {}
    conditions = status.conditions or ()
    unhealthy = unhealthy_conditions(conditions)
    created = time_of(node.metadata.creation_timestamp)
    return NodeFacts(
        taints=taints,
        unschedulable=bool(spec.unschedulable),
        images=_image_sizes(status) or None,
        fault=faults.first(),
        features=frozenset(map(intern, status.declared_features or ())),
        resize_preemption=not preemption_policy.get("disableResizePreemption"),
        conditions=unhealthy,
        is_starting=bool(unhealthy) and is_starting(conditions, created),
        created=created,
        unready_since=unready_since(conditions),
    )


def _image_sizes(status: NodeStatus) -> dict[str, int]:
    """Return the size of each image under each of its names. Many Nodes have the same names, so those are interned."""
    sizes = {}
    for image in status.images or ():
        reported_size = image.size_bytes or 0
        size = min(max(reported_size, 0), _MAX_IMAGE_BYTES)
        for name in image.names or ():
            sizes[intern(name)] = size
    return sizes
