"""The objects of scheduling.k8s.io as frozen structs. All versions use these models, which follow v1beta1.

- `model`: the base class, and the integer and time types.
- `meta`: ObjectMeta, OwnerReference and Condition.
- `parts`: the policies, constraints and references that templates and groups share.
- `workloads`: Workload and its templates.
- `groups`: PodGroup and CompositePodGroup.
- `neighbours`: PriorityClass, and the fields of a Pod that concern its group.
- `shorthand`: constructors such as `gang(4)`.
"""

from berth.workload.models.groups import (
    CompositePodGroup,
    CompositePodGroupSpec,
    CompositePodGroupStatus,
    PodGroup,
    PodGroupResourceClaimStatus,
    PodGroupSpec,
    PodGroupStatus,
)
from berth.workload.models.meta import Condition, ObjectMeta, OwnerReference
from berth.workload.models.model import Empty, Int32, Int64, Model, Time
from berth.workload.models.neighbours import AnyObject, Pod, PodSchedulingGroup, PodSpec, PriorityClass
from berth.workload.models.parts import (
    CompositeGangSchedulingPolicy,
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    GangSchedulingPolicy,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    TopologyConstraint,
    TypedLocalObjectReference,
    WorkloadReference,
)
from berth.workload.models.shorthand import basic, claim, composite_basic, composite_gang, gang, single, topology, whole
from berth.workload.models.workloads import CompositePodGroupTemplate, PodGroupTemplate, Workload, WorkloadSpec

__all__ = [
    "AnyObject",
    "CompositeGangSchedulingPolicy",
    "CompositePodGroup",
    "CompositePodGroupSchedulingPolicy",
    "CompositePodGroupSpec",
    "CompositePodGroupStatus",
    "CompositePodGroupTemplate",
    "Condition",
    "DisruptionMode",
    "Empty",
    "GangSchedulingPolicy",
    "Int32",
    "Int64",
    "Model",
    "ObjectMeta",
    "OwnerReference",
    "Pod",
    "PodGroup",
    "PodGroupResourceClaim",
    "PodGroupResourceClaimStatus",
    "PodGroupSchedulingPolicy",
    "PodGroupSpec",
    "PodGroupStatus",
    "PodGroupTemplate",
    "PodSchedulingGroup",
    "PodSpec",
    "PriorityClass",
    "SchedulingConstraints",
    "Time",
    "TopologyConstraint",
    "TypedLocalObjectReference",
    "Workload",
    "WorkloadReference",
    "WorkloadSpec",
    "basic",
    "claim",
    "composite_basic",
    "composite_gang",
    "gang",
    "single",
    "topology",
    "whole",
]
