"""Resolves the name of a PriorityClass, as the API server's Priority admission plugin does."""

from collections.abc import Mapping
from typing import Any, ClassVar, Final

from berth_server.objects.followed import Api
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import Resource

PRIORITY_LABEL: Final = "berth.dev/priority-class"
"""The label with which a Run or a WorkflowRun names its class."""
PRIORITY_CLASS: Final = "PriorityClass"
PRIORITY_CLASSES: Final = Api(
    PRIORITY_CLASS, "scheduling.k8s.io", "v1", "priorityclasses", namespaced=False, has_status=False
)
SYSTEM_CLASSES: Final = {"system-node-critical": 2_000_001_000, "system-cluster-critical": 2_000_000_000}
"""The PriorityClasses that every cluster has."""
_POLICIES: Final = ("Never", "PreemptLowerPriority")


class NamedPriority(Frozen):
    """What a PriorityClass gives to the Runs that name it."""

    name: str
    value: int | None = None
    """None if the class is unknown."""
    preempts: bool = True


class BasePriorityClass(Resource, frozen=True, rename="camel"):
    """The fields of a PriorityClass. They stay untyped, so that one bad class in a file spoils no other."""

    kind: ClassVar[str] = PRIORITY_CLASS
    value: Any = None
    global_default: Any = None
    preemption_policy: Any = None

    def priority(self) -> NamedPriority:
        """Return what the class gives to a Run."""
        value = self.value if _is_int32(self.value) else None
        return NamedPriority(self.metadata.name, value, preempts=self.preemption_policy != "Never")


class PriorityClasses:
    """The system classes and the valid ones among `manifests`, which are indexed by name."""

    def __init__(self, manifests: Mapping[str, Mapping[str, Any]]) -> None:
        system_classes = {name: {"value": value} for name, value in SYSTEM_CLASSES.items()}
        all_classes = {**system_classes, **manifests}
        self._valid = {name: body for name, body in all_classes.items() if _is_int32(body.get("value"))}
        self.default = _name_of_default_class(self._valid)
        """The name of the class with `globalDefault`. If there are several, the lowest priority wins."""

    def needed_by(self, spec: Mapping[str, Any]) -> str | None:
        """Return the name of the class that gives a spec its priority.

        Return None if the spec already has a `priority`, or if it names no class and there is no default class.
        """
        if spec.get("priority") is not None:
            return None
        name = spec.get("priorityClassName") or self.default
        return name if isinstance(name, str) else None

    def fields(self, name: str) -> dict[str, Any] | None:
        """Return the fields that a class sets in a spec, or None if there is no such class."""
        priority_class = self._valid.get(name)
        if priority_class is None:
            return None
        fields = {"priorityClassName": name, "priority": priority_class["value"]}
        policy = priority_class.get("preemptionPolicy")
        if policy in _POLICIES:
            fields["preemptionPolicy"] = policy
        return fields


def _name_of_default_class(classes: Mapping[str, Mapping[str, Any]]) -> str | None:
    defaults = [(body["value"], name) for name, body in classes.items() if body.get("globalDefault")]
    if not defaults:
        return None
    _lowest_priority, name = min(defaults)
    return name


def _is_int32(value: object) -> bool:
    return type(value) is int and -(2**31) <= value < 2**31
