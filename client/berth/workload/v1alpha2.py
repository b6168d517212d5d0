"""The models of scheduling.k8s.io/v1alpha2 (Kubernetes v1.36), and their conversion to and from the common models.

No API server since v1.37 serves this version, so the conversion is based on documentation and fixtures alone. It never
loses data: a field that the other version cannot express raises an error that names it.
"""

from typing import Any, ClassVar, TypeVar

from msgspec.structs import replace

from berth.workload.codec import field_names
from berth.workload.models import (
    DisruptionMode,
    Empty,
    Int32,
    Model,
    ObjectMeta,
    PodGroup,
    PodGroupResourceClaim,
    PodGroupSchedulingPolicy,
    PodGroupSpec,
    PodGroupStatus,
    PodGroupTemplate,
    SchedulingConstraints,
    TypedLocalObjectReference,
    Workload,
    WorkloadReference,
    WorkloadSpec,
)
from berth.workload.type_checks import DecodeError

ModelT = TypeVar("ModelT", bound=Model)

# The field path of a whole object, for errors.
_ROOT_PATH = ""
# The type of a PodGroup's condition in v1alpha2, and in later versions.
_SCHEDULED = "PodGroupScheduled"
_INITIALLY_SCHEDULED = "PodGroupInitiallyScheduled"
# The disruption mode of later versions for each of v1alpha2's strings.
_MODE_BY_V1ALPHA2_NAME = {"Pod": DisruptionMode(single=Empty()), "PodGroup": DisruptionMode(all=Empty())}


class NotExpressibleError(ValueError):
    """The requested version cannot express a field of the object.

    Attributes:
        version: the requested version.
        field: the field's path in v1beta1.
    """

    def __init__(self, version: str, field: str) -> None:
        self.version = version
        self.field = field
        super().__init__(f"{version} cannot express {field}")


class TemplateV1alpha2(Model, frozen=True):
    """PodGroupTemplate of v1.36. The disruption mode is a string, and there is no preemption policy."""

    name: str = ""
    scheduling_policy: PodGroupSchedulingPolicy = PodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    resource_claims: tuple[PodGroupResourceClaim, ...] = ()
    disruption_mode: str | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None


class WorkloadSpecV1alpha2(Model, frozen=True):
    """WorkloadSpec of v1.36. It has only leaf templates, because composite templates were added in v1.37."""

    controller_ref: TypedLocalObjectReference | None = None
    pod_group_templates: tuple[TemplateV1alpha2, ...] = ()


class WorkloadV1alpha2(Model, frozen=True):
    """Workload of v1.36."""

    metadata: ObjectMeta = ObjectMeta()
    spec: WorkloadSpecV1alpha2 = WorkloadSpecV1alpha2()


class TemplateOfWorkload(Model, frozen=True):
    """The value of `podGroupTemplateRef.workload`."""

    workload_name: str = ""
    pod_group_template_name: str = ""


class TemplateRef(Model, frozen=True):
    """`podGroupTemplateRef`, which later versions call `workloadRef`."""

    workload: TemplateOfWorkload | None = None


class PodGroupSpecV1alpha2(Model, frozen=True):
    """PodGroupSpec of v1.36: no parent, no preemption policy."""

    pod_group_template_ref: TemplateRef | None = None
    scheduling_policy: PodGroupSchedulingPolicy = PodGroupSchedulingPolicy()
    scheduling_constraints: SchedulingConstraints | None = None
    resource_claims: tuple[PodGroupResourceClaim, ...] = ()
    disruption_mode: str | None = None
    priority_class_name: str = ""
    priority: Int32 | None = None


class PodGroupV1alpha2(Model, frozen=True):
    """PodGroup of v1.36."""

    metadata: ObjectMeta = ObjectMeta()
    spec: PodGroupSpecV1alpha2 = PodGroupSpecV1alpha2()
    status: PodGroupStatus = PodGroupStatus()

    # The fields that an API server writes even when they are unset.
    served: ClassVar[frozenset[str]] = frozenset({"spec", "status"})


def workload_from_v1alpha2(old: WorkloadV1alpha2) -> Workload:
    """Convert a v1alpha2 Workload to the common model.

    Raises:
        DecodeError: an unknown disruption mode, or a field that only a later version has.
    """
    templates = []
    for index, template in enumerate(old.spec.pod_group_templates):
        path = f"spec.podGroupTemplates[{index}]"
        mode = _mode_from_v1alpha2(template.disruption_mode, f"{path}.disruptionMode")
        templates.append(_copy_as(PodGroupTemplate, template, path, disruption_mode=mode))

    spec = _copy_as(WorkloadSpec, old.spec, "spec", pod_group_templates=tuple(templates))
    return _copy_as(Workload, old, _ROOT_PATH, spec=spec)


def pod_group_from_v1alpha2(old: PodGroupV1alpha2) -> PodGroup:
    """Convert a v1alpha2 PodGroup to the common model.

    Raises:
        DecodeError: an unknown disruption mode, a template reference without `workload`, or a field of later versions.
    """
    reference = _reference_from_v1alpha2(old.spec.pod_group_template_ref)
    mode = _mode_from_v1alpha2(old.spec.disruption_mode, "spec.disruptionMode")
    spec = _copy_as(PodGroupSpec, old.spec, "spec", workload_ref=reference, disruption_mode=mode)

    status = _rename_condition(old.status, _SCHEDULED, _INITIALLY_SCHEDULED)
    return _copy_as(PodGroup, old, _ROOT_PATH, spec=spec, status=status)


def workload_to_v1alpha2(new: Workload) -> WorkloadV1alpha2:
    """Convert a Workload to v1alpha2.

    Raises:
        NotExpressibleError: composite templates, a preemption policy, or a disruption mode without exactly one member.
    """
    if new.spec.composite_pod_group_templates:
        raise NotExpressibleError("v1alpha2", "spec.compositePodGroupTemplates")
    templates = []
    for index, item in enumerate(new.spec.pod_group_templates):
        path = f"spec.podGroupTemplates[{index}]"
        _refuse_if_set(item.preemption_policy, f"{path}.preemptionPolicy")
        mode = _mode_to_v1alpha2(item.disruption_mode, f"{path}.disruptionMode")
        templates.append(_copy_as(TemplateV1alpha2, item, path, disruption_mode=mode))
    spec = _copy_as(WorkloadSpecV1alpha2, new.spec, "spec", pod_group_templates=tuple(templates))
    return _copy_as(WorkloadV1alpha2, new, _ROOT_PATH, spec=spec)


def pod_group_to_v1alpha2(new: PodGroup) -> PodGroupV1alpha2:
    """Convert a PodGroup to v1alpha2.

    Raises:
        NotExpressibleError: a parent, a preemption policy, a disruption mode without exactly one member, or a condition
            of type PodGroupScheduled, which would be read back as another type.
    """
    _refuse_if_set(new.spec.parent_composite_pod_group_name, "spec.parentCompositePodGroupName")
    _refuse_if_set(new.spec.preemption_policy, "spec.preemptionPolicy")
    reference = _reference_to_v1alpha2(new.spec.workload_ref)
    mode = _mode_to_v1alpha2(new.spec.disruption_mode, "spec.disruptionMode")
    spec = _copy_as(PodGroupSpecV1alpha2, new.spec, "spec", pod_group_template_ref=reference, disruption_mode=mode)

    for index, condition in enumerate(new.status.conditions):
        if condition.type == _SCHEDULED:
            raise NotExpressibleError("v1alpha2", f"status.conditions[{index}].type {_SCHEDULED}")
    status = _rename_condition(new.status, _INITIALLY_SCHEDULED, _SCHEDULED)
    return _copy_as(PodGroupV1alpha2, new, _ROOT_PATH, spec=spec, status=status)


def _copy_as(model: type[ModelT], source: Model, path: str, **changed: Any) -> ModelT:
    """Build a `model` from `changed` and the fields that it shares with `source`, whose field path is `path`.

    The unknown fields of `source`, which are in its `extra`, are kept. Raises DecodeError if `model` knows one of them.
    """
    for name in source.extra or ():
        if name in field_names(model):
            raise DecodeError(f"{path}.{name}" if path else name, "is a field of another version")

    shared = {name: getattr(source, name) for name in model.__struct_fields__ if name in source.__struct_fields__}
    return model(**(shared | changed))


def _reference_from_v1alpha2(reference: TemplateRef | None) -> WorkloadReference | None:
    if reference is None:
        return None
    workload = reference.workload
    # Later versions have no wrapper around `workload`, and so no place for the wrapper's unknown fields.
    if workload is None or reference.extra:
        raise DecodeError("spec.podGroupTemplateRef", "must have `workload` and nothing else")
    path = "spec.podGroupTemplateRef.workload"
    return _copy_as(WorkloadReference, workload, path, template_name=workload.pod_group_template_name)


def _reference_to_v1alpha2(reference: WorkloadReference | None) -> TemplateRef | None:
    if reference is None:
        return None
    workload = _copy_as(
        TemplateOfWorkload, reference, "spec.workloadRef", pod_group_template_name=reference.template_name
    )
    return TemplateRef(workload=workload)


def _refuse_if_set(value: object, field: str) -> None:
    """Raise NotExpressibleError if a field that v1alpha2 lacks has a value."""
    if value is not None:
        raise NotExpressibleError("v1alpha2", field)


def _mode_from_v1alpha2(mode: str | None, field: str) -> DisruptionMode | None:
    if mode is None:
        return None
    if mode not in _MODE_BY_V1ALPHA2_NAME:
        raise DecodeError(field, "must be Pod or PodGroup")
    return _MODE_BY_V1ALPHA2_NAME[mode]


def _mode_to_v1alpha2(mode: DisruptionMode | None, field: str) -> str | None:
    if mode is None:
        return None
    for word, equivalent in _MODE_BY_V1ALPHA2_NAME.items():
        if mode == equivalent:
            return word
    raise NotExpressibleError("v1alpha2", field)


def _rename_condition(status: PodGroupStatus, old_type: str, new_type: str) -> PodGroupStatus:
    conditions = tuple(
        replace(condition, type=new_type) if condition.type == old_type else condition
        for condition in status.conditions
    )
    return replace(status, conditions=conditions)
