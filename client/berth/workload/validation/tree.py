"""Validates a Workload's tree of templates as a whole.

Unlike the rules for single fields, these also run on unchanged values, and on input that has other errors: on a list of
templates that is too long, and on a policy with both `basic` and `gang`. They only test whether `gang` or `all` is set.

Kubernetes v1.38 added most of the rules that compare fields (KEP-6012), so each of those has a switch in `case.rules`.
A switch is on if the selected release enforces the rule, or if the caller asks for the rule early, as with
`rules="documented"` on v1.37.

A *leaf* is the template of a PodGroup, and a *composite* that of a CompositePodGroup. `case` describes the request:
whether it is an update, and the release, gates and rules that apply.
"""

from collections.abc import Container, Iterator, Sequence
from typing import NamedTuple

from berth.workload.errors import FieldError, duplicate, invalid
from berth.workload.models import CompositePodGroupTemplate, DisruptionMode, PodGroupTemplate, WorkloadSpec
from berth.workload.releases import RELEASES, Release
from berth.workload.validation.case import Case, Errors
from berth.workload.validation.formats import MAX_LONG_NAME
from berth.workload.validation.scheduling import Policy

Composites = Sequence[CompositePodGroupTemplate]
_Template = PodGroupTemplate | CompositePodGroupTemplate
_TemplateHolder = WorkloadSpec | CompositePodGroupTemplate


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


def consistent_templates(spec: WorkloadSpec, path: str, case: Case) -> Errors:
    """Check each template's mode against its policy on create, and against its parent template on every request.

    The comparison with the parent covers both the disruption mode and the policy.
    """
    for template, template_path in _descendants(spec, path):
        yield from all_needs_gang(template.scheduling_policy, template.disruption_mode, template_path, case)
    yield from _check_all_against_parents(spec, path, case)


def all_needs_gang(policy: Policy, mode: DisruptionMode | None, path: str, case: Case) -> Errors:
    """Require the policy `gang` for the mode `all`. Both are immutable, so this is checked only on create.

    `path` is the path of the spec or template that has both fields.
    """
    if not case.rules.all_needs_gang or case.update:
        return
    if is_all(mode) and policy.gang is None:
        note = _note_on_later_release("all_needs_gang", case.release)
        yield invalid(f"{path}.disruptionMode", "all", f"needs the policy `gang`{note}")


def error_blocking_updates(spec: WorkloadSpec, case: Case) -> FieldError | None:
    """Return the first error for which the release of `case` would refuse every update of a stored Workload, or None.

    A Workload stored before an upgrade may break the new rules. Of those, only the comparisons with a parent also run
    on updates, and no update can fix their errors, because the choice of policy and the mode are immutable.
    """
    errors = _check_all_against_parents(spec, "spec", case)
    return next(errors, None)


def _check_all_against_parents(holder: _TemplateHolder, path: str, case: Case) -> Errors:
    for index, parent in enumerate(holder.composite_pod_group_templates):
        parent_path = f"{path}.compositePodGroupTemplates[{index}]"
        for child, child_path in _children(parent, parent_path):
            yield from _check_against_parent(parent, child, child_path, case)
        yield from _check_all_against_parents(parent, parent_path, case)


def _check_against_parent(parent: CompositePodGroupTemplate, child: _Template, path: str, case: Case) -> Errors:
    is_parent_gang = parent.scheduling_policy.gang is not None
    is_child_gang = child.scheduling_policy.gang is not None
    if case.rules.gang_needs_gang and is_parent_gang and not is_child_gang:
        problem = f"must be `gang`, because its parent {parent.name!r} is a gang"
        note = _note_on_later_release("gang_needs_gang", case.release)
        yield invalid(f"{path}.schedulingPolicy", None, problem + note)

    if case.rules.all_needs_all and is_all(parent.disruption_mode) and not is_all(child.disruption_mode):
        problem = f"must be `all`, because its parent {parent.name!r} has the mode `all`"
        note = _note_on_later_release("all_needs_all", case.release)
        value_to_quote = "single" if child.disruption_mode else None
        yield invalid(f"{path}.disruptionMode", value_to_quote, problem + note)


class TemplatePriority(NamedTuple):
    """The three fields of a template that concern its priority. An unset priority is None, not 0."""

    class_name: str
    priority: int | None
    preemption_policy: str | None


def one_priority(spec: WorkloadSpec, path: str, case: Case) -> Errors:
    """Require the same PriorityClass and priority in all templates and, on create, the same preemption policy.

    A template that leaves one of these fields unset differs from a template that sets it.
    """
    templates = list(priorities(spec))
    class_names = {template.class_name for template in templates}
    values = {template.priority for template in templates}
    if len(class_names) > 1 or len(values) > 1:
        yield invalid(path, None, "priority and priorityClassName must be the same in all templates")
        return

    if not case.rules.one_preemption_policy or case.update:
        return
    preemption_policies = {template.preemption_policy for template in templates}
    if len(preemption_policies) > 1:
        problem = "preemptionPolicy must be the same in all templates, or in none"
        note = _note_on_later_release("one_preemption_policy", case.release)
        yield invalid(path, None, problem + note)


def unknown_classes(spec: WorkloadSpec, known: Container[str]) -> Iterator[str]:
    """Yield a warning for each unknown PriorityClass that a template names. Admission would reject its groups."""
    distinct_names = dict.fromkeys(template.class_name for template in priorities(spec))
    for name in distinct_names:
        if name and name not in known:
            yield f'spec: a template names the PriorityClass "{name[:MAX_LONG_NAME]}", which does not exist'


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


def is_all(mode: DisruptionMode | None) -> bool:
    """Whether `all` is set."""
    return mode is not None and mode.all is not None


def _children(holder: _TemplateHolder, path: str) -> Iterator[tuple[_Template, str]]:
    """Yield each direct child template with its field path, leaves first."""
    for index, leaf in enumerate(holder.pod_group_templates):
        yield leaf, f"{path}.podGroupTemplates[{index}]"
    for index, composite in enumerate(holder.composite_pod_group_templates):
        yield composite, f"{path}.compositePodGroupTemplates[{index}]"


def _descendants(holder: _TemplateHolder, path: str) -> Iterator[tuple[_Template, str]]:
    for child, child_path in _children(holder, path):
        yield child, child_path
        if isinstance(child, CompositePodGroupTemplate):
            yield from _descendants(child, child_path)


def _note_on_later_release(rule: str, selected_release: Release) -> str:
    """Return the end of the message for a broken rule. `rule` is the name of a switch in `Rules`.

    If the caller asked for the rule early, the selected release would accept the object. The note then names the first
    release that refuses it. Otherwise the note is empty.
    """
    if _enforces(selected_release, rule):
        return ""
    enforcing_releases = [release for release in RELEASES.values() if _enforces(release, rule)]
    return f"; Kubernetes {enforcing_releases[0].name} refuses it"


def _enforces(release: Release, rule: str) -> bool:
    return bool(getattr(release.rules, rule))
