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


class Above(NamedTuple):
    """The names of an item's nearest ancestors with the policy `gang` and with the mode `all`; "" for none."""

    gang: str = ""
    all: str = ""


def parents_of(root: WorkloadItem, above: Above | None = None) -> Mapping[str, Above]:
    """Return each item's nearest `gang` and `all` ancestors, by item name. The tree must have passed `check_tree`."""
    here = above or Above()
    config = resolve(root)
    is_gang = config.policy is not None and config.policy.gang is not None
    is_all = config.disruption_mode is not None and config.disruption_mode.all is not None
    below = Above(gang=root.name if is_gang else here.gang, all=root.name if is_all else here.all)
    by_name = {root.name: here}
    for child in root.children:
        by_name |= parents_of(child, below)
    return by_name


def unlike_parents(item: WorkloadItem, config: SchedulingConfig, above: Above) -> Iterator[FieldError]:
    """Yield an error for a policy or mode that an ancestor forbids. This applies on both create and update."""
    # `item.at` gives the path at which the user wrote a setting. The None means that the error quotes no value.
    if above.gang and (config.policy is None or config.policy.gang is None):
        yield invalid(
            item.at(item.input.policy), None, f"must be `gang`, because its ancestor {above.gang!r} is a gang"
        )
    if above.all and (config.disruption_mode is None or config.disruption_mode.all is None):
        yield invalid(
            item.at(item.input.disruption_mode),
            None,
            f"must be `all`, because its ancestor {above.all!r} has the mode `all`",
        )


def unlike_classes(root: WorkloadItem, options: BuildOptions) -> Iterator[FieldError]:
    """Yield an error if the items differ in class or preemption policy. Unset counts as a distinct value."""
    priorities = {_priority(place.item, resolve(place.item), options) for place in walk_items(root)}
    class_names = {class_name for class_name, _policy in priorities}
    if len(class_names) > 1:
        yield invalid(root.path, None, "the priority class must be the same in all items")
    elif len(priorities) > 1:  # the class is the same, so the policies differ
        yield invalid(root.path, None, "the preemption policy must be the same in all items, or in none")


def _priority(item: WorkloadItem, config: SchedulingConfig, options: BuildOptions) -> tuple[str, str | None]:
    """Return the name of the item's PriorityClass, and the preemption policy that its template would get."""
    try:
        policy = preemption_policy_of(item, config, options.priority_classes)
    except BuilderError:  # the conflict with the class is reported on the item
        policy = config.preemption_policy
    return config.priority_class_name, policy
