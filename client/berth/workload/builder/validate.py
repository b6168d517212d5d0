"""Validates the user's object, and reports each error at the field that the user wrote.

An item is a WorkloadItem, and a block is one of its scheduling settings. Each item is checked, parents first, for:

1. changes to immutable settings, on update;
2. the structure of its blocks;
3. the API server's limits on a template;
4. policies and disruption modes that the controller does not allow;
5. conflicting settings.

Checks 3 to 5 use the config after defaults and callbacks. An error in a value that they supplied is also reported at
the block's path.

The rules that span the tree come next. If a new tree passes everything, its Workload is checked with `review`.
"""

from collections.abc import Iterator
from dataclasses import replace

from berth.workload.builder.compile import preemption_policy_of
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.freeze import changed
from berth.workload.builder.item import SchedulingConfig, WorkloadInput, WorkloadItem
from berth.workload.builder.options import BuildOptions, Frozen, ModeOption, PolicyOption
from berth.workload.builder.relations import ancestor_errors, mixed_priority_errors, nearest_ancestors
from berth.workload.builder.resolve import resolve
from berth.workload.builder.structure import structure_errors
from berth.workload.builder.tree import ItemAt, limits, walk_items
from berth.workload.builder.verdict import server_errors
from berth.workload.errors import CauseType, FieldError, forbidden, frozen, invalid
from berth.workload.models import DisruptionMode, PodGroupSchedulingPolicy

Errors = Iterator[FieldError]


def tree_errors(root: WorkloadItem, old_root: WorkloadItem | None, options: BuildOptions) -> Errors:
    """Yield all errors in a tree that has passed `check_tree`. `old_root` is None on create.

    Raises:
        BuilderError: a callback did not return a config.
    """
    ancestors_by_name = nearest_ancestors(root)
    errors: list[FieldError] = []
    for place in walk_items(root, old_root):
        item = place.item
        errors += _item_errors(place, options)
        errors += ancestor_errors(item, resolve(item), ancestors_by_name[item.name])  # such as `basic` below a gang
    errors += mixed_priority_errors(root, options)  # all items must have the same PriorityClass and preemption policy

    is_create = old_root is None
    if not errors and is_create and options.declarative_validation:
        errors += server_errors(root, options.priority_classes)

    for error in errors:
        # If an item and its block have no path, the path of an error starts with a dot.
        yield replace(error, field=error.field.removeprefix("."))


def _item_errors(place: ItemAt, options: BuildOptions) -> Errors:
    """Run the five checks of the module's docstring on one item."""
    item = place.item
    config = resolve(item)
    if place.old is None:
        stored_blocks = WorkloadInput()
        forbidden_changes: frozenset[Frozen] = frozenset()
    else:
        stored_blocks = place.old.input
        forbidden_changes = frozenset(options.frozen) & changed(item, place.old)

    yield from _immutability_errors(item, forbidden_changes)
    if options.declarative_validation:  # false if the controller's own API already checks the structure
        yield from structure_errors(item, stored_blocks, forbidden_changes)
    yield from limits(item, place.level, config)
    yield from _unsupported_choice_errors(item, config, options)
    yield from _conflict_errors(item, config, options)


def _immutability_errors(item: WorkloadItem, forbidden_changes: frozenset[Frozen]) -> Errors:
    """Yield "field is immutable" for each of the changes."""
    blocks = item.input
    path_by_setting = {
        Frozen.POLICY_VARIANT: item.at(blocks.policy),
        Frozen.MIN_GROUP_COUNT: f"{item.at(blocks.policy)}.gang.minGroupCount",
        Frozen.CONSTRAINTS: item.at(blocks.constraints),
        Frozen.DISRUPTION_MODE: item.at(blocks.disruption_mode),
        Frozen.RESOURCE_CLAIMS: item.at(blocks.resource_claims),
    }
    for setting, path in path_by_setting.items():
        if setting in forbidden_changes:
            yield frozen(path)


def _unsupported_choice_errors(item: WorkloadItem, config: SchedulingConfig, options: BuildOptions) -> Errors:
    for policy in _selected_policies(config.policy):
        if policy not in options.allowed_policies:
            path = item.at(item.input.policy)
            yield forbidden(path, f"the policy `{policy}` is not supported by this controller")

    for mode in _selected_modes(config.disruption_mode):
        if mode not in options.allowed_disruption_modes:
            path = item.at(item.input.disruption_mode)
            yield forbidden(path, f"the disruption mode `{mode}` is not supported by this controller")


def _conflict_errors(item: WorkloadItem, config: SchedulingConfig, options: BuildOptions) -> Errors:
    """Yield errors for the mode `all` without a gang, and for a preemption policy that its class rules out."""
    is_basic = PolicyOption.BASIC in _selected_policies(config.policy)
    has_mode_all = ModeOption.ALL in _selected_modes(config.disruption_mode)
    if is_basic and has_mode_all:
        yield invalid(item.at(item.input.disruption_mode), "all", "needs the policy `gang`")

    try:
        preemption_policy_of(item, config, options.priority_classes)
    except BuilderError as error:
        yield FieldError(CauseType.INVALID, item.path, error.problem)


def _selected_policies(policy: PodGroupSchedulingPolicy | None) -> list[PolicyOption]:
    """Return the options that a policy selects. An unset policy selects basic, and an invalid one may select both."""
    if policy is None or policy.gang is None:
        return [PolicyOption.BASIC]
    if policy.basic is None:
        return [PolicyOption.GANG]
    return [PolicyOption.BASIC, PolicyOption.GANG]


def _selected_modes(mode: DisruptionMode | None) -> list[ModeOption]:
    """Return the options that a mode selects. An unset mode selects single, and an invalid one may select both."""
    if mode is None or mode.all is None:
        return [ModeOption.SINGLE]
    if mode.single is None:
        return [ModeOption.ALL]
    return [ModeOption.SINGLE, ModeOption.ALL]
