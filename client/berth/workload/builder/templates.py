"""Finds the templates of a Workload, including nested ones, and builds groups from them.

A group is a self-contained copy, so later changes to the template do not affect it. Models are frozen, so the two can
share field values.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeAlias, TypeVar

from berth.workload.admission import PriorityClasses
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.preemption import agreed_policy
from berth.workload.models import (
    CompositePodGroup,
    CompositePodGroupSpec,
    CompositePodGroupTemplate,
    ObjectMeta,
    PodGroup,
    PodGroupSpec,
    PodGroupTemplate,
    Workload,
    WorkloadReference,
)

AnyTemplate: TypeAlias = PodGroupTemplate | CompositePodGroupTemplate
TemplateT = TypeVar("TemplateT", PodGroupTemplate, CompositePodGroupTemplate)


class TemplatePlace(NamedTuple):
    """A template's position in a Workload.

    Attributes:
        template: the template of a PodGroup or of a CompositePodGroup.
        parent: the name of the template above it, or None at the top level.
    """

    template: AnyTemplate
    parent: str | None


def walk_templates(workload: Workload) -> Iterator[TemplatePlace]:
    """Yield every template of a Workload, parents before children. Create groups in this order."""
    spec = workload.spec
    yield from _walk(spec.pod_group_templates, spec.composite_pod_group_templates, None)


def _walk(
    leaves: Sequence[PodGroupTemplate], composites: Sequence[CompositePodGroupTemplate], parent: str | None
) -> Iterator[TemplatePlace]:
    for leaf in leaves:
        yield TemplatePlace(leaf, parent)
    for composite in composites:
        yield TemplatePlace(composite, parent)
        yield from _walk(composite.pod_group_templates, composite.composite_pod_group_templates, composite.name)


def find_template(workload: Workload, kind: type[TemplateT], name: str) -> TemplateT:
    """Return the template of that type and name, at any level.

    Raises:
        BuilderError: there is no such template. The message lists the available ones.
    """
    all_templates = [place.template for place in walk_templates(workload)]
    by_name = {template.name: template for template in all_templates if type(template) is kind}

    template = by_name.get(name)
    if not isinstance(template, kind):
        available_names = ", ".join(by_name) or "none"
        raise BuilderError(
            f"Workload {workload.metadata.name!r} has no {kind.__name__} {name!r}; it has {available_names}"
        )
    return template


def pod_group(
    workload: Workload,
    template: PodGroupTemplate,
    metadata: ObjectMeta,
    parent: str | None,
    classes: PriorityClasses | None,
) -> PodGroup:
    """Build a PodGroup from a leaf template.

    `parent` is the name of its CompositePodGroup, if any. If the template has no preemption policy, the group gets that
    of its PriorityClass in `classes`, which is None if the cluster's classes are not known.

    Raises:
        BuilderError: the template conflicts with its PriorityClass.
    """
    spec = PodGroupSpec(
        parent_composite_pod_group_name=parent,
        workload_ref=WorkloadReference(workload_name=workload.metadata.name, template_name=template.name),
        scheduling_policy=template.scheduling_policy,
        scheduling_constraints=template.scheduling_constraints,
        resource_claims=template.resource_claims,
        disruption_mode=template.disruption_mode,
        priority_class_name=template.priority_class_name,
        priority=template.priority,
        preemption_policy=agreed_policy(template.priority_class_name, template.preemption_policy, classes),
    )
    return PodGroup(metadata=metadata, spec=spec)


def composite_pod_group(
    workload: Workload,
    template: CompositePodGroupTemplate,
    metadata: ObjectMeta,
    parent: str | None,
    classes: PriorityClasses | None,
) -> CompositePodGroup:
    """Build a CompositePodGroup from a composite template. The arguments are as in `pod_group`.

    Raises:
        BuilderError: the template conflicts with its PriorityClass.
    """
    spec = CompositePodGroupSpec(
        parent_composite_pod_group_name=parent,
        workload_ref=WorkloadReference(workload_name=workload.metadata.name, template_name=template.name),
        scheduling_policy=template.scheduling_policy,
        scheduling_constraints=template.scheduling_constraints,
        disruption_mode=template.disruption_mode,
        priority_class_name=template.priority_class_name,
        priority=template.priority,
        preemption_policy=agreed_policy(template.priority_class_name, template.preemption_policy, classes),
    )
    return CompositePodGroup(metadata=metadata, spec=spec)
