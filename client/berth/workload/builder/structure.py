"""Validates the structure of the blocks that the user wrote on one item, such as "exactly one of basic and gang".

A block is one scheduling setting. As in the API server, an update is not rejected for a value that it leaves unchanged,
even if the stored value is invalid.
"""

from collections.abc import Iterable, Iterator, Sequence

from berth.workload.builder.item import PolicyData, WorkloadInput, WorkloadItem
from berth.workload.builder.options import Frozen
from berth.workload.errors import FieldError
from berth.workload.models import DisruptionMode, PodGroupResourceClaim, SchedulingConstraints
from berth.workload.validation import (
    validate_constraints_block,
    validate_disruption_mode_block,
    validate_policy_block,
)
from berth.workload.validation.case import CREATION
from berth.workload.validation.claims import resource_claim

Errors = Iterator[FieldError]


def structure_errors(item: WorkloadItem, stored: WorkloadInput, forbidden_changes: frozenset[Frozen]) -> Errors:
    """Validate each block. `stored` has the blocks before the update, and is empty for a new item.

    A block in `forbidden_changes` is skipped, because it has the error "field is immutable" already.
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
