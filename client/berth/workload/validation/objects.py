"""Validates a whole Workload or group, for a create or an update.

`old` is the stored object, or None on create. Most rules for single fields take a stored value in both cases, so on
create `stored` is an empty spec.

`case.same` is true for an update that leaves a value unchanged, and `frozen` is the error "field is immutable".
Referenced objects are not looked up.
"""

import re
from collections.abc import Sequence

from berth.workload.errors import forbidden, frozen, invalid, not_supported, required, too_long
from berth.workload.gates import Gate
from berth.workload.models import (
    CompositePodGroup,
    CompositePodGroupSpec,
    Condition,
    PodGroup,
    PodGroupSpec,
    TypedLocalObjectReference,
    Workload,
    WorkloadReference,
    WorkloadSpec,
)
from berth.workload.validation.case import Case, Errors, formatted, required_name
from berth.workload.validation.claims import claim_statuses, resource_claims
from berth.workload.validation.formats import byte_length, label_key, long_name, path_segment, short_name
from berth.workload.validation.metadata import changed_metadata, new_metadata
from berth.workload.validation.scheduling import (
    composite_constraints,
    composite_group_policy,
    disruption_mode,
    pod_group_constraints,
    preemption_policy,
    priority,
    priority_class_name,
    scheduling_policy,
)
from berth.workload.validation.shapes import exactly_one, unique
from berth.workload.validation.templates import composite_templates, leaf_templates
from berth.workload.validation.tree import all_needs_gang, consistent_templates, one_priority, template_tree

_Object = Workload | PodGroup | CompositePodGroup
_GroupSpec = PodGroupSpec | CompositePodGroupSpec


def workload(new: Workload, old: Workload | None, case: Case) -> Errors:
    """Validate a Workload's fields and its tree of templates. The tree is checked again on every update."""
    yield from _check_metadata(new, old)

    stored = old.spec if old else WorkloadSpec()
    if not case.same(new.spec, stored):  # an update that leaves the spec unchanged skips the rules for single fields
        yield from _check_workload_spec(new.spec, stored, case)

    yield from template_tree(new.spec, "spec", case.release.max_tree_depth)
    yield from one_priority(new.spec, "spec", case)
    yield from consistent_templates(new.spec, "spec", case)


def _check_workload_spec(new: WorkloadSpec, old: WorkloadSpec, case: Case) -> Errors:
    """Validate a WorkloadSpec. Exactly one of the two template lists must be non-empty."""
    yield from exactly_one(_which_lists_are_set(new), _which_lists_are_set(old), "spec", case)
    yield from controller_ref(new.controller_ref, old.controller_ref, "spec.controllerRef", case)
    yield from leaf_templates(new.pod_group_templates, old.pod_group_templates, "spec.podGroupTemplates", case)
    yield from composite_templates(
        new.composite_pod_group_templates,
        old.composite_pod_group_templates,
        "spec.compositePodGroupTemplates",
        case,
        gated=True,  # may not be set while the feature gate CompositePodGroup is disabled
    )


def _which_lists_are_set(spec: WorkloadSpec) -> dict[str, bool]:
    """Return whether each of the two template lists is set, by its JSON name."""
    return {
        "podGroupTemplates": bool(spec.pod_group_templates),
        "compositePodGroupTemplates": bool(spec.composite_pod_group_templates),
    }


def pod_group(new: PodGroup, old: PodGroup | None, case: Case) -> Errors:
    """Validate a PodGroup. In its spec, only `gang.minCount` may change."""
    yield from _check_metadata(new, old)

    spec = new.spec
    stored = old.spec if old else PodGroupSpec()
    yield from _parent_needs_workload(spec, old.spec if old else None, case)
    yield from parent(
        spec.parent_composite_pod_group_name,
        stored.parent_composite_pod_group_name,
        "spec.parentCompositePodGroupName",
        case,
        gated=True,  # forbidden while the feature gate CompositePodGroup is disabled
    )
    yield from workload_ref(spec.workload_ref, stored.workload_ref, "spec.workloadRef", case)

    stored_policy = old.spec.scheduling_policy if old else None
    yield from scheduling_policy(spec.scheduling_policy, stored_policy, "spec.schedulingPolicy", case)
    yield from pod_group_constraints(
        spec.scheduling_constraints, stored.scheduling_constraints, "spec.schedulingConstraints", case
    )
    yield from resource_claims(spec.resource_claims, stored.resource_claims, "spec.resourceClaims", case)
    yield from _check_shared_fields(spec, stored, case)


def _parent_needs_workload(new: PodGroupSpec, old: PodGroupSpec | None, case: Case) -> Errors:
    """Require `workloadRef` in a group that has a parent.

    An update is exempt if the stored group already had a parent and no `workloadRef`. In v1.37, all updates are exempt.
    """
    if not _has_parent_without_workload(new):
        return
    if old is not None and _has_parent_without_workload(old):
        return
    if old is not None and not case.release.parent_needs_workload_always:
        return
    yield required("spec.workloadRef", "must be set when parentCompositePodGroupName is set")


def _has_parent_without_workload(spec: PodGroupSpec) -> bool:
    return spec.parent_composite_pod_group_name is not None and spec.workload_ref is None


def composite_pod_group(new: CompositePodGroup, old: CompositePodGroup | None, case: Case) -> Errors:
    """Validate a CompositePodGroup, which requires `workloadRef`.

    Its spec is immutable, except that `gang.minGroupCount` may change in v1.38 and later.
    """
    yield from _check_metadata(new, old)

    spec = new.spec
    stored = old.spec if old else CompositePodGroupSpec()
    yield from parent(
        spec.parent_composite_pod_group_name,
        stored.parent_composite_pod_group_name,
        "spec.parentCompositePodGroupName",
        case,
        gated=False,  # without its feature gate, the whole kind is not served
    )
    yield from required_workload_ref(spec.workload_ref, stored.workload_ref, "spec.workloadRef", case)

    stored_policy = old.spec.scheduling_policy if old else None
    yield from composite_group_policy(spec.scheduling_policy, stored_policy, "spec.schedulingPolicy", case)
    yield from composite_constraints(
        spec.scheduling_constraints, stored.scheduling_constraints, "spec.schedulingConstraints", case
    )
    yield from _check_shared_fields(spec, stored, case)


def pod_group_status(new: PodGroup, old: PodGroup) -> Errors:
    """Validate a PodGroup's status update: the conditions, and the claim statuses against the stored spec."""
    yield from changed_metadata(new.metadata, old.metadata)
    yield from conditions(new.status.conditions, "status.conditions")
    yield from claim_statuses(
        new.status.resource_claim_statuses,
        old.status.resource_claim_statuses,
        new.spec.resource_claims,
        "status.resourceClaimStatuses",
    )


def composite_pod_group_status(new: CompositePodGroup, old: CompositePodGroup) -> Errors:
    """Validate a CompositePodGroup's status update, which has only conditions."""
    yield from changed_metadata(new.metadata, old.metadata)
    yield from conditions(new.status.conditions, "status.conditions")


def _check_metadata(new: _Object, old: _Object | None) -> Errors:
    if old is None:
        return new_metadata(new.metadata)
    return changed_metadata(new.metadata, old.metadata)


def _check_shared_fields(new: _GroupSpec, old: _GroupSpec, case: Case) -> Errors:
    """Validate the fields that the specs of PodGroups and CompositePodGroups share."""
    yield from disruption_mode(new.disruption_mode, old.disruption_mode, "spec.disruptionMode", case)
    yield from priority_class_name(new.priority_class_name, old.priority_class_name, "spec.priorityClassName", case)
    yield from priority(new.priority, old.priority, "spec.priority", case)
    yield from preemption_policy(new.preemption_policy, old.preemption_policy, "spec.preemptionPolicy", case)
    yield from all_needs_gang(new.scheduling_policy, new.disruption_mode, "spec", case)


# --- references to other objects --------------------------------------------------------------------------------------


def controller_ref(
    new: TypedLocalObjectReference | None, old: TypedLocalObjectReference | None, path: str, case: Case
) -> Errors:
    """Validate `controllerRef`. It is immutable, and its kind and name must be valid URL path segments.

    An empty apiGroup means the core API group.
    """
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        if new.api_group:
            yield from formatted(new.api_group, f"{path}.apiGroup", long_name)
        yield from required_name(new.kind, f"{path}.kind", path_segment)
        yield from required_name(new.name, f"{path}.name", path_segment)


def workload_ref(new: WorkloadReference | None, old: WorkloadReference | None, path: str, case: Case) -> Errors:
    """Validate `workloadRef`: immutable, and both names are required."""
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        yield from required_name(new.workload_name, f"{path}.workloadName", long_name)
        yield from required_name(new.template_name, f"{path}.templateName", short_name)


def required_workload_ref(
    new: WorkloadReference | None, old: WorkloadReference | None, path: str, case: Case
) -> Errors:
    """Validate a CompositePodGroup's required `workloadRef`. Removing it yields two errors: immutable and required."""
    yield from workload_ref(new, old, path, case)
    if new is None and not case.same(new, old):
        yield required(path)


def parent(new: str | None, old: str | None, path: str, case: Case, *, gated: bool) -> Errors:
    """Validate `parentCompositePodGroupName`: an immutable DNS subdomain. A group may even name itself.

    With `gated`, as in a PodGroup, the field is forbidden while the feature gate CompositePodGroup is disabled.
    """
    if case.same(new, old):
        return
    is_gated_off = gated and Gate.COMPOSITE not in case.gates and new is not None
    if is_gated_off:
        yield forbidden(path, f"may not be set while the feature gate {Gate.COMPOSITE} is disabled")
    if case.update:
        yield frozen(path)
    elif new is not None and not is_gated_off:
        yield from formatted(new, path, long_name)


# --- conditions -------------------------------------------------------------------------------------------------------

MAX_REASON_BYTES = 1024
MAX_MESSAGE_BYTES = 32768
STATUSES = ("False", "True", "Unknown")

_REASON = re.compile("[A-Za-z](?:[A-Za-z0-9_,:]*[A-Za-z0-9_])?")


def conditions(new: Sequence[Condition], path: str) -> Errors:
    """Require unique condition types, and validate each condition, as apimachinery's ValidateConditions does.

    Every status update validates all conditions, even unchanged ones. Any type and any transition, such as True to
    False, is allowed.
    """
    yield from unique((item.type for item in new), path)
    for index, item in enumerate(new):
        yield from _condition(item, f"{path}[{index}]")


def _condition(new: Condition, path: str) -> Errors:
    yield from required_name(new.type, f"{path}.type", label_key)
    if not new.status:
        yield required(f"{path}.status")
    elif new.status not in STATUSES:
        yield not_supported(f"{path}.status", new.status, STATUSES)
    if new.observed_generation < 0:
        yield invalid(f"{path}.observedGeneration", new.observed_generation, "must not be negative")
    if new.last_transition_time is None:
        yield required(f"{path}.lastTransitionTime")
    yield from _reason(new.reason, f"{path}.reason")
    if byte_length(new.message) > MAX_MESSAGE_BYTES:
        yield too_long(f"{path}.message", MAX_MESSAGE_BYTES)


def _reason(reason: str, path: str) -> Errors:
    """Require a CamelCase `reason`. Format and length are reported independently."""
    if not reason:
        yield required(path)
        return
    if not _REASON.fullmatch(reason):
        yield invalid(
            path, reason, "must be letters, digits, '_', ',' and ':', start with a letter, not end in ',' or ':'"
        )
    if byte_length(reason) > MAX_REASON_BYTES:
        yield too_long(path, MAX_REASON_BYTES)
