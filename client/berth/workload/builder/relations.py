"""The rules that relate a WorkloadItem to its ancestors and to the other items of its tree.

Two rules come from KEP-6012: the children of a gang must be gangs, and the children of an item with the disruption mode
`all` must have that mode. The API server checks only direct children. This module checks all descendants, which rejects
the same trees but reports every needed change at once. The third rule is that all templates share one PriorityClass and
one preemption policy.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from berth.workload.builder.compile import preemption_policy_of
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import SchedulingConfig, WorkloadItem
from berth.workload.builder.options import BuildOptions
from berth.workload.builder.resolve import resolve
from berth.workload.builder.tree import walk_items
from berth.workload.errors import FieldError, invalid


class ConstrainingAncestors(NamedTuple):
    """The names of an item's nearest ancestors that limit its settings; "" if it has no such ancestor."""

    with_gang: str = ""
    """This ancestor has the policy `gang`, so the item must have it too."""
    with_mode_all: str = ""
    """This ancestor has the disruption mode `all`, so the item must have it too."""


class _ItemPriority(NamedTuple):
    """The PriorityClass and the preemption policy that an item's template would get."""

    class_name: str
    preemption_policy: str | None


def nearest_ancestors(
    root: WorkloadItem, above: ConstrainingAncestors | None = None
) -> Mapping[str, ConstrainingAncestors]:
    """Return each item's nearest `gang` and `all` ancestors, by item name.

    The tree must have passed `check_tree`, so that its names are unique. `above` has the ancestors of `root` itself,
    if `root` is only a part of the tree.
    """
    above_root = above or ConstrainingAncestors()
    config = resolve(root)
    above_children = ConstrainingAncestors(
        with_gang=root.name if _is_gang(config) else above_root.with_gang,
        with_mode_all=root.name if _has_mode_all(config) else above_root.with_mode_all,
    )

    above_by_name = {root.name: above_root}
    for child in root.children:
        above_by_name |= nearest_ancestors(child, above_children)
    return above_by_name


def ancestor_errors(item: WorkloadItem, config: SchedulingConfig, above: ConstrainingAncestors) -> Iterator[FieldError]:
    """Yield an error for a policy or mode that an ancestor forbids. This applies on both create and update."""
    if above.with_gang and not _is_gang(config):
        policy_path = item.at(item.input.policy)
        detail = f"must be `gang`, because its ancestor {above.with_gang!r} is a gang"
        yield invalid(policy_path, value=None, detail=detail)

    if above.with_mode_all and not _has_mode_all(config):
        mode_path = item.at(item.input.disruption_mode)
        detail = f"must be `all`, because its ancestor {above.with_mode_all!r} has the mode `all`"
        yield invalid(mode_path, value=None, detail=detail)


def _is_gang(config: SchedulingConfig) -> bool:
    return config.policy is not None and config.policy.gang is not None


def _has_mode_all(config: SchedulingConfig) -> bool:
    return config.disruption_mode is not None and config.disruption_mode.all is not None


def mixed_priority_errors(root: WorkloadItem, options: BuildOptions) -> Iterator[FieldError]:
    """Yield an error if the items differ in class or preemption policy. Unset counts as a distinct value."""
    priorities = [_priority_of(place.item, options) for place in walk_items(root)]
    class_names = {priority.class_name for priority in priorities}
    policies = {priority.preemption_policy for priority in priorities}

    if len(class_names) > 1:
        yield invalid(root.path, value=None, detail="the priority class must be the same in all items")
    elif len(policies) > 1:
        yield invalid(root.path, value=None, detail="the preemption policy must be the same in all items, or in none")


def _priority_of(item: WorkloadItem, options: BuildOptions) -> _ItemPriority:
    config = resolve(item)
    try:
        policy = preemption_policy_of(item, config, options.priority_classes)
    except BuilderError:  # the policy conflicts with the class, which another check reports on the item
        policy = config.preemption_policy
    return _ItemPriority(config.priority_class_name, policy)
