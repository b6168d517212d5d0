"""Admission of groups: resolves their PriorityClass and adds the protection finalizer.

Admission runs on create, after defaulting and before validation. If it rejects an object (403, without causes), no
field errors are reported. It never resolves the PriorityClass of a Workload's templates.
"""

from collections.abc import Iterable
from typing import TypeVar

from msgspec.structs import replace

from berth.workload.gates import Gate
from berth.workload.models import AnyObject, CompositePodGroup, ObjectMeta, Pod, PodGroup, PriorityClass
from berth.workload.releases import Release
from berth.workload.validation.formats import MAX_LONG_NAME
from berth.workload.validation.scheduling import PREEMPT_LOWER_PRIORITY

AnyGroupT = TypeVar("AnyGroupT", PodGroup, CompositePodGroup)

FINALIZER = "scheduling.k8s.io/podgroup-protection"
COMPOSITE_FINALIZER = "scheduling.k8s.io/compositepodgroup-protection"


class Forbidden(Exception):  # noqa: N818 - the name of the answer
    """Admission rejects the object with 403 Forbidden."""


def _built_in_class(name: str, value: int) -> PriorityClass:
    return PriorityClass(metadata=ObjectMeta(name=name), value=value, preemption_policy=PREEMPT_LOWER_PRIORITY)


# Every cluster has these classes. In v1.37 only Pods can use them, because their values exceed a group's limit.
SYSTEM_CLASSES = (
    _built_in_class("system-cluster-critical", 2_000_000_000),
    _built_in_class("system-node-critical", 2_000_001_000),
)

# Used when an object names no class and there is no default class.
_NO_CLASS = _built_in_class("", 0)
_SYSTEM_CLASSES_BY_NAME = {item.name: item for item in SYSTEM_CLASSES}


class PriorityClasses:
    """The PriorityClasses of a cluster, including the two system classes."""

    def __init__(self, classes: Iterable[PriorityClass] = ()) -> None:
        self._by_name = _SYSTEM_CLASSES_BY_NAME
        self.default = _NO_CLASS
        given = tuple(classes)
        if not given:  # the usual case shares the table of system classes, without a copy
            return
        self._by_name = _SYSTEM_CLASSES_BY_NAME | {item.name: item for item in given}
        defaults = [item for item in self._by_name.values() if item.global_default]
        # A race can leave two default classes. The lower value wins, and the name breaks a tie.
        self.default = min(defaults, key=lambda item: (item.value, item.name), default=_NO_CLASS)

    def __contains__(self, name: object) -> bool:
        return name in self._by_name

    def resolve(self, name: str) -> PriorityClass:
        """Return the named class, or the default class if the name is empty.

        Raises:
            Forbidden: there is no such class.
        """
        if not name:
            return self.default
        if name not in self._by_name:
            raise Forbidden(f"no PriorityClass with name {name[:MAX_LONG_NAME]} was found")
        return self._by_name[name]


def admit(new: AnyObject, classes: PriorityClasses, release: Release, gates: frozenset[Gate]) -> AnyObject:
    """Run admission on a new object, and return the object with the fields that admission fills in.

    Raises:
        Forbidden: the class is unknown, or conflicts with the object's priority or preemption policy.
    """
    match new:
        case PodGroup():
            return _with_finalizer(resolve_priority(new, classes, gates), FINALIZER)
        case CompositePodGroup():
            resolved = resolve_priority(new, classes, gates)
            return _with_finalizer(resolved, COMPOSITE_FINALIZER) if release.protects_composites else resolved
        case Pod():
            return _resolve_pod_priority(new, classes)
    return new  # admission fills in nothing for a Workload or a PriorityClass


def admit_update(new: AnyObject, old: AnyObject) -> AnyObject:
    """Keep a Pod's stored priority and preemption policy if an update omits them. Other kinds are unchanged."""
    if not isinstance(new, Pod) or not isinstance(old, Pod):
        return new
    spec = new.spec
    if spec.priority is None:
        spec = replace(spec, priority=old.spec.priority)
    if spec.preemption_policy is None:
        spec = replace(spec, preemption_policy=old.spec.preemption_policy)
    return replace(new, spec=spec)


def resolve_priority(group: AnyGroupT, classes: PriorityClasses, gates: frozenset[Gate]) -> AnyGroupT:
    """Fill in the group's class name, priority and preemption policy from its PriorityClass.

    In v1.37, defaulting has already set an omitted policy to PreemptLowerPriority. A group that omits the policy is
    therefore rejected if its class, named or default, has the policy Never.

    Raises:
        Forbidden: the class is unknown, or the group sets a priority (even 0) or policy that differs from the class's.
    """
    priority_class = classes.resolve(group.spec.priority_class_name)
    _check_priority(group.spec.priority, priority_class)
    spec = replace(group.spec, priority_class_name=priority_class.name, priority=priority_class.value)

    if Gate.PREEMPTION_POLICY in gates:
        policy = _resolve_policy(group.spec.preemption_policy, priority_class)
        spec = replace(spec, preemption_policy=policy)
    return replace(group, spec=spec)


def admit_class(new: PriorityClass, classes: PriorityClasses) -> None:
    """Reject a second default class. This runs after validation, on create and on update.

    Raises:
        Forbidden: another class is already the default.
    """
    another_is_default = classes.default.name not in (_NO_CLASS.name, new.name)
    if new.global_default and another_is_default:
        raise Forbidden(f"PriorityClass {classes.default.name} is already marked as default")


def _with_finalizer(group: AnyGroupT, finalizer: str) -> AnyGroupT:
    """Add the finalizer that every new group gets, even in a dry run."""
    meta: ObjectMeta = group.metadata
    if finalizer in meta.finalizers:
        return group
    return replace(group, metadata=replace(meta, finalizers=(*meta.finalizers, finalizer)))


def _resolve_pod_priority(pod: Pod, classes: PriorityClasses) -> Pod:
    """Resolve a Pod's priority like a group's. A Pod has no default policy that could conflict with its class."""
    priority_class = classes.resolve(pod.spec.priority_class_name)
    _check_priority(pod.spec.priority, priority_class)
    policy = _resolve_policy(pod.spec.preemption_policy, priority_class)
    spec = replace(
        pod.spec, priority_class_name=priority_class.name, priority=priority_class.value, preemption_policy=policy
    )
    return replace(pod, spec=spec)


def _check_priority(priority: int | None, priority_class: PriorityClass) -> None:
    """Raise Forbidden if an object sets another priority than its class has."""
    if priority is not None and priority != priority_class.value:
        raise Forbidden(f"priority {priority} must match {priority_class.value}, the value of the priority class")


def _resolve_policy(own_policy: str | None, priority_class: PriorityClass) -> str:
    """Return the preemption policy of the class. Raises Forbidden if the object sets another one."""
    class_policy = priority_class.preemption_policy or PREEMPT_LOWER_PRIORITY
    if own_policy is not None and own_policy != class_policy:
        raise Forbidden(f"preemptionPolicy must match {class_policy}, the policy of the priority class")
    return class_policy
