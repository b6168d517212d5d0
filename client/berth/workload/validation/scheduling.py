"""Validates the scheduling settings that templates and groups share. Each function yields the errors of one field.

The settings are immutable: only the count inside `gang` may change. Templates and groups have separate rules for their
constraints, because the API server treats a disabled feature gate differently for each.

`old` is the stored value, and `case` says whether the request is an update. `case.same` is true for an update that
leaves the value unchanged, and `frozen` is the error "field is immutable".

A *leaf* is the template of a PodGroup, and a *composite* that of a CompositePodGroup.
"""

from berth.workload.errors import FieldError, forbidden, frozen, invalid, not_supported, required, too_many
from berth.workload.gates import Gate
from berth.workload.models import (
    CompositePodGroupSchedulingPolicy,
    DisruptionMode,
    PodGroupSchedulingPolicy,
    SchedulingConstraints,
)
from berth.workload.validation.case import Case, Errors, formatted, required_name
from berth.workload.validation.formats import label_key, long_name
from berth.workload.validation.shapes import exactly_one

Policy = PodGroupSchedulingPolicy | CompositePodGroupSchedulingPolicy

MAX_TOPOLOGY = 1

Constraints = SchedulingConstraints | None

# Kubernetes' HighestUserDefinablePriority. Higher values are reserved for the system classes.
MAX_PRIORITY = 1_000_000_000
NEVER = "Never"
PREEMPT_LOWER_PRIORITY = "PreemptLowerPriority"
PREEMPTION_POLICIES = (NEVER, PREEMPT_LOWER_PRIORITY)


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


# --- constraints and the disruption mode ------------------------------------------------------------------------------


def leaf_template_constraints(new: Constraints, old: Constraints, path: str, case: Case) -> Errors:
    """Validate a leaf template's constraints: immutable, and forbidden while their gate is disabled (KEP-5732)."""
    if case.same(new, old):
        return
    yield from _forbidden_without_gate(new, path, case)
    if case.update:
        yield frozen(path)
    elif new is not None:
        yield from topology(new, path)


def pod_group_constraints(new: Constraints, old: Constraints, path: str, case: Case) -> Errors:
    """Validate a PodGroup's constraints. They are immutable, but may be removed while their gate is disabled."""
    if case.same(new, old):
        return
    if Gate.TOPOLOGY not in case.gates:
        yield from _forbidden_without_gate(new, path, case)
    elif case.update:
        yield frozen(path)
    elif new is not None:
        yield from topology(new, path)


def composite_constraints(new: Constraints, old: Constraints, path: str, case: Case) -> Errors:
    """Validate the constraints of a composite template or group. They are immutable and have no gate of their own."""
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        yield from topology(new, path)


def topology(new: SchedulingConstraints, path: str) -> Errors:
    """Allow at most one topology constraint, whose key is a label key. A longer list gets only the length error."""
    if len(new.topology) > MAX_TOPOLOGY:
        yield too_many(f"{path}.topology", len(new.topology), MAX_TOPOLOGY)
        return
    for index, item in enumerate(new.topology):
        yield from required_name(item.key, f"{path}.topology[{index}].key", label_key)


def disruption_mode(new: DisruptionMode | None, old: DisruptionMode | None, path: str, case: Case) -> Errors:
    """Validate `disruptionMode`: immutable and, if set, with exactly one of `single` and `all`."""
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        is_set = {"single": new.single is not None, "all": new.all is not None}
        yield from exactly_one(is_set, old=None, path=path, case=case)


def _forbidden_without_gate(new: object, path: str, case: Case) -> list[FieldError]:
    if new is None or Gate.TOPOLOGY in case.gates:
        return []
    return [forbidden(path, f"may not be set while the feature gate {Gate.TOPOLOGY} is disabled")]


# --- priority and preemption ------------------------------------------------------------------------------------------


def priority_class_name(new: str, old: str, path: str, case: Case) -> Errors:
    """Validate `priorityClassName`: a DNS subdomain, or empty.

    Admission checks that the class exists and matches the priority, and does so only for groups.
    """
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new:
        yield from formatted(new, path, long_name)


def priority(new: int | None, old: int | None, path: str, case: Case) -> Errors:
    """Validate `priority`: some releases allow at most 1000000000, and there is no lower bound."""
    limit = case.release.max_group_priority
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None and limit is not None and new > limit:
        yield invalid(path, new, f"must be less than or equal to {limit}")


def preemption_policy(new: str | None, old: str | None, path: str, case: Case) -> Errors:
    """Validate `preemptionPolicy`: Never or PreemptLowerPriority, and forbidden if its gate is disabled (KEP-5710)."""
    if case.same(new, old):
        return
    is_gated_off = Gate.PREEMPTION_POLICY not in case.gates and new is not None
    if is_gated_off:
        yield forbidden(path, f"may not be set while the feature gate {Gate.PREEMPTION_POLICY} is disabled")
    if case.update:
        yield frozen(path)
    elif new is not None and not is_gated_off and new not in PREEMPTION_POLICIES:
        yield not_supported(path, new, PREEMPTION_POLICIES)
