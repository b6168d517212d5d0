"""Rules that compare fields: a policy with a disruption mode, a template with its parent, and templates' priorities.

Kubernetes v1.38 added most of these rules (KEP-6012), so each of those has a switch in `case.rules`. A switch is on if
the selected release enforces the rule, or if the caller asks for the rule early, as with `rules="documented"` on v1.37.

The rules also run on input that has other errors: on a list of templates that is too long, and on a policy with both
`basic` and `gang`. They only test whether `gang` or `all` is set.
"""

from collections.abc import Container, Iterator

from berth.workload.errors import FieldError, invalid
from berth.workload.models import CompositePodGroupTemplate, DisruptionMode, PodGroupTemplate, WorkloadSpec
from berth.workload.releases import RELEASES, Release
from berth.workload.validation.case import Case, Errors
from berth.workload.validation.formats import MAX_LONG_NAME
from berth.workload.validation.policy import Policy
from berth.workload.validation.tree import priorities

_Template = PodGroupTemplate | CompositePodGroupTemplate
_TemplateHolder = WorkloadSpec | CompositePodGroupTemplate


def all_needs_gang(policy: Policy, mode: DisruptionMode | None, path: str, case: Case) -> Errors:
    """Require the policy `gang` for the mode `all`. Both are immutable, so this is checked only on create.

    `path` is the path of the spec or template that has both fields.
    """
    if not case.rules.all_needs_gang or case.update:
        return
    if is_all(mode) and policy.gang is None:
        note = _note_on_later_release("all_needs_gang", case.release)
        yield invalid(f"{path}.disruptionMode", "all", f"needs the policy `gang`{note}")


def consistent_templates(spec: WorkloadSpec, path: str, case: Case) -> Errors:
    """Check each template's mode against its policy on create, and against its parent template on every request.

    The comparison with the parent covers both the disruption mode and the policy.
    """
    for template, template_path in _descendants(spec, path):
        yield from all_needs_gang(template.scheduling_policy, template.disruption_mode, template_path, case)
    yield from _check_all_against_parents(spec, path, case)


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
