"""Workload: the templates from which a controller makes groups, flat or as trees of at most five levels."""

from typing import ClassVar

from berth.workload.models.meta import ObjectMeta
from berth.workload.models.model import Int32, Model
from berth.workload.models.parts import (
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    TypedLocalObjectReference,
)


class PodGroupTemplate(Model, frozen=True):
    """A leaf template, from which PodGroups are made. The API server applies no defaults to it."""

    name: str = ""
    scheduling_policy: PodGroupSchedulingPolicy = PodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    resource_claims: tuple[PodGroupResourceClaim, ...] = ()
    disruption_mode: DisruptionMode | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None
    preemption_policy: str | None = None

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"scheduling_constraints"})


class CompositePodGroupTemplate(Model, frozen=True):
    """A template for CompositePodGroups. Its children are leaf or composite templates. It has no resource claims."""

    name: str = ""
    scheduling_policy: CompositePodGroupSchedulingPolicy = CompositePodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    disruption_mode: DisruptionMode | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None
    preemption_policy: str | None = None
    pod_group_templates: tuple[PodGroupTemplate, ...] = ()
    composite_pod_group_templates: tuple["CompositePodGroupTemplate", ...] = ()


class WorkloadSpec(Model, frozen=True):
    """The spec of a Workload. Exactly one of the two template lists must be set."""

    controller_ref: TypedLocalObjectReference | None = None
    pod_group_templates: tuple[PodGroupTemplate, ...] = ()
    composite_pod_group_templates: tuple[CompositePodGroupTemplate, ...] = ()

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"pod_group_templates"})


class Workload(Model, frozen=True):
    """scheduling.k8s.io Workload (KEP-4671). It has no status."""

    metadata: ObjectMeta = ObjectMeta()
    spec: WorkloadSpec = WorkloadSpec()

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"spec"})
