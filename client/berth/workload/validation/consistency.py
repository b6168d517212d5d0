"""Rules that compare fields: policy with disruption mode, a template with its children, and templates' priorities.

The rules that v1.38 added (KEP-6012) each have a switch in `Rules`. They also run on template lists that exceed the
length limit, as the rules in `tree` do. They run on invalid policies and modes too, such as a policy with both `basic`
and `gang`, because they only test whether `gang` or `all` is set.
"""

from collections.abc import Container, Iterator
from itertools import chain

from berth.workload.errors import FieldError, invalid
from berth.workload.models import CompositePodGroupTemplate, DisruptionMode, PodGroupTemplate, WorkloadSpec
from berth.workload.releases import RELEASES
from berth.workload.validation.case import Case, Errors
from berth.workload.validation.formats import MAX_LONG_NAME
from berth.workload.validation.policy import Policy
from berth.workload.validation.tree import priorities

_Template = PodGroupTemplate | CompositePodGroupTemplate


def all_needs_gang(policy: Policy, mode: DisruptionMode | None, path: str, case: Case) -> Errors:
    """Require the policy `gang` for the mode `all`. Both are immutable, so this is checked only on create.

    `path` is the path of the spec or template that has both fields.
    """
    if case.rules.all_needs_gang and not case.update and is_all(mode) and policy.gang is None:
        yield _refused("all_needs_gang", f"{path}.disruptionMode", "all", "needs the policy `gang`", case)


def consistent_templates(spec: WorkloadSpec, path: str, case: Case) -> Errors:
    """Check each template's mode against its policy on create, and against its parent template on every request.

    The comparison with the parent covers both the disruption mode and the policy.
    """
    for item, where in _descendants(spec, path):
        yield from all_needs_gang(item.scheduling_policy, item.disruption_mode, where, case)
    yield from _parents(spec, path, case)


def stuck(spec: WorkloadSpec, case: Case) -> FieldError | None:
    """Return the first error that would block every update of a stored Workload under `case`, or None."""
    return next(_parents(spec, "spec", case), None)


def _parents(spec: WorkloadSpec | CompositePodGroupTemplate, path: str, case: Case) -> Errors:
    """Check every template below `spec` against its parent template."""
    for index, item in enumerate(spec.composite_pod_group_templates):
        where = f"{path}.compositePodGroupTemplates[{index}]"
        for child, below in _children(item, where):
            yield from _child(item, child, below, case)
        yield from _parents(item, where, case)


def _child(parent: CompositePodGroupTemplate, child: _Template, path: str, case: Case) -> Errors:
    is_parent_gang = parent.scheduling_policy.gang is not None
    is_child_gang = child.scheduling_policy.gang is not None
    if case.rules.gang_needs_gang and is_parent_gang and not is_child_gang:
        problem = f"must be `gang`, because its parent {parent.name!r} is a gang"
        yield _refused("gang_needs_gang", f"{path}.schedulingPolicy", None, problem, case)
    if case.rules.all_needs_all and is_all(parent.disruption_mode) and not is_all(child.disruption_mode):
        problem = f"must be `all`, because its parent {parent.name!r} has the mode `all`"
        child_mode = "single" if child.disruption_mode else None
        yield _refused("all_needs_all", f"{path}.disruptionMode", child_mode, problem, case)


def one_priority(spec: WorkloadSpec, path: str, case: Case) -> Errors:
    """Require the same PriorityClass and priority in all templates and, on create, the same preemption policy.

    A template that leaves one of these fields unset differs from a template that sets it.
    """
    distinct = set(priorities(spec))  # each is (class name, priority, preemption policy)
    without_policy = {(class_name, priority) for class_name, priority, _policy in distinct}
    if len(without_policy) > 1:
        yield invalid(path, None, "priority and priorityClassName must be the same in all templates")
    elif case.rules.one_preemption_policy and not case.update and len(distinct) > 1:
        problem = "preemptionPolicy must be the same in all templates, or in none"
        yield _refused("one_preemption_policy", path, None, problem, case)


def unknown_classes(spec: WorkloadSpec, known: Container[str]) -> Iterator[str]:
    """Yield a warning for each unknown PriorityClass that a template names. Admission would reject its groups."""
    for name in dict.fromkeys(name for name, _, _ in priorities(spec)):
        if name and name not in known:
            yield f'spec: a template names the PriorityClass "{name[:MAX_LONG_NAME]}", which does not exist'


def is_all(mode: DisruptionMode | None) -> bool:
    """Whether `all` is set."""
    return mode is not None and mode.all is not None


def _children(item: WorkloadSpec | CompositePodGroupTemplate, path: str) -> Iterator[tuple[_Template, str]]:
    """Return each direct child template with its field path, leaves first."""
    leaves = enumerate(item.pod_group_templates)
    composites = enumerate(item.composite_pod_group_templates)
    return chain(
        ((leaf, f"{path}.podGroupTemplates[{index}]") for index, leaf in leaves),
        ((node, f"{path}.compositePodGroupTemplates[{index}]") for index, node in composites),
    )


def _descendants(item: WorkloadSpec | CompositePodGroupTemplate, path: str) -> Iterator[tuple[_Template, str]]:
    for child, where in _children(item, path):
        yield child, where
        if isinstance(child, CompositePodGroupTemplate):
            yield from _descendants(child, where)


def _refused(rule: str, field: str, value: str | None, problem: str, case: Case) -> FieldError:
    """Return the rule's error. If the selected release does not enforce it, the message names the first that does.

    `rule` is the name of a switch in `Rules`. `value` is the value that the error quotes, or None.
    """
    if getattr(case.release.rules, rule):
        return invalid(field, value, problem)
    since = next(release.name for release in RELEASES.values() if getattr(release.rules, rule))
    return invalid(field, value, f"{problem}; Kubernetes {since} refuses it")
