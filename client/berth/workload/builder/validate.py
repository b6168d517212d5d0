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

The blocks are the policy, the constraints, the disruption mode and the resource claims. A *leaf* item becomes the
template of a PodGroup, and a *composite* that of a CompositePodGroup. `Frozen` names a setting that may not change.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from berth.workload.admission import PriorityClasses
from berth.workload.builder.compile import compile_tree, preemption_policy_of
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.item import PolicyData, SchedulingConfig, WorkloadInput, WorkloadItem
from berth.workload.builder.options import BuildOptions, Frozen, ModeOption, PolicyOption
from berth.workload.builder.resolve import resolve, user_config
from berth.workload.builder.tree import ItemAt, limits, walk_items
from berth.workload.errors import CauseType, FieldError, forbidden, frozen, invalid
from berth.workload.models import (
    DisruptionMode,
    ObjectMeta,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
    Workload,
)
from berth.workload.review import review
from berth.workload.validation import validate_constraints_block, validate_disruption_mode_block, validate_policy_block
from berth.workload.validation.case import CREATION
from berth.workload.validation.claims import resource_claim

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


def changed(new: WorkloadItem, old: WorkloadItem) -> frozenset[Frozen]:
    """Return the parts that differ between two versions of an item. An empty block equals an omitted one.

    Only the user's old and new input is compared, because the old item's defaults and callbacks are unknown. Each
    controller chooses which parts are immutable.
    """
    new_config = user_config(new.input)
    old_config = user_config(old.input)
    return frozenset(_changed_parts(new_config, old_config, composite=new.is_composite))


def _changed_parts(new: SchedulingConfig, old: SchedulingConfig, *, composite: bool) -> Iterator[Frozen]:
    if _policy_variant(new.policy) != _policy_variant(old.policy):
        yield Frozen.POLICY_VARIANT
    elif composite and new.policy != old.policy:  # only the count differs; a leaf's count may always change
        yield Frozen.MIN_GROUP_COUNT
    if new.constraints != old.constraints:
        yield Frozen.CONSTRAINTS
    if new.disruption_mode != old.disruption_mode:
        yield Frozen.DISRUPTION_MODE
    if new.resource_claims != old.resource_claims:
        yield Frozen.RESOURCE_CLAIMS


def _policy_variant(policy: PodGroupSchedulingPolicy | None) -> str | None:
    """Return "basic" or "gang", or None for an omitted policy. A change of the count keeps the variant."""
    if policy is None:
        return None
    return "basic" if policy.gang is None else "gang"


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


# --- the structure of each block --------------------------------------------------------------------------------------


def structure_errors(item: WorkloadItem, stored: WorkloadInput, forbidden_changes: frozenset[Frozen]) -> Errors:
    """Validate each block. `stored` has the blocks before the update, and is empty for a new item.

    A block in `forbidden_changes` is skipped, because it has the error "field is immutable" already.

    An example of a rule is "exactly one of basic and gang". As in the API server, an update is not rejected for a value
    that it leaves unchanged, even if the stored value is invalid.
    """
    if forbidden_changes.isdisjoint({Frozen.POLICY_VARIANT, Frozen.MIN_GROUP_COUNT}):
        yield from _policy_errors(item, stored.policy.data)
    if Frozen.CONSTRAINTS not in forbidden_changes:
        yield from _constraints_errors(item, stored.constraints.data)
    if Frozen.DISRUPTION_MODE not in forbidden_changes:
        yield from _disruption_mode_errors(item, stored.disruption_mode.data)
    if Frozen.RESOURCE_CLAIMS not in forbidden_changes:
        yield from _claim_errors(item, stored.resource_claims.data or ())


def _policy_errors(item: WorkloadItem, stored_policy: PolicyData | None) -> Errors:
    block = item.input.policy
    if block.data is None:
        return
    path = item.at(block)
    stored_errors = [] if stored_policy is None else validate_policy_block(stored_policy, path)
    yield from _only_new_errors(validate_policy_block(block.data, path), stored_errors)


def _constraints_errors(item: WorkloadItem, stored_constraints: SchedulingConstraints | None) -> Errors:
    """Validate the constraints if they changed. A topology list counts as one value, so all of it is validated."""
    block = item.input.constraints
    if block.data is not None and block.data != stored_constraints:
        yield from validate_constraints_block(block.data, item.at(block))


def _disruption_mode_errors(item: WorkloadItem, stored_mode: DisruptionMode | None) -> Errors:
    block = item.input.disruption_mode
    if block.data is not None and block.data != stored_mode:
        yield from validate_disruption_mode_block(block.data, item.at(block))


def _claim_errors(item: WorkloadItem, stored_claims: Sequence[PodGroupResourceClaim]) -> Errors:
    """Validate the claims, matching them with stored ones by name. Error paths use the new index."""
    block = item.input.resource_claims
    stored_by_name = {claim.name: claim for claim in stored_claims}
    for index, claim in enumerate(block.data or ()):
        path = f"{item.at(block)}[{index}]"
        stored_claim = stored_by_name.get(claim.name)
        # CREATION checks a claim in full, as if it were new.
        stored_errors = [] if stored_claim is None else resource_claim(stored_claim, path, CREATION)
        yield from _only_new_errors(resource_claim(claim, path, CREATION), stored_errors)


def _only_new_errors(errors: Iterable[FieldError], stored_errors: Iterable[FieldError]) -> Errors:
    known_errors = frozenset(stored_errors)
    return (error for error in errors if error not in known_errors)


# --- rules that span the tree -----------------------------------------------------------------------------------------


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
    """Yield an error for a policy or mode that an ancestor forbids. This applies on both create and update.

    By KEP-6012, the children of a gang must be gangs, and the children of an item with the disruption mode `all` must
    have that mode. The API server checks only direct children. Checking all descendants rejects the same trees, but
    reports every needed change at once.
    """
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


# --- what an API server would report ----------------------------------------------------------------------------------

# Any valid name serves, because only the templates are checked.
_ANY_METADATA = ObjectMeta(name="workload")


def server_errors(root: WorkloadItem, classes: PriorityClasses | None) -> Iterator[FieldError]:
    """Yield the errors that the newest release's API server would report, or the error that prevents compiling.

    This is the last step of `Builder.validate`. It finds what the earlier checks miss, such as an invalid constraint
    that comes from a default. It covers only the templates, because the controller chooses names and owners.
    """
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
