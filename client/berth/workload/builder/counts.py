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
    counts = {}
    for place in walk_templates(workload):
        if not isinstance(place.template, PodGroupTemplate):
            continue
        gang_policy = place.template.scheduling_policy.gang
        if gang_policy is not None and gang_policy.min_count is not None:
            counts[place.template.name] = gang_policy.min_count
    return counts


def with_counts(workload: Workload, counts: Mapping[str, int]) -> Workload:
    """Return the Workload with these counts in its gang templates. A basic policy stays basic."""
    spec = replace(
        workload.spec,
        pod_group_templates=_leaves_with_counts(workload.spec.pod_group_templates, counts),
        composite_pod_group_templates=_composites_with_counts(workload.spec.composite_pod_group_templates, counts),
    )
    return replace(workload, spec=spec)


def with_count(group: PodGroup, count: int | None) -> PodGroup:
    """Return the group with this minCount. Nothing changes if the group is not a gang or `count` is None."""
    policy = _policy_with_count(group.spec.scheduling_policy, count)
    return replace(group, spec=replace(group.spec, scheduling_policy=policy))


def _leaves_with_counts(leaves: Sequence[PodGroupTemplate], counts: Mapping[str, int]) -> tuple[PodGroupTemplate, ...]:
    updated = []
    for leaf in leaves:
        policy = _policy_with_count(leaf.scheduling_policy, counts.get(leaf.name))
        updated.append(replace(leaf, scheduling_policy=policy))
    return tuple(updated)


def _composites_with_counts(
    composites: Sequence[CompositePodGroupTemplate], counts: Mapping[str, int]
) -> tuple[CompositePodGroupTemplate, ...]:
    return tuple(
        replace(
            composite,
            pod_group_templates=_leaves_with_counts(composite.pod_group_templates, counts),
            composite_pod_group_templates=_composites_with_counts(composite.composite_pod_group_templates, counts),
        )
        for composite in composites
    )


def _policy_with_count(policy: PodGroupSchedulingPolicy, count: int | None) -> PodGroupSchedulingPolicy:
    """Return a gang policy with this minCount. A basic policy, or a `count` of None, changes nothing."""
    if count is None or policy.gang is None or policy.gang.min_count == count:
        return policy
    return gang(count)
