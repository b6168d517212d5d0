"""Validates building blocks: the `Workload*` types of scheduling.k8s.io that other APIs embed in their specs.

Each block is validated in isolation. The embedding API decides which fields may change, how many claims are allowed,
and what an omitted count means. The rules are those of whole objects, called as for a create (`CREATION`), and so with
None for the stored value.
"""

from berth.workload.errors import FieldError, invalid
from berth.workload.models import DisruptionMode, SchedulingConstraints
from berth.workload.validation.case import CREATION, Errors
from berth.workload.validation.scheduling import Policy, disruption_mode, min_count, topology
from berth.workload.validation.shapes import exactly_one


def validate_policy_block(policy: Policy, path: str) -> list[FieldError]:
    """Require exactly one of `basic` and `gang`, and a count of at least 1 if it is set.

    A count of 0 is reported as Invalid here, whereas a group or template reports it as Required.
    """
    return list(_policy_errors(policy, path))


def validate_constraints_block(constraints: SchedulingConstraints, path: str) -> list[FieldError]:
    """Allow at most one topology constraint, whose key must be a label key."""
    return list(topology(constraints, path))


def validate_disruption_mode_block(mode: DisruptionMode, path: str) -> list[FieldError]:
    """Require exactly one of `single` and `all`."""
    return list(disruption_mode(mode, old=None, path=path, case=CREATION))


def _policy_errors(policy: Policy, path: str) -> Errors:
    is_set = {"basic": policy.basic is not None, "gang": policy.gang is not None}
    yield from exactly_one(is_set, old=None, path=path, case=CREATION)

    count_field, count = min_count(policy)  # the field is minCount or minGroupCount
    if count is not None and count < 1:
        yield invalid(f"{path}.gang.{count_field}", count, "must be greater than or equal to 1")
