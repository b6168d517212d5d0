"""Runs `review` on a tree's Workload, and maps the errors back to the fields that the user wrote.

This is the last step of `Builder.validate`. It finds what the earlier checks miss, such as an invalid constraint that
comes from a default. It covers only the templates, because the controller chooses names and owners.
"""

from collections.abc import Iterator
from dataclasses import replace

from berth.workload.admission import PriorityClasses
from berth.workload.builder.compile import compile_tree
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import WorkloadItem
from berth.workload.errors import CauseType, FieldError
from berth.workload.models import ObjectMeta, Workload
from berth.workload.review import review

# Any valid name serves, because only the templates are checked.
_NAME = ObjectMeta(name="workload")


def server_errors(root: WorkloadItem, classes: PriorityClasses | None) -> Iterator[FieldError]:
    """Yield the errors that the newest release's API server would report, or the error that prevents compiling."""
    try:
        spec = compile_tree(root, classes)
    except BuilderError as error:
        yield FieldError(CauseType.REQUIRED, error.field, error.problem)
        return
    answer = review("create", Workload(metadata=_NAME, spec=spec), version="v1beta1", rules="server")
    items = dict(_template_paths(root, "spec"))
    for cause in answer.causes:
        yield replace(cause, field=_user_path(cause.field, items, root))


def _template_paths(item: WorkloadItem, parent_path: str, index: int = 0) -> Iterator[tuple[str, WorkloadItem]]:
    """Yield each item with the field path of its template in the compiled Workload."""
    path = f"{parent_path}.{'compositePodGroupTemplates' if item.is_composite else 'podGroupTemplates'}[{index}]"
    yield path, item
    # Leaves and composites go into separate lists, so each sort has its own indexes.
    for composite in (False, True):
        children = [child for child in item.children if child.is_composite == composite]
        for child_index, child in enumerate(children):
            yield from _template_paths(child, path, child_index)


def _user_path(field: str, items: dict[str, WorkloadItem], root: WorkloadItem) -> str:
    """Translate a field path in the compiled Workload to the path that the user wrote.

    `items` has each item by the path of its template. For example, `spec.podGroupTemplates[0].schedulingPolicy.gang`
    may become `spec.scheduling.policy.gang`. A field outside the blocks is reported at the item's path.
    """
    # Split the path into the innermost template and the rest.
    template = field
    rest = ""
    while template and template not in items:
        template, _, last = template.rpartition(".")
        rest = f"{last}.{rest}" if rest else last
    item = items.get(template, root)  # `template` is empty if the field is outside all templates
    blocks = {
        "schedulingPolicy": item.input.policy,
        "schedulingConstraints": item.input.constraints,
        "disruptionMode": item.input.disruption_mode,
        "resourceClaims": item.input.resource_claims,
    }
    for name, block in blocks.items():
        if template and rest.startswith(name):
            # `item.at` gives the path at which the user wrote the block.
            return item.at(block) + rest.removeprefix(name)
    return item.path
