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

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TypeVar

from berth.workload.builder.compile import preemption_policy_of
from berth.workload.builder.errors import BuilderError
from berth.workload.builder.freeze import changed
from berth.workload.builder.item import Block, PolicyData, SchedulingConfig, WorkloadInput, WorkloadItem
from berth.workload.builder.options import BuildOptions, Frozen, ModeOption, PolicyOption
from berth.workload.builder.relations import parents_of, unlike_classes, unlike_parents
from berth.workload.builder.resolve import resolve
from berth.workload.builder.tree import ItemAt, limits, walk_items
from berth.workload.builder.verdict import server_errors
from berth.workload.errors import CauseType, FieldError, forbidden, frozen, invalid
from berth.workload.models import DisruptionMode, PodGroupResourceClaim, PodGroupSchedulingPolicy
from berth.workload.validation import (
    validate_constraints_block,
    validate_disruption_mode_block,
    validate_policy_block,
)
from berth.workload.validation.case import CREATION
from berth.workload.validation.claims import resource_claim

DataT = TypeVar("DataT")
Errors = Iterator[FieldError]


def tree_errors(root: WorkloadItem, old_root: WorkloadItem | None, options: BuildOptions) -> Errors:
    """Yield all errors in a tree that has passed `check_tree`.

    Raises:
        BuilderError: a callback did not return a config.
    """
    above = parents_of(root)  # by item name: the nearest ancestors that are a gang or have the mode `all`
    errors = [
        error
        for place in walk_items(root, old_root)
        for error in (
            *_item_errors(place, options),
            *unlike_parents(place.item, resolve(place.item), above[place.item.name]),
        )
    ]
    errors += unlike_classes(root, options)  # all items must have the same PriorityClass and preemption policy
    # Last, a new tree that has passed so far gets the API server's checks, unless the controller has turned those off.
    if not errors and old_root is None and options.declarative_validation:
        errors += server_errors(root, options.priority_classes)
    for error in errors:
        yield replace(error, field=error.field.removeprefix("."))  # paths are relative if the item has none


def _item_errors(place: ItemAt, options: BuildOptions) -> Errors:
    item = place.item
    config = resolve(place.item)
    # `place.old` is the item's stored version, or None if the item is new.
    changes = changed(item, place.old) if place.old is not None else frozenset()
    frozen_changes = frozenset(options.frozen) & changes
    yield from _frozen(item, frozen_changes)
    if options.declarative_validation:  # false if the controller's own API already checks the structure
        yield from _structure(item, place.old.input if place.old is not None else WorkloadInput(), frozen_changes)
    yield from limits(item, place.level, config)
    yield from _not_allowed(item, config, options)
    yield from _contradictions(item, config, options)


def _frozen(item: WorkloadItem, parts: frozenset[Frozen]) -> Errors:
    """Yield "field is immutable" for each of the changed `parts`."""
    blocks = item.input
    paths = {
        Frozen.POLICY_VARIANT: item.at(blocks.policy),
        Frozen.MIN_GROUP_COUNT: f"{item.at(blocks.policy)}.gang.minGroupCount",
        Frozen.CONSTRAINTS: item.at(blocks.constraints),
        Frozen.DISRUPTION_MODE: item.at(blocks.disruption_mode),
        Frozen.RESOURCE_CLAIMS: item.at(blocks.resource_claims),
    }
    yield from (frozen(path) for part, path in paths.items() if part in parts)


def _structure(item: WorkloadItem, old: WorkloadInput, frozen_changes: frozenset[Frozen]) -> Errors:
    """Validate each block's structure, except the immutable blocks in `frozen_changes`, which have an error already."""
    new = item.input
    if not frozen_changes & {Frozen.POLICY_VARIANT, Frozen.MIN_GROUP_COUNT}:
        yield from _policy(item, old.policy.data)
    if Frozen.CONSTRAINTS not in frozen_changes:
        yield from _block(item, new.constraints, old.constraints, validate_constraints_block)
    if Frozen.DISRUPTION_MODE not in frozen_changes:
        yield from _block(item, new.disruption_mode, old.disruption_mode, validate_disruption_mode_block)
    if Frozen.RESOURCE_CLAIMS not in frozen_changes:
        yield from _claims(item, old.resource_claims.data or ())


def _block(
    item: WorkloadItem, new: Block[DataT], old: Block[DataT], check: Callable[[DataT, str], Sequence[FieldError]]
) -> Errors:
    """Validate a block if it changed. A topology list counts as one value, so any change validates all of it."""
    if new.data is not None and new.data != old.data:
        yield from check(new.data, item.at(new))


def _policy(item: WorkloadItem, old: PolicyData | None) -> Errors:
    block = item.input.policy
    if block.data is not None:
        before = validate_policy_block(old, item.at(block)) if old is not None else []
        yield from _new_errors(validate_policy_block(block.data, item.at(block)), before)


def _claims(item: WorkloadItem, old: Sequence[PodGroupResourceClaim]) -> Errors:
    """Validate the claims, matching them with stored ones by name. Error paths use the new index."""
    block = item.input.resource_claims
    stored = {claim.name: claim for claim in old}
    for index, claim in enumerate(block.data or ()):
        path = f"{item.at(block)}[{index}]"
        former = stored.get(claim.name)
        # CREATION checks a claim in full, as if it were new.
        before = resource_claim(former, path, CREATION) if former is not None else []
        yield from _new_errors(resource_claim(claim, path, CREATION), before)


def _new_errors(errors: Iterable[FieldError], before: Iterable[FieldError]) -> Errors:
    """Drop the errors that the stored block also has, so that unchanged values are not rejected."""
    known = frozenset(before)
    return (error for error in errors if error not in known)


def _not_allowed(item: WorkloadItem, config: SchedulingConfig, options: BuildOptions) -> Errors:
    for policy in _policies(config.policy):
        if policy not in options.allowed_policies:
            yield forbidden(item.at(item.input.policy), f"the policy `{policy}` is not supported by this controller")
    for mode in _modes(config.disruption_mode):
        if mode not in options.allowed_disruption_modes:
            where = item.at(item.input.disruption_mode)
            yield forbidden(where, f"the disruption mode `{mode}` is not supported by this controller")


def _contradictions(item: WorkloadItem, config: SchedulingConfig, options: BuildOptions) -> Errors:
    """Yield errors for the mode `all` without a gang, and for a preemption policy that its class rules out."""
    if PolicyOption.BASIC in _policies(config.policy) and ModeOption.ALL in _modes(config.disruption_mode):
        yield invalid(item.at(item.input.disruption_mode), "all", "needs the policy `gang`")
    try:
        preemption_policy_of(item, config, options.priority_classes)
    except BuilderError as error:
        yield FieldError(CauseType.INVALID, item.path, error.problem)


def _policies(policy: PodGroupSchedulingPolicy | None) -> list[PolicyOption]:
    """Return the options that a policy selects. An unset policy selects basic."""
    if policy is None or policy.gang is None:
        return [PolicyOption.BASIC]
    return [PolicyOption.GANG] if policy.basic is None else [PolicyOption.BASIC, PolicyOption.GANG]


def _modes(mode: DisruptionMode | None) -> list[ModeOption]:
    """Return the options that a mode selects. An unset mode selects single."""
    if mode is None or mode.all is None:
        return [ModeOption.SINGLE]
    return [ModeOption.ALL] if mode.single is None else [ModeOption.SINGLE, ModeOption.ALL]
