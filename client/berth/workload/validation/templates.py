"""Validates the templates of a Workload and the lists that hold them.

A template list is keyed by name. An update may reorder its items, but may not add or remove any, at any level.

A list is checked first as a whole, and then template by template, each against the stored template of the same name.
`old` is the stored value: on create, an empty list or None. `case.same` is true for an update that leaves a value
unchanged. Such a value is not validated again, even if it is invalid.
"""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from berth.workload.errors import forbidden, too_many
from berth.workload.gates import Gate
from berth.workload.models import CompositePodGroupTemplate, PodGroupTemplate
from berth.workload.validation.case import Case, Errors, required_name
from berth.workload.validation.claims import resource_claims
from berth.workload.validation.formats import MAX_LABEL, short_name
from berth.workload.validation.scheduling import (
    composite_constraints,
    disruption_mode,
    leaf_template_constraints,
    preemption_policy,
    priority,
    priority_class_name,
    scheduling_policy,
)
from berth.workload.validation.shapes import unique

MAX_TEMPLATES = 8
_EMPTY_TEMPLATE = PodGroupTemplate()
"""Has the unset value of each field that leaves and composites share."""

TemplateT = TypeVar("TemplateT", PodGroupTemplate, CompositePodGroupTemplate)


def leaf_templates(new: Sequence[PodGroupTemplate], old: Sequence[PodGroupTemplate], path: str, case: Case) -> Errors:
    """Validate the `podGroupTemplates` of a Workload or composite template. At most 8 are allowed."""
    yield from _check_list(new, old, path, case, _check_leaf)


def composite_templates(
    new: Sequence[CompositePodGroupTemplate],
    old: Sequence[CompositePodGroupTemplate],
    path: str,
    case: Case,
    *,
    gated: bool = False,
) -> Errors:
    """Validate `compositePodGroupTemplates`. At most 8 are allowed.

    The Workload's own list is `gated`: while its feature gate is disabled, it may only stay unchanged or be removed.
    """
    is_gated_off = gated and Gate.COMPOSITE not in case.gates and len(new) > 0
    if is_gated_off and not case.same(new, old):
        yield forbidden(path, f"may not be set while the feature gate {Gate.COMPOSITE} is disabled")
    yield from _check_list(new, old, path, case, _check_composite, is_gated_off=is_gated_off)


def _check_list(
    new: Sequence[TemplateT],
    old: Sequence[TemplateT],
    path: str,
    case: Case,
    check_template: Callable[[Any, Any, str, Case], Errors],
    *,
    is_gated_off: bool = False,
) -> Errors:
    """Validate a list, and then its templates. They are skipped if the list has an error, or its gate is disabled."""
    if case.same(new, old):
        return
    # Of several stored templates with the same name, the first counts.
    stored_by_name = {template.name: template for template in reversed(old)}

    list_errors = []
    if len(new) > MAX_TEMPLATES:
        list_errors.append(too_many(path, len(new), MAX_TEMPLATES))
    if case.update:
        list_errors.extend(_check_none_added_or_removed(new, stored_by_name, path))
    yield from list_errors
    if list_errors or is_gated_off:
        return

    yield from unique((template.name for template in new), path)
    for index, template in enumerate(new):
        stored = stored_by_name.get(template.name)
        if not case.same(template, stored):
            yield from check_template(template, stored, f"{path}[{index}]", case)


def _check_none_added_or_removed(new: Sequence[TemplateT], stored_by_name: dict[str, TemplateT], path: str) -> Errors:
    """Report each added item at its index, and each removed item at the list's path. A rename gets both errors."""
    for index, template in enumerate(new):
        if template.name not in stored_by_name:
            yield forbidden(f"{path}[{index}]", "item may not be added")

    new_names = {template.name for template in new}
    for name in stored_by_name:
        if name not in new_names:
            yield forbidden(path, f'item "{name[:MAX_LABEL]}" may not be removed')


def _check_leaf(new: PodGroupTemplate, old: PodGroupTemplate | None, path: str, case: Case) -> Errors:
    """Validate a PodGroupTemplate. Everything but `gang.minCount` is immutable."""
    old_or_empty = old or PodGroupTemplate()
    yield from _check_shared_fields(new, old, path, case)
    yield from leaf_template_constraints(
        new.scheduling_constraints, old_or_empty.scheduling_constraints, f"{path}.schedulingConstraints", case
    )
    yield from resource_claims(new.resource_claims, old_or_empty.resource_claims, f"{path}.resourceClaims", case)


def _check_composite(
    new: CompositePodGroupTemplate, old: CompositePodGroupTemplate | None, path: str, case: Case
) -> Errors:
    """Validate a CompositePodGroupTemplate and its two lists of children."""
    old_or_empty = old or CompositePodGroupTemplate()
    yield from _check_shared_fields(new, old, path, case)
    yield from composite_constraints(
        new.scheduling_constraints, old_or_empty.scheduling_constraints, f"{path}.schedulingConstraints", case
    )
    yield from leaf_templates(
        new.pod_group_templates, old_or_empty.pod_group_templates, f"{path}.podGroupTemplates", case
    )
    yield from composite_templates(
        new.composite_pod_group_templates,
        old_or_empty.composite_pod_group_templates,
        f"{path}.compositePodGroupTemplates",
        case,
    )


def _check_shared_fields(new: TemplateT, old: TemplateT | None, path: str, case: Case) -> Errors:
    """Validate the fields that leaves and composites share. `old` is None for a new template."""
    old_or_empty = old or _EMPTY_TEMPLATE
    if old is None:  # a stored template was matched by its name, so that name has not changed
        yield from required_name(new.name, f"{path}.name", short_name)
    old_policy = old.scheduling_policy if old else None
    yield from scheduling_policy(new.scheduling_policy, old_policy, f"{path}.schedulingPolicy", case)
    yield from disruption_mode(new.disruption_mode, old_or_empty.disruption_mode, f"{path}.disruptionMode", case)
    yield from priority_class_name(
        new.priority_class_name, old_or_empty.priority_class_name, f"{path}.priorityClassName", case
    )
    yield from priority(new.priority, old_or_empty.priority, f"{path}.priority", case)
    yield from preemption_policy(
        new.preemption_policy, old_or_empty.preemption_policy, f"{path}.preemptionPolicy", case
    )
