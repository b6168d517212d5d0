"""Drops the fields of disabled feature gates before validation, as the API server's strategies do.

On update, a field is kept if the stored object uses it, and validation then decides whether it may change. Like the API
server, this matches leaf templates with stored ones by list index, and composite templates by name.
"""

from collections.abc import Sequence
from typing import Any, TypeVar

from msgspec.structs import replace

from berth.workload.gates import Gate
from berth.workload.models import (
    AnyObject,
    CompositePodGroup,
    CompositePodGroupTemplate,
    Model,
    Pod,
    PodGroup,
    PodGroupTemplate,
    PriorityClass,
    Workload,
    WorkloadSpec,
)

ModelT = TypeVar("ModelT", bound=Model)
ParentT = TypeVar("ParentT", WorkloadSpec, CompositePodGroupTemplate)
Gates = frozenset[Gate]

_GATE_BY_FIELD = {
    "scheduling_constraints": Gate.TOPOLOGY,
    "resource_claims": Gate.RESOURCE_CLAIMS,
    "preemption_policy": Gate.PREEMPTION_POLICY,
    "parent_composite_pod_group_name": Gate.COMPOSITE,
    "composite_pod_group_templates": Gate.COMPOSITE,
    "scheduling_group": Gate.GENERIC_WORKLOAD,
    "eviction_responders": Gate.EVICTION_REQUESTS,
}
# The gated fields of each type of template and spec.
_LEAF_TEMPLATE_FIELDS = ("scheduling_constraints", "resource_claims", "preemption_policy")
_COMPOSITE_TEMPLATE_FIELDS = ("preemption_policy", "composite_pod_group_templates")
_WORKLOAD_FIELDS = ("composite_pod_group_templates",)
_POD_GROUP_FIELDS = (*_LEAF_TEMPLATE_FIELDS, "parent_composite_pod_group_name")
_COMPOSITE_GROUP_FIELDS = ("preemption_policy",)
_POD_FIELDS = ("scheduling_group", "eviction_responders")


def drop_hidden(new: AnyObject, old: AnyObject | None, gates: Gates) -> AnyObject:
    """Drop the fields of disabled gates, except those that the stored object uses."""
    old_spec: Any = None
    if isinstance(old, type(new)) and not isinstance(old, PriorityClass):
        old_spec = old.spec

    match new:
        case Workload():
            spec = _drop_fields(new.spec, old_spec, _WORKLOAD_FIELDS, gates)
            return replace(new, spec=_drop_in_child_templates(spec, old_spec, gates))
        case PodGroup():
            return replace(new, spec=_drop_fields(new.spec, old_spec, _POD_GROUP_FIELDS, gates))
        case CompositePodGroup():
            return replace(new, spec=_drop_fields(new.spec, old_spec, _COMPOSITE_GROUP_FIELDS, gates))
        case Pod():
            return replace(new, spec=_drop_fields(new.spec, old_spec, _POD_FIELDS, gates))
    return new  # a PriorityClass has no gated fields


def drop_hidden_status(new: PodGroup, gates: Gates) -> PodGroup:
    """Drop the claim statuses if their gate is disabled, unless the group has claims."""
    if Gate.RESOURCE_CLAIMS in gates or new.spec.resource_claims:
        return new
    return replace(new, status=replace(new.status, resource_claim_statuses=()))


def _drop_in_child_templates(new: ParentT, old: ParentT | None, gates: Gates) -> ParentT:
    """Drop the disabled fields from all templates below a Workload's spec or a composite template."""
    old_leaves = old.pod_group_templates if old else ()
    old_composites = old.composite_pod_group_templates if old else ()
    leaves = _drop_in_leaves(new.pod_group_templates, old_leaves, gates)
    composites = _drop_in_composites(new.composite_pod_group_templates, old_composites, gates)
    return replace(new, pod_group_templates=leaves, composite_pod_group_templates=composites)


def _drop_in_leaves(
    new: Sequence[PodGroupTemplate], old: Sequence[PodGroupTemplate], gates: Gates
) -> tuple[PodGroupTemplate, ...]:
    leaves = []
    for index, template in enumerate(new):
        stored = old[index] if index < len(old) else None
        leaves.append(_drop_fields(template, stored, _LEAF_TEMPLATE_FIELDS, gates))
    return tuple(leaves)


def _drop_in_composites(
    new: Sequence[CompositePodGroupTemplate], old: Sequence[CompositePodGroupTemplate], gates: Gates
) -> tuple[CompositePodGroupTemplate, ...]:
    stored_by_name = {template.name: template for template in old}
    composites = []
    for template in new:
        stored = stored_by_name.get(template.name)
        trimmed = _drop_fields(template, stored, _COMPOSITE_TEMPLATE_FIELDS, gates)
        composites.append(_drop_in_child_templates(trimmed, stored, gates))
    return tuple(composites)


def _drop_fields(new: ModelT, old: ModelT | None, names: Sequence[str], gates: Gates) -> ModelT:
    """Unset each field in `names` whose gate is disabled, unless the stored object `old` uses the field."""
    cleared: dict[str, Any] = {}
    for name in names:
        if _GATE_BY_FIELD[name] in gates:
            continue
        unset_value = () if isinstance(getattr(new, name), tuple) else None
        is_used_by_stored = old is not None and getattr(old, name) != unset_value
        if not is_used_by_stored:
            cleared[name] = unset_value
    return replace(new, **cleared) if cleared else new
