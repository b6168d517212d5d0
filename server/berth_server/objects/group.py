"""The model of a PodGroup or CompositePodGroup, independent of the API version that it was read in.

A *derived* group is no object of the Workload API. Berth builds it from the labels and annotations of Pods, or from
another project's PodGroup. Each such group stands for one gang execution (see `groups.model`).
"""

from dataclasses import field
from typing import Any, Final

from berth_server.objects.frozen import OMITTED, Frozen, read_only

POD_GROUP: Final = "PodGroup"
COMPOSITE_POD_GROUP: Final = "CompositePodGroup"


class ClaimEntry(Frozen):
    """An entry of `spec.resourceClaims` of a Pod or a PodGroup. It names either a claim or a template."""

    name: str
    claim: str = ""
    template: str = ""

    @staticmethod
    def of(raw: dict[str, Any]) -> "ClaimEntry | None":
        """Parse an entry, or return None if it is malformed."""
        name = raw.get("name") or ""
        claim = raw.get("resourceClaimName") or ""
        template = raw.get("resourceClaimTemplateName") or ""
        are_strings = all(isinstance(value, str) for value in (name, claim, template))
        has_exactly_one_source = bool(claim) != bool(template)
        if name and are_strings and has_exactly_one_source:
            return ClaimEntry(name, claim, template)
        return None


@read_only
class Group:
    """A PodGroup or a CompositePodGroup as last observed, identified by `uid`."""

    uid: str
    kind: str
    namespace: str
    name: str
    version: int
    minimum: int = 1
    """minCount or minGroupCount, or 1 for the basic policy."""
    gang: bool = False
    """Whether the policy is gang rather than basic."""
    key: str = ""
    """The label key of the topology constraint, or empty if there is none."""
    parent: str = ""
    """The name of the parent CompositePodGroup, or empty for a root."""
    workload: str = ""
    """The Workload that the group was created from, or empty for a standalone group."""
    priority: int = 0
    """0 if unset."""
    all_together: bool = False
    """Whether the disruption mode is `all`."""
    preemption_policy: str = ""
    """Empty if unset."""
    arrival: int = 0
    """creationTimestamp, in wall microseconds."""
    fault: str = ""
    """A message that explains why the spec cannot be placed, or empty if it can."""
    conditions: bytes = field(default=b"", compare=False, repr=False)
    """`status.conditions` as raw JSON. Equality ignores it."""
    labels: dict[str, str] = field(default_factory=dict, compare=False, repr=False, metadata=OMITTED)
    """Used only to filter listings."""
    claims: tuple[ClaimEntry, ...] = ()
    """`spec.resourceClaims`. A member shares a claim if it has an equal entry."""
    has_priority: bool = True
    """False if `spec.priority` is unset, as on an API server that predates the field or has its gate closed."""
    source: str = ""
    """Empty for the Workload API. For a derived group: Berth's gang label, or the API group of the other project."""
    refusal: str = ""
    """Why Berth cannot honour what the members of a derived group declare, with the fix. Empty if it can."""
    past_executions: frozenset[str] = frozenset()
    """The controllers, such as `Job/train-1`, of the other executions under a derived group's name.

    Their Pods do not count for this execution. The field is set only for a group that is built from a request's
    manifests, and in older dumps.
    """
    jobs: frozenset[str] = frozenset()
    """For a derived group: the names of the Jobs in its execution."""
    tasks: tuple[tuple[str, int], ...] = ()
    """(task, count) pairs: how many members of each role must be among the minimum. Volcano's minTaskMember."""
    hint: str = ""
    """Why a derived group that lacks members may never get them, with the fix."""

    @property
    def is_declared_gang(self) -> bool:
        """Whether labels or another project's PodGroup declare the group. If not, it is one of the Workload API."""
        return bool(self.source)

    @property
    def title(self) -> str:
        """The name for messages: `PodGroup data/train`."""
        return f"{self.kind} {self.namespace}/{self.name}"
