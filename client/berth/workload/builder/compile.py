"""Compiles each WorkloadItem to a template, after its defaults and callbacks are applied.

Gang counts and topology keys are not validated here; `Builder.validate` and the API server do that. Compiling fails
only for a gang without a count, or for a preemption policy that cannot be resolved.
"""

from berth.workload.admission import PriorityClasses
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import SchedulingConfig, WorkloadItem
from berth.workload.builder.preemption import agreed_policy
from berth.workload.builder.resolve import resolve
from berth.workload.models import (
    CompositePodGroupSchedulingPolicy,
    CompositePodGroupTemplate,
    DisruptionMode,
    PodGroupSchedulingPolicy,
    PodGroupTemplate,
    SchedulingConstraints,
    WorkloadSpec,
    basic,
    composite_basic,
    composite_gang,
    gang,
    single,
    whole,
)


def compile_tree(root: WorkloadItem, classes: PriorityClasses | None) -> WorkloadSpec:
    """Return a spec with one top-level template, compiled from the root item.

    Raises:
        BuilderError: a gang has no count, a PriorityClass is unknown or conflicts with the preemption policy, or a
            callback did not return a config.
    """
    if root.is_composite:
        return WorkloadSpec(composite_pod_group_templates=(_compile_composite(root, classes),))
    return WorkloadSpec(pod_group_templates=(_compile_leaf(root, classes),))


def _compile_leaf(item: WorkloadItem, classes: PriorityClasses | None) -> PodGroupTemplate:
    config = resolve(item)
    return PodGroupTemplate(
        name=item.name,
        scheduling_policy=_leaf_policy(item, config.policy),
        scheduling_constraints=_normalize_constraints(config.constraints),
        resource_claims=config.resource_claims,
        disruption_mode=_normalize_disruption_mode(config.disruption_mode),
        priority_class_name=config.priority_class_name,
        preemption_policy=preemption_policy_of(item, config, classes),
    )


def _compile_composite(item: WorkloadItem, classes: PriorityClasses | None) -> CompositePodGroupTemplate:
    config = resolve(item)
    leaf_children = [child for child in item.children if not child.is_composite]
    composite_children = [child for child in item.children if child.is_composite]
    return CompositePodGroupTemplate(
        name=item.name,
        scheduling_policy=_composite_policy(item, config.policy),
        scheduling_constraints=_normalize_constraints(config.constraints),
        disruption_mode=_normalize_disruption_mode(config.disruption_mode),
        priority_class_name=config.priority_class_name,
        preemption_policy=preemption_policy_of(item, config, classes),
        pod_group_templates=tuple(_compile_leaf(child, classes) for child in leaf_children),
        composite_pod_group_templates=tuple(_compile_composite(child, classes) for child in composite_children),
    )


def preemption_policy_of(item: WorkloadItem, config: SchedulingConfig, classes: PriorityClasses | None) -> str | None:
    """Return the preemption policy for an item's template.

    Raises:
        BuilderError: the PriorityClass is unknown or conflicts with the policy. The error has the item's path.
    """
    try:
        return agreed_policy(config.priority_class_name, config.preemption_policy, classes)
    except BuilderError as error:
        raise BuilderError(error.problem, item.path) from None


def _leaf_policy(item: WorkloadItem, policy: PodGroupSchedulingPolicy | None) -> PodGroupSchedulingPolicy:
    if policy is None or policy.gang is None:
        return basic()
    if policy.gang.min_count is None:
        # `item.at` gives the path at which the user wrote the policy, such as `spec.scheduling.policy`.
        raise BuilderError(f"the gang of {item.name!r} has no minCount after all callbacks", item.at(item.input.policy))
    return gang(policy.gang.min_count)


def _composite_policy(item: WorkloadItem, policy: PodGroupSchedulingPolicy | None) -> CompositePodGroupSchedulingPolicy:
    if policy is None or policy.gang is None:
        return composite_basic()
    if policy.gang.min_count is None:
        problem = f"the gang of {item.name!r} has no minGroupCount after all callbacks"
        raise BuilderError(problem, item.at(item.input.policy))
    # A resolved config keeps a composite's minGroupCount in `min_count`.
    return composite_gang(policy.gang.min_count)


def _normalize_constraints(constraints: SchedulingConstraints | None) -> SchedulingConstraints | None:
    """Return the constraints, or None if they have no topology, so that the template omits the field."""
    return constraints if constraints is not None and constraints.topology else None


def _normalize_disruption_mode(mode: DisruptionMode | None) -> DisruptionMode | None:
    """Return a mode with exactly one member, or None for an empty mode. If both members are set, `all` wins."""
    if mode is None:
        return None
    if mode.all is not None:
        return whole()  # the mode `all`
    if mode.single is not None:
        return single()
    return None
