"""PodGroup and CompositePodGroup: the runtime groups, which are self-contained copies of their templates."""

from typing import ClassVar

from berth.workload.models.meta import Condition, ObjectMeta
from berth.workload.models.model import Int32, Model
from berth.workload.models.parts import (
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    WorkloadReference,
)


class PodGroupSpec(Model, frozen=True):
    """The spec of a PodGroup. Only `scheduling_policy.gang.min_count` may change after creation."""

    parent_composite_pod_group_name: str | None = None
    workload_ref: WorkloadReference | None = None
    scheduling_policy: PodGroupSchedulingPolicy = PodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    resource_claims: tuple[PodGroupResourceClaim, ...] = ()
    disruption_mode: DisruptionMode | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None
    preemption_policy: str | None = None


class PodGroupResourceClaimStatus(Model, frozen=True):
    """The ResourceClaim for the entry `name` of `spec.resourceClaims`; `resource_claim_name` is None without one."""

    name: str = ""
    resource_claim_name: str | None = None


class PodGroupStatus(Model, frozen=True):
    """The status of a PodGroup, written by schedulers and controllers."""

    conditions: tuple[Condition, ...] = ()
    resource_claim_statuses: tuple[PodGroupResourceClaimStatus, ...] = ()


class PodGroup(Model, frozen=True):
    """scheduling.k8s.io PodGroup: Pods that are scheduled together. A root, or the child of a CompositePodGroup."""

    metadata: ObjectMeta = ObjectMeta()
    spec: PodGroupSpec = PodGroupSpec()
    status: PodGroupStatus = PodGroupStatus()

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"spec", "status"})


class CompositePodGroupSpec(Model, frozen=True):
    """The spec of a CompositePodGroup. It is immutable, except that `min_group_count` may change in v1.38 and later.

    It does not list its children: each child names its parent.
    """

    parent_composite_pod_group_name: str | None = None
    workload_ref: WorkloadReference | None = None
    scheduling_policy: CompositePodGroupSchedulingPolicy = CompositePodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    disruption_mode: DisruptionMode | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None
    preemption_policy: str | None = None


class CompositePodGroupStatus(Model, frozen=True):
    """The status of a CompositePodGroup, written by schedulers."""

    conditions: tuple[Condition, ...] = ()


class CompositePodGroup(Model, frozen=True):
    """scheduling.k8s.io CompositePodGroup: groups that are scheduled together. Kubernetes v1.38 adds it to v1beta1."""

    metadata: ObjectMeta = ObjectMeta()
    spec: CompositePodGroupSpec = CompositePodGroupSpec()
    status: CompositePodGroupStatus = CompositePodGroupStatus()

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"spec", "status"})
