"""Validates PriorityClasses, and a Pod's reference to its group. The rest of a Pod's spec is not validated."""

from berth.workload.errors import FieldError, forbidden, frozen, invalid, not_supported, required
from berth.workload.models import Pod, PodSpec, PriorityClass
from berth.workload.validation.case import Case, Errors, formatted
from berth.workload.validation.formats import long_name
from berth.workload.validation.metadata import changed_metadata, new_metadata
from berth.workload.validation.scheduling import MAX_PRIORITY, PREEMPTION_POLICIES

_SYSTEM_PREFIX = "system-"


def pod_metadata_and_group(new: Pod, old: Pod | None) -> Errors:
    """Validate a Pod's metadata and `spec.schedulingGroup`.

    That field is immutable, must name a PodGroup, and rules out eviction responders. The PodGroup is not looked up.
    """
    if old is None:
        yield from new_metadata(new.metadata)
    else:
        yield from changed_metadata(new.metadata, old.metadata)
        if new.spec.scheduling_group != old.spec.scheduling_group:
            yield forbidden("spec", "pod updates may not change spec.schedulingGroup")

    if new.spec.scheduling_group is not None:
        yield from _check_scheduling_group(new.spec)


def _check_scheduling_group(spec: PodSpec) -> Errors:
    field = "spec.schedulingGroup.podGroupName"
    name = spec.scheduling_group.pod_group_name if spec.scheduling_group else None
    if name is None:
        yield invalid(field, None, "must specify one of: `podGroupName`")
    else:
        yield from formatted(name, field, long_name)
    if spec.eviction_responders:
        yield forbidden("spec.schedulingGroup", "may not be set when evictionResponders is set")


def priority_class(new: PriorityClass, old: PriorityClass | None, case: Case) -> Errors:
    """Validate a PriorityClass: no `system-` prefix, a value of at most 1000000000, and immutable value and policy."""
    if old is None:
        yield from _check_new_class(new)
    else:
        yield from _check_changed_class(new, old, case)


def _check_new_class(new: PriorityClass) -> Errors:
    yield from new_metadata(new.metadata)
    if new.name.startswith(_SYSTEM_PREFIX):
        yield forbidden("metadata.name", f"names with the prefix '{_SYSTEM_PREFIX}' are reserved for system use only")
    elif new.value > MAX_PRIORITY:
        yield forbidden("value", f"the highest value of a user's class is {MAX_PRIORITY}")

    if new.preemption_policy == "":
        yield required("preemptionPolicy")
    elif new.preemption_policy is not None and new.preemption_policy not in PREEMPTION_POLICIES:
        yield not_supported("preemptionPolicy", new.preemption_policy, PREEMPTION_POLICIES)


def _check_changed_class(new: PriorityClass, old: PriorityClass, case: Case) -> Errors:
    yield from changed_metadata(new.metadata, old.metadata)
    if new.value != old.value:
        cause_type = case.release.class_value_changed  # Forbidden in v1.37, and Invalid in later releases
        yield FieldError(cause_type, "value", "may not be changed in an update")
    if new.preemption_policy != old.preemption_policy:
        yield frozen("preemptionPolicy")
