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
    yield from exactly_one(_members(new), _members(old) if old else None, path, case)
    if case.update and old is not None and new.basic != old.basic:
        yield frozen(f"{path}.basic")
    if case.update and old is not None and _members(new)["gang"] != _members(old)["gang"]:
        yield frozen(f"{path}.gang")
    elif new.gang is not None:
        yield from _count(new, old, path, case)


def composite_group_policy(new: Policy, old: Policy | None, path: str, case: Case) -> Errors:
    """Validate a CompositePodGroup's policy like a template's. Before v1.38, its count is immutable too."""
    if not case.update or case.release.composite_counts_change:
        yield from scheduling_policy(new, old, path, case)
    elif new != old:
        yield frozen(path)


def _count(new: Policy, old: Policy | None, path: str, case: Case) -> Errors:
    """Require a `minCount` or `minGroupCount` of at least 1. A count of 0 is reported as missing."""
    name, count = min_count(new)
    stored = None
    if old:
        _, stored = min_count(old)
    field = f"{path}.gang.{name}"
    if case.same(count or 0, stored or 0):  # an unset count equals 0, as in Go
        return
    if not count:
        yield required(field)
    elif count < 1:
        yield invalid(field, count, "must be greater than or equal to 1")


def min_count(policy: Policy) -> tuple[str, int | None]:
    """Return the JSON name and the value of a policy's count. The value is None unless a gang sets it."""
    if isinstance(policy, PodGroupSchedulingPolicy):
        return "minCount", policy.gang.min_count if policy.gang else None
    return "minGroupCount", policy.gang.min_group_count if policy.gang else None


def _members(policy: Policy) -> dict[str, bool]:
    """Return whether each of the two choices is set."""
    return {"basic": policy.basic is not None, "gang": policy.gang is not None}
