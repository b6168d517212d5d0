"""The models of scheduling.k8s.io/v1alpha2 (Kubernetes v1.36), and their conversion to and from the common models.

No API server since v1.37 serves this version, so the conversion is based on documentation and fixtures alone. It never
loses data: a field that the other version cannot express raises an error that names it.
"""

from collections.abc import Mapping
from typing import Any, ClassVar, TypeVar

import msgspec

from berth.workload.codec import DecodeError, field_names
from berth.workload.models import (
    Condition,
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

ModelT = TypeVar("ModelT", bound=Model)

# The type of a PodGroup's condition in v1alpha2, and in later versions.
_SCHEDULED = "PodGroupScheduled"
_INITIALLY_SCHEDULED = "PodGroupInitiallyScheduled"
# The disruption mode of later versions for each of v1alpha2's strings.
_MODES = {"Pod": DisruptionMode(single=Empty()), "PodGroup": DisruptionMode(all=Empty())}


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
    templates = tuple(
        _like(PodGroupTemplate, item, f"spec.podGroupTemplates[{index}]", disruption_mode=_mode_from(item, index))
        for index, item in enumerate(old.spec.pod_group_templates)
    )
    spec = _like(WorkloadSpec, old.spec, "spec", pod_group_templates=templates)
    return _like(Workload, old, "", spec=spec)


def pod_group_from_v1alpha2(old: PodGroupV1alpha2) -> PodGroup:
    """Convert a v1alpha2 PodGroup to the common model.

    Raises:
        DecodeError: an unknown disruption mode, a template reference without `workload`, or a field of later versions.
    """
    ref = None
    if old.spec.pod_group_template_ref is not None:
        workload = old.spec.pod_group_template_ref.workload
        # `extra` has the unknown fields. Later versions have no place for those of this wrapper.
        if workload is None or old.spec.pod_group_template_ref.extra:
            raise DecodeError("spec.podGroupTemplateRef", "must have `workload` and nothing else")
        where = "spec.podGroupTemplateRef.workload"
        ref = _like(WorkloadReference, workload, where, template_name=workload.pod_group_template_name)
    spec = _like(PodGroupSpec, old.spec, "spec", workload_ref=ref, disruption_mode=_mode_from(old.spec))
    conditions = tuple(_renamed(item, _SCHEDULED, _INITIALLY_SCHEDULED) for item in old.status.conditions)
    return _like(PodGroup, old, "", spec=spec, status=msgspec.structs.replace(old.status, conditions=conditions))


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
        _refuse_set(item.preemption_policy, f"{path}.preemptionPolicy")
        mode = _mode_to(item.disruption_mode, f"{path}.disruptionMode")
        templates.append(_like(TemplateV1alpha2, item, path, disruption_mode=mode))
    spec = _like(WorkloadSpecV1alpha2, new.spec, "spec", pod_group_templates=tuple(templates))
    return _like(WorkloadV1alpha2, new, "", spec=spec)


def pod_group_to_v1alpha2(new: PodGroup) -> PodGroupV1alpha2:
    """Convert a PodGroup to v1alpha2.

    Raises:
        NotExpressibleError: a parent, a preemption policy, a disruption mode without exactly one member, or a condition
            of type PodGroupScheduled, which would be read back as another type.
    """
    _refuse_set(new.spec.parent_composite_pod_group_name, "spec.parentCompositePodGroupName")
    _refuse_set(new.spec.preemption_policy, "spec.preemptionPolicy")
    ref = None
    if (source := new.spec.workload_ref) is not None:
        target = _like(TemplateOfWorkload, source, "spec.workloadRef", pod_group_template_name=source.template_name)
        ref = TemplateRef(workload=target)
    mode = _mode_to(new.spec.disruption_mode, "spec.disruptionMode")
    spec = _like(PodGroupSpecV1alpha2, new.spec, "spec", pod_group_template_ref=ref, disruption_mode=mode)
    for index, condition in enumerate(new.status.conditions):
        if condition.type == _SCHEDULED:
            raise NotExpressibleError("v1alpha2", f"status.conditions[{index}].type {_SCHEDULED}")
    conditions = tuple(_renamed(item, _INITIALLY_SCHEDULED, _SCHEDULED) for item in new.status.conditions)
    return _like(
        PodGroupV1alpha2, new, "", spec=spec, status=msgspec.structs.replace(new.status, conditions=conditions)
    )


def _like(model: type[ModelT], source: Model, path: str, **changed: Any) -> ModelT:
    """Build a `model` from `changed` and the fields that it shares with `source`. Unknown fields are kept.

    `path` is the field path of `source` for errors, and is "" for a whole object.
    """
    _refuse_known(source.extra, model, path)
    shared = {name for name in model.__struct_fields__ if name in source.__struct_fields__ and name not in changed}
    return model(**{name: getattr(source, name) for name in shared}, **changed)


def _refuse_known(extra: Mapping[str, Any] | None, model: type[Model], path: str) -> None:
    for name in extra or ():
        if name in field_names(model):  # an unknown field of the source must not become a known one
            raise DecodeError(f"{path}.{name}" if path else name, "is a field of another version")


def _refuse_set(value: object, field: str) -> None:
    """Raise NotExpressibleError if a field that v1alpha2 lacks has a value."""
    if value is not None:
        raise NotExpressibleError("v1alpha2", field)


def _mode_from(item: TemplateV1alpha2 | PodGroupSpecV1alpha2, index: int | None = None) -> DisruptionMode | None:
    """Convert a v1alpha2 disruption mode. `index` is the template's position, or None for a PodGroup's spec."""
    if item.disruption_mode is None:
        return None
    if item.disruption_mode not in _MODES:
        path = "spec" if index is None else f"spec.podGroupTemplates[{index}]"
        raise DecodeError(f"{path}.disruptionMode", "must be Pod or PodGroup")
    return _MODES[item.disruption_mode]


def _mode_to(mode: DisruptionMode | None, field: str) -> str | None:
    if mode is None:
        return None
    for word, equivalent in _MODES.items():
        if mode == equivalent:
            return word
    raise NotExpressibleError("v1alpha2", field)


def _renamed(condition: Condition, old: str, new: str) -> Condition:
    return msgspec.structs.replace(condition, type=new) if condition.type == old else condition
