"""Copies `gang.minCount` from a newly compiled Workload to the stored Workload and its running groups.

These functions make no API calls. They return copies of the stored objects, so server-set fields are kept.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from berth.workload.builder.templates import walk_templates
from berth.workload.models import (
    CompositePodGroupTemplate,
    PodGroup,
    PodGroupSchedulingPolicy,
    PodGroupTemplate,
    Workload,
    gang,
)


def counts_of(workload: Workload) -> dict[str, int]:
    """Return the minCount of each leaf template with the gang policy, by template name."""
    leaves = (place.template for place in walk_templates(workload) if isinstance(place.template, PodGroupTemplate))
    counts = ((leaf.name, leaf.scheduling_policy.gang) for leaf in leaves)
    return {name: policy.min_count for name, policy in counts if policy is not None and policy.min_count is not None}


def with_counts(workload: Workload, counts: Mapping[str, int]) -> Workload:
    """Return the Workload with these counts in its gang templates. A basic policy stays basic."""
    spec = replace(
        workload.spec,
        pod_group_templates=_leaves(workload.spec.pod_group_templates, counts),
        composite_pod_group_templates=_composites(workload.spec.composite_pod_group_templates, counts),
    )
    return replace(workload, spec=spec)


def with_count(group: PodGroup, count: int | None) -> PodGroup:
    """Return the group with this minCount. Nothing changes if the group is not a gang or `count` is None."""
    return replace(group, spec=replace(group.spec, scheduling_policy=_policy(group.spec.scheduling_policy, count)))


def _leaves(leaves: Sequence[PodGroupTemplate], counts: Mapping[str, int]) -> tuple[PodGroupTemplate, ...]:
    return tuple(
        replace(leaf, scheduling_policy=_policy(leaf.scheduling_policy, counts.get(leaf.name))) for leaf in leaves
    )


def _composites(
    composites: Sequence[CompositePodGroupTemplate], counts: Mapping[str, int]
) -> tuple[CompositePodGroupTemplate, ...]:
    return tuple(
        replace(
            composite,
            pod_group_templates=_leaves(composite.pod_group_templates, counts),
            composite_pod_group_templates=_composites(composite.composite_pod_group_templates, counts),
        )
        for composite in composites
    )


def _policy(policy: PodGroupSchedulingPolicy, count: int | None) -> PodGroupSchedulingPolicy:
    """Return a gang policy with this minCount. A basic policy, or a `count` of None, changes nothing."""
    if count is None or policy.gang is None or policy.gang.min_count == count:
        return policy
    return gang(count)
