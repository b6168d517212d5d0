"""Rules for a Workload's whole tree of templates, checked on create and on every update.

Unlike the rules for single fields, these also run on lists that exceed the length limit and on unchanged values.
"""

from collections.abc import Iterator, Sequence

from berth.workload.errors import duplicate, invalid
from berth.workload.models import CompositePodGroupTemplate, PodGroupTemplate, WorkloadSpec
from berth.workload.validation.case import Errors

Composites = Sequence[CompositePodGroupTemplate]


def template_tree(spec: WorkloadSpec, path: str, max_depth: int) -> Errors:
    """Check unique names, depth, and that composites have children. `max_depth` includes the leaves."""
    composites = f"{path}.compositePodGroupTemplates"
    names = {leaf.name for leaf in spec.pod_group_templates}
    yield from _names_across_lists(spec.composite_pod_group_templates, composites, names)
    for index, item in enumerate(spec.composite_pod_group_templates):
        if not _fits(item, max_depth):
            yield invalid(f"{composites}[{index}]", None, too_deep(max_depth))
    yield from _childless(spec.composite_pod_group_templates, composites)


def _names_across_lists(items: Composites, path: str, names: set[str]) -> Errors:
    """Report template names that another list already uses, because names must be unique within a Workload.

    The order of traversal decides which of two equal names is reported. All names in a list of composites are recorded
    before their children are visited, and a composite's leaves come before its nested composites. `unique` reports
    duplicates within one list.
    """
    for index, item in enumerate(items):
        if item.name in names:
            yield duplicate(f"{path}[{index}].name", item.name)
    names.update(item.name for item in items)
    for index, item in enumerate(items):
        where = f"{path}[{index}]"
        for position, leaf in enumerate(item.pod_group_templates):
            if leaf.name in names:
                yield duplicate(f"{where}.podGroupTemplates[{position}].name", leaf.name)
        names.update(leaf.name for leaf in item.pod_group_templates)
        nested = f"{where}.compositePodGroupTemplates"
        yield from _names_across_lists(item.composite_pod_group_templates, nested, names)


def too_deep(max_depth: int) -> str:
    """Return the error detail for a tree with too many levels."""
    return f"templates may be at most {max_depth} levels deep, leaves included"


def _fits(item: CompositePodGroupTemplate, levels: int) -> bool:
    """Return whether a composite fits in `levels`. It needs one level for itself and at least one for its children."""
    return levels > 1 and all(_fits(child, levels - 1) for child in item.composite_pod_group_templates)


def priorities(spec: WorkloadSpec) -> Iterator[tuple[str, int | None, str | None]]:
    """Yield the class name, priority and preemption policy of every template. An unset priority is None, not 0."""
    yield from (_priority(leaf) for leaf in spec.pod_group_templates)
    unvisited = list(spec.composite_pod_group_templates)
    while unvisited:
        item = unvisited.pop()
        yield _priority(item)
        yield from (_priority(leaf) for leaf in item.pod_group_templates)
        unvisited.extend(item.composite_pod_group_templates)


def _priority(item: PodGroupTemplate | CompositePodGroupTemplate) -> tuple[str, int | None, str | None]:
    return item.priority_class_name, item.priority, item.preemption_policy


def _childless(items: Composites, path: str) -> Errors:
    """Report each composite that has no children."""
    for index, item in enumerate(items):
        where = f"{path}[{index}]"
        if not item.pod_group_templates and not item.composite_pod_group_templates:
            yield invalid(where, item.name, "must have at least one child template")
        yield from _childless(item.composite_pod_group_templates, f"{where}.compositePodGroupTemplates")
