"""Validates the `schedulingPolicy` of leaves and composites.

The choice between `basic` and `gang` is immutable; only the count inside `gang` may change.

`old` is the stored policy, or None on create. `case.same` is true for an update that leaves a value unchanged, and
`frozen` is the error "field is immutable".
"""

from berth.workload.errors import frozen, invalid, required
from berth.workload.models import CompositePodGroupSchedulingPolicy, PodGroupSchedulingPolicy
from berth.workload.validation.case import Case, Errors
from berth.workload.validation.shapes import exactly_one

Policy = PodGroupSchedulingPolicy | CompositePodGroupSchedulingPolicy


def scheduling_policy(new: Policy, old: Policy | None, path: str, case: Case) -> Errors:
    """Validate a PodGroup's or template's policy.

    Exactly one of `basic` and `gang` must be set, that choice is immutable, and a gang's count must be at least 1.
    """
    if case.same(new, old):
        return
    stored_choices = None if old is None else _which_choices_are_set(old)
    yield from exactly_one(_which_choices_are_set(new), stored_choices, path, case)

    if case.update and old is not None:
        if new.basic != old.basic:
            yield frozen(f"{path}.basic")
        is_gang = new.gang is not None
        was_gang = old.gang is not None
        if is_gang != was_gang:
            yield frozen(f"{path}.gang")
            return

    if new.gang is not None:
        yield from _check_count(new, old, path, case)


def composite_group_policy(new: Policy, old: Policy | None, path: str, case: Case) -> Errors:
    """Validate a CompositePodGroup's policy like a template's. Before v1.38, its count is immutable too."""
    if not case.update or case.release.composite_counts_change:
        yield from scheduling_policy(new, old, path, case)
    elif new != old:
        yield frozen(path)


def _check_count(new: Policy, old: Policy | None, path: str, case: Case) -> Errors:
    """Require a `minCount` or `minGroupCount` of at least 1. A count of 0 is reported as missing."""
    count = _count_or_zero(new)
    if case.same(count, _count_or_zero(old)):
        return

    field_name, _ = min_count(new)
    count_path = f"{path}.gang.{field_name}"
    if count == 0:
        yield required(count_path)
    elif count < 1:
        yield invalid(count_path, count, "must be greater than or equal to 1")


def _count_or_zero(policy: Policy | None) -> int:
    """Return a policy's count. An unset count equals 0, as in Go."""
    if policy is None:
        return 0
    _, count = min_count(policy)
    return count or 0


def min_count(policy: Policy) -> tuple[str, int | None]:
    """Return the JSON name and the value of a policy's count. The value is None unless a gang sets it."""
    if isinstance(policy, PodGroupSchedulingPolicy):
        return "minCount", policy.gang.min_count if policy.gang else None
    return "minGroupCount", policy.gang.min_group_count if policy.gang else None


def _which_choices_are_set(policy: Policy) -> dict[str, bool]:
    """Return whether each of the two choices is set."""
    return {"basic": policy.basic is not None, "gang": policy.gang is not None}
