"""Checks the structure of a tree of WorkloadItems, and the API server's limits on a Workload.

A malformed tree is a bug in the controller, so it raises BuilderError. An exceeded limit is returned as a field error
at the item's path, because the user usually causes it, with too many roles or claims or an invalid role name.
"""

from collections.abc import Iterator
from typing import NamedTuple

from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import SchedulingConfig, WorkloadItem
from berth.workload.errors import CauseType, FieldError, forbidden, invalid, too_many
from berth.workload.models import CompositePodGroupSchedulingPolicy, PodGroupSchedulingPolicy
from berth.workload.releases import NEWEST
from berth.workload.validation.claims import MAX_CLAIMS
from berth.workload.validation.formats import short_name
from berth.workload.validation.shapes import unique
from berth.workload.validation.templates import MAX_TEMPLATES
from berth.workload.validation.tree import too_deep


class ItemAt(NamedTuple):
    """An item, its stored version (None if it is new or has moved), and its level, which is 1 for the root."""

    item: WorkloadItem
    old: WorkloadItem | None
    level: int


def walk_items(root: WorkloadItem, old: WorkloadItem | None = None, level: int = 1) -> Iterator[ItemAt]:
    """Yield every item, parents first. Old items are matched by name under the same parent."""
    yield ItemAt(root, old, level)
    old_children = {child.name: child for child in old.children} if old is not None else {}
    for child in root.children:
        yield from walk_items(child, old_children.get(child.name), level + 1)


def check_tree(root: WorkloadItem) -> None:
    """Check that the tree can be compiled to templates.

    Raises:
        BuilderError: an item is None, has no name or a duplicate name, or mixes up leaf and composite blocks.
    """
    for problem in _structural_problems(root, seen_names=set()):  # only the first problem is reported
        raise BuilderError(problem, root.path if root is not None else "")


def _structural_problems(item: WorkloadItem | None, seen_names: set[str]) -> Iterator[str]:
    """Yield the problems of an item and its descendants. Their names are added to `seen_names`."""
    if item is None:
        yield "an item must not be None"
        return
    if not item.name:
        yield "an item has no name"
    if item.name in seen_names:
        yield f"two items are named {item.name!r}; names are unique in the whole tree"
    seen_names.add(item.name)
    yield from _blocks_of_wrong_type(item)
    for child in item.children:
        yield from _structural_problems(child, seen_names)


def _blocks_of_wrong_type(item: WorkloadItem) -> Iterator[str]:
    """Yield an error if a leaf has a composite's policy, or a composite has a leaf's policy or resource claims.

    Constraints and disruption modes need no check, because leaves and composites use the same types for them.
    """
    policy = item.input.policy.data
    if item.is_composite and isinstance(policy, PodGroupSchedulingPolicy):
        yield f"composite item {item.name!r} has the policy of a leaf"
    if item.is_composite and item.input.resource_claims.data:
        yield f"composite item {item.name!r} has resource claims"
    if not item.is_composite and isinstance(policy, CompositePodGroupSchedulingPolicy):
        yield f"leaf item {item.name!r} has the policy of a composite"


def limits(item: WorkloadItem, level: int, config: SchedulingConfig) -> Iterator[FieldError]:
    """Yield the errors that the API server would report for the template's name, children, depth and claims."""
    for problem in short_name(item.name):  # each way in which the name is not a DNS label
        yield invalid(item.path, item.name, f"as the name of a template, {problem}")
    yield from _check_number_of_children(item)

    # A composite at the deepest allowed level has no level left for its children.
    if item.is_composite and level == NEWEST.max_tree_depth:
        yield invalid(item.path, item.name, too_deep(NEWEST.max_tree_depth))
    yield from _check_claims(item, config)


def _check_number_of_children(item: WorkloadItem) -> Iterator[FieldError]:
    """Leaves and composites go into separate lists of templates, and the limit applies to each list."""
    leaves = [child for child in item.children if not child.is_composite]
    composites = [child for child in item.children if child.is_composite]
    for noun, children in (("leaves", leaves), ("composites", composites)):
        if len(children) > MAX_TEMPLATES:
            detail = f"{item.name!r} must have at most {MAX_TEMPLATES} children that are {noun}"
            yield FieldError(CauseType.TOO_MANY, item.path, detail, str(len(children)))


def _check_claims(item: WorkloadItem, config: SchedulingConfig) -> Iterator[FieldError]:
    claims = config.resource_claims
    if not claims:
        return

    path = item.at(item.input.resource_claims)
    if item.is_composite:
        yield forbidden(path, "a group of groups has no resource claims")
    elif len(claims) > MAX_CLAIMS:
        yield too_many(path, len(claims), MAX_CLAIMS)
    else:
        yield from unique((claim.name for claim in claims), path)
