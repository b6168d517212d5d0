"""Validates references: `controllerRef`, `workloadRef` and the parent. The referenced objects are not looked up.

`old` is the stored value. `case.same` is true for an update that leaves the value unchanged, and `frozen` is the error
"field is immutable".
"""

from berth.workload.errors import forbidden, frozen, required
from berth.workload.gates import Gate
from berth.workload.models import TypedLocalObjectReference, WorkloadReference
from berth.workload.validation.case import Case, Errors, formatted, required_name
from berth.workload.validation.formats import long_name, path_segment, short_name


def controller_ref(
    new: TypedLocalObjectReference | None, old: TypedLocalObjectReference | None, path: str, case: Case
) -> Errors:
    """Validate `controllerRef`. It is immutable, and its kind and name must be valid URL path segments.

    An empty apiGroup means the core API group.
    """
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        if new.api_group:
            yield from formatted(new.api_group, f"{path}.apiGroup", long_name)
        yield from required_name(new.kind, f"{path}.kind", path_segment)
        yield from required_name(new.name, f"{path}.name", path_segment)


def workload_ref(new: WorkloadReference | None, old: WorkloadReference | None, path: str, case: Case) -> Errors:
    """Validate `workloadRef`: immutable, and both names are required."""
    if case.same(new, old):
        return
    if case.update:
        yield frozen(path)
    elif new is not None:
        yield from required_name(new.workload_name, f"{path}.workloadName", long_name)
        yield from required_name(new.template_name, f"{path}.templateName", short_name)


def required_workload_ref(
    new: WorkloadReference | None, old: WorkloadReference | None, path: str, case: Case
) -> Errors:
    """Validate a CompositePodGroup's required `workloadRef`. Removing it yields two errors: immutable and required."""
    yield from workload_ref(new, old, path, case)
    if new is None and not case.same(new, old):
        yield required(path)


def parent(new: str | None, old: str | None, path: str, case: Case, *, gated: bool) -> Errors:
    """Validate `parentCompositePodGroupName`: an immutable DNS subdomain. A group may even name itself.

    With `gated`, as in a PodGroup, the field is forbidden while the feature gate CompositePodGroup is disabled.
    """
    if case.same(new, old):
        return
    is_gated_off = gated and Gate.COMPOSITE not in case.gates and new is not None
    if is_gated_off:
        yield forbidden(path, f"may not be set while the feature gate {Gate.COMPOSITE} is disabled")
    if case.update:
        yield frozen(path)
    elif new is not None and not is_gated_off:
        yield from formatted(new, path, long_name)
