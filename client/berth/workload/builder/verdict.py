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
_ANY_METADATA = ObjectMeta(name="workload")


def server_errors(root: WorkloadItem, classes: PriorityClasses | None) -> Iterator[FieldError]:
    """Yield the errors that the newest release's API server would report, or the error that prevents compiling."""
    try:
        spec = compile_tree(root, classes)
    except BuilderError as error:  # the earlier checks have passed, so this is a gang that lacks its count
        yield FieldError(CauseType.REQUIRED, error.field, error.problem)
        return

    workload = Workload(metadata=_ANY_METADATA, spec=spec)
    answer = review("create", workload, version="v1beta1", rules="server")
    item_by_template_path = dict(_template_paths(root, "spec"))
    for cause in answer.causes:
        yield replace(cause, field=_user_path(cause.field, item_by_template_path, root))


def _template_paths(item: WorkloadItem, parent_path: str, index: int = 0) -> Iterator[tuple[str, WorkloadItem]]:
    """Yield the field path of each item's template in the compiled Workload, with the item."""
    list_name = "compositePodGroupTemplates" if item.is_composite else "podGroupTemplates"
    path = f"{parent_path}.{list_name}[{index}]"
    yield path, item

    # Leaves and composites go into separate lists, and each list has its own indexes.
    leaves = [child for child in item.children if not child.is_composite]
    composites = [child for child in item.children if child.is_composite]
    for children in (leaves, composites):
        for child_index, child in enumerate(children):
            yield from _template_paths(child, path, child_index)


def _user_path(field: str, item_by_template_path: dict[str, WorkloadItem], root: WorkloadItem) -> str:
    """Translate a field path in the compiled Workload to the path that the user wrote.

    For example, `spec.podGroupTemplates[0].schedulingPolicy.gang` may become `spec.scheduling.policy.gang`.
    """
    # Shorten the path until it names a template. That is the innermost template around the field.
    template_path = field
    while template_path and template_path not in item_by_template_path:
        template_path, _, _ = template_path.rpartition(".")
    if not template_path:
        return root.path  # the field is outside all templates

    path_in_template = field.removeprefix(template_path).removeprefix(".")
    return _user_path_in_item(item_by_template_path[template_path], path_in_template)


def _user_path_in_item(item: WorkloadItem, path_in_template: str) -> str:
    """Return the user's path for a field of the item's template. A field outside the blocks gets the item's path."""
    block_by_template_field = {
        "schedulingPolicy": item.input.policy,
        "schedulingConstraints": item.input.constraints,
        "disruptionMode": item.input.disruption_mode,
        "resourceClaims": item.input.resource_claims,
    }
    for name, block in block_by_template_field.items():
        if path_in_template.startswith(name):
            return item.at(block) + path_in_template.removeprefix(name)
    return item.path
