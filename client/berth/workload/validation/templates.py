"""Validates the templates of a Workload and the lists that hold them.

A template list is keyed by name. An update may reorder its items, but may not add or remove any, at any level.

`old` is the stored value. `case.same` is true for an update that leaves a value unchanged.
"""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from berth.workload.errors import forbidden, too_many
from berth.workload.gates import Gate
from berth.workload.models import CompositePodGroupTemplate, PodGroupTemplate
from berth.workload.validation.case import Case, Errors, required_name
from berth.workload.validation.claims import resource_claims
from berth.workload.validation.formats import MAX_LABEL, short_name
from berth.workload.validation.placement import composite_constraints, disruption_mode, leaf_template_constraints
from berth.workload.validation.policy import scheduling_policy
from berth.workload.validation.priority import preemption_policy, priority, priority_class_name
from berth.workload.validation.shapes import unique

MAX_TEMPLATES = 8

TemplateT = TypeVar("TemplateT", PodGroupTemplate, CompositePodGroupTemplate)


def leaf_templates(new: Sequence[PodGroupTemplate], old: Sequence[PodGroupTemplate], path: str, case: Case) -> Errors:
    """Validate the `podGroupTemplates` of a Workload or composite template. At most 8 are allowed."""
    yield from _templates(new, old, path, case, _leaf)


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
    yield from _templates(new, old, path, case, _composite, skip_items=is_gated_off)


def _templates(
    new: Sequence[TemplateT],
    old: Sequence[TemplateT],
    path: str,
    case: Case,
    check: Callable[[Any, Any, str, Case], Errors],
    *,
    skip_items: bool = False,
) -> Errors:
    """Validate a template list. Its items are skipped if it is too long, or if items were added or removed."""
    if case.same(new, old):
        return
    if len(new) > MAX_TEMPLATES:
        skip_items = True
        yield too_many(path, len(new), MAX_TEMPLATES)
    # Of several stored templates with the same name, the first counts.
    stored = {item.name: item for item in reversed(old)}
    if case.update:
        for error in _fixed_names(new, stored, path):
            skip_items = True
            yield error
    if skip_items:
        return
    yield from unique((item.name for item in new), path)
    for index, item in enumerate(new):
        if not case.same(item, stored.get(item.name)):
            yield from check(item, stored.get(item.name), f"{path}[{index}]", case)


def _fixed_names(new: Sequence[TemplateT], stored: dict[str, TemplateT], path: str) -> Errors:
    """Report each added item at its index, and each removed item at the list's path. A rename gets both errors."""
    for index, item in enumerate(new):
        if item.name not in stored:
            yield forbidden(f"{path}[{index}]", "item may not be added")
    names = {item.name for item in new}
    for name in stored:
        if name not in names:
            yield forbidden(path, f'item "{name[:MAX_LABEL]}" may not be removed')


def _leaf(new: PodGroupTemplate, old: PodGroupTemplate | None, path: str, case: Case) -> Errors:
    """Validate a PodGroupTemplate. Everything but `gang.minCount` is immutable."""
    stored = old or PodGroupTemplate()
    yield from _common(new, old, stored, path, case)
    yield from leaf_template_constraints(
        new.scheduling_constraints, stored.scheduling_constraints, f"{path}.schedulingConstraints", case
    )
    yield from resource_claims(new.resource_claims, stored.resource_claims, f"{path}.resourceClaims", case)


def _composite(new: CompositePodGroupTemplate, old: CompositePodGroupTemplate | None, path: str, case: Case) -> Errors:
    """Validate a CompositePodGroupTemplate and its two lists of children."""
    stored = old or CompositePodGroupTemplate()
    yield from _common(new, old, stored, path, case)
    yield from composite_constraints(
        new.scheduling_constraints, stored.scheduling_constraints, f"{path}.schedulingConstraints", case
    )
    yield from leaf_templates(new.pod_group_templates, stored.pod_group_templates, f"{path}.podGroupTemplates", case)
    yield from composite_templates(
        new.composite_pod_group_templates,
        stored.composite_pod_group_templates,
        f"{path}.compositePodGroupTemplates",
        case,
    )


def _common(new: TemplateT, old: TemplateT | None, stored: TemplateT, path: str, case: Case) -> Errors:
    """Validate the fields that leaves and composites share. `stored` is `old`, or an empty template if that is None."""
    if old is None:  # a stored template was matched by its name, so that name has not changed
        yield from required_name(new.name, f"{path}.name", short_name)
    stored_policy = old.scheduling_policy if old else None
    yield from scheduling_policy(new.scheduling_policy, stored_policy, f"{path}.schedulingPolicy", case)
    yield from disruption_mode(new.disruption_mode, stored.disruption_mode, f"{path}.disruptionMode", case)
    yield from priority_class_name(
        new.priority_class_name, stored.priority_class_name, f"{path}.priorityClassName", case
    )
    yield from priority(new.priority, stored.priority, f"{path}.priority", case)
    yield from preemption_policy(new.preemption_policy, stored.preemption_policy, f"{path}.preemptionPolicy", case)
