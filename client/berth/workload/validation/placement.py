"""Validates `schedulingConstraints` and `disruptionMode`.

Each function yields the errors for one field. `old` is the stored value, and `case` says whether the request is an
update. Templates and groups have separate rules, because the API server treats a disabled feature gate differently for
each. `case.same` is true for an update that leaves the value unchanged, and `frozen` is the error "field is immutable".
"""

from berth.workload.errors import FieldError, forbidden, frozen, too_many
from berth.workload.gates import Gate
from berth.workload.models import DisruptionMode, SchedulingConstraints
from berth.workload.validation.case import Case, Errors, required_name
from berth.workload.validation.formats import label_key
from berth.workload.validation.shapes import exactly_one

MAX_TOPOLOGY = 1

Constraints = SchedulingConstraints | None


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
