"""Rules for a Workload's whole tree of templates, checked on create and on every update.

Unlike the rules for single fields, these also run on lists that exceed the length limit and on unchanged values.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from berth.workload.errors import duplicate, invalid
from berth.workload.models import CompositePodGroupTemplate, PodGroupTemplate, WorkloadSpec
from berth.workload.validation.case import Errors

Composites = Sequence[CompositePodGroupTemplate]
_Template = PodGroupTemplate | CompositePodGroupTemplate


class TemplatePriority(NamedTuple):
    """The three fields of a template that concern its priority. An unset priority is None, not 0."""

    class_name: str
    priority: int | None
    preemption_policy: str | None


def template_tree(spec: WorkloadSpec, path: str, max_depth: int) -> Errors:
    """Check unique names, depth, and that composites have children. `max_depth` includes the leaves."""
    composites = spec.composite_pod_group_templates
    composites_path = f"{path}.compositePodGroupTemplates"

    used_names = {leaf.name for leaf in spec.pod_group_templates}
    yield from _check_names_across_lists(composites, composites_path, used_names)

    for index, composite in enumerate(composites):
        if not _fits_in_levels(composite, max_depth):
            yield invalid(f"{composites_path}[{index}]", None, too_deep(max_depth))

    yield from _check_each_has_children(composites, composites_path)


def _check_names_across_lists(composites: Composites, path: str, used_names: set[str]) -> Errors:
    """Report template names that another list already uses, because names must be unique within a Workload.

    The order of traversal decides which of two equal names is reported. All names in a list of composites are recorded
    before their children are visited, and a composite's leaves come before its nested composites.
    """
    yield from _record_names(composites, path, used_names)
    for index, composite in enumerate(composites):
        leaves_path = f"{path}[{index}].podGroupTemplates"
        yield from _record_names(composite.pod_group_templates, leaves_path, used_names)

        nested_path = f"{path}[{index}].compositePodGroupTemplates"
        yield from _check_names_across_lists(composite.composite_pod_group_templates, nested_path, used_names)


def _record_names(templates: Sequence[_Template], path: str, used_names: set[str]) -> Errors:
    """Report the names of one list that are in `used_names`, and then add the list's names to that set.

    A duplicate within the list is not reported here, because the rules for a single list do that.
    """
    for index, template in enumerate(templates):
        if template.name in used_names:
            yield duplicate(f"{path}[{index}].name", template.name)
    used_names.update(template.name for template in templates)


def _fits_in_levels(composite: CompositePodGroupTemplate, levels: int) -> bool:
    # A composite needs one level for itself, and at least one for its children.
    if levels <= 1:
        return False
    return all(_fits_in_levels(child, levels - 1) for child in composite.composite_pod_group_templates)


def too_deep(max_depth: int) -> str:
    """Return the error detail for a tree with too many levels."""
    return f"templates may be at most {max_depth} levels deep, leaves included"


def _check_each_has_children(composites: Composites, path: str) -> Errors:
    for index, composite in enumerate(composites):
        composite_path = f"{path}[{index}]"
        nested = composite.composite_pod_group_templates
        if not composite.pod_group_templates and not nested:
            yield invalid(composite_path, composite.name, "must have at least one child template")
        yield from _check_each_has_children(nested, f"{composite_path}.compositePodGroupTemplates")


def priorities(spec: WorkloadSpec) -> Iterator[TemplatePriority]:
    """Yield the class name, priority and preemption policy of every template."""
    for template in _all_templates(spec):
        yield TemplatePriority(template.priority_class_name, template.priority, template.preemption_policy)


def _all_templates(spec: WorkloadSpec) -> Iterator[_Template]:
    yield from spec.pod_group_templates
    unvisited = list(spec.composite_pod_group_templates)
    while unvisited:
        composite = unvisited.pop()
        yield composite
        yield from composite.pod_group_templates
        unvisited.extend(composite.composite_pod_group_templates)
