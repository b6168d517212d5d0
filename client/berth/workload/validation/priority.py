"""Validates `priorityClassName`, `priority` and `preemptionPolicy`, which are immutable in templates and groups.

Admission checks that the class exists and matches the priority, and does so only for groups.

`old` is the stored value. `case.same` is true for an update that leaves the value unchanged, and `frozen` is the error
"field is immutable".
"""

from berth.workload.errors import forbidden, frozen, invalid, not_supported
from berth.workload.gates import Gate
from berth.workload.validation.case import Case, Errors, formatted
from berth.workload.validation.formats import long_name

# Kubernetes' HighestUserDefinablePriority. Higher values are reserved for the system classes.
MAX_PRIORITY = 1_000_000_000
NEVER = "Never"
PREEMPT_LOWER_PRIORITY = "PreemptLowerPriority"
PREEMPTION_POLICIES = (NEVER, PREEMPT_LOWER_PRIORITY)


def priority_class_name(new: str, old: str, path: str, case: Case) -> Errors:
    """Validate `priorityClassName`: a DNS subdomain, or empty."""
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
