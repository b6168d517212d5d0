"""The parts of templates and groups: policies, constraints, disruption modes, resource claims and references.

These types also serve as the building blocks of scheduling.k8s.io/v1alpha3, which other APIs embed in their specs
(`Workload{PodGroup,CompositePodGroup}*`). The only difference is that a block may omit `minCount` and `minGroupCount`,
so both are optional here and validation decides whether they are required.
"""

from berth.workload.models.model import Empty, Int32, Model


class GangSchedulingPolicy(Model, frozen=True):
    """All or nothing: at least `min_count` Pods at the same time, or none (KEP-4671)."""

    min_count: Int32 | None = None


class PodGroupSchedulingPolicy(Model, frozen=True):
    """How a group of Pods is scheduled: exactly one of `basic` (Pod by Pod) and `gang`."""

    basic: Empty | None = None
    gang: GangSchedulingPolicy | None = None


class CompositeGangSchedulingPolicy(Model, frozen=True):
    """All or nothing for groups: at least `min_group_count` child groups at the same time, or none."""

    min_group_count: Int32 | None = None


class CompositePodGroupSchedulingPolicy(Model, frozen=True):
    """How a group of groups is scheduled: exactly one of `basic` and `gang`."""

    basic: Empty | None = None
    gang: CompositeGangSchedulingPolicy | None = None


class TopologyConstraint(Model, frozen=True):
    """Requires all Pods of the group and its descendants to be in one domain of the node label `key`."""

    key: str = ""


class SchedulingConstraints(Model, frozen=True):
    """Where a group may go. At most one topology constraint; without one there is no constraint."""

    topology: tuple[TopologyConstraint, ...] = ()


class DisruptionMode(Model, frozen=True):
    """How a group may be preempted: exactly one of `single` (member by member) and `all` (only as a whole)."""

    single: Empty | None = None
    all: Empty | None = None


class PodGroupResourceClaim(Model, frozen=True):
    """A ResourceClaim that a group's Pods share (KEP-5729). It names a claim or a claim template, never both."""

    name: str = ""
    resource_claim_name: str | None = None
    resource_claim_template_name: str | None = None


class TypedLocalObjectReference(Model, frozen=True):
    """The object in the same namespace that a Workload belongs to. It is meant for tools; no scheduler reads it."""

    api_group: str = ""
    kind: str = ""
    name: str = ""


class WorkloadReference(Model, frozen=True):
    """The Workload and the template in it that a group was made from."""

    workload_name: str = ""
    template_name: str = ""
