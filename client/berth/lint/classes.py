"""Decodes the input's PriorityClasses once, and selects the ones that each object needs.

A PriorityClass that is not in the input is assumed to exist, and to have the priority and preemption policy that the
referring object states.
"""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from berth.workload import DecodeError, ObjectMeta, PriorityClass, read_part
from berth.workload.admission import SYSTEM_CLASSES

_SYSTEM_CLASS_NAMES: Final = frozenset(item.name for item in SYSTEM_CLASSES)


class NeededClasses(NamedTuple):
    """The PriorityClasses with which to review one object."""

    classes: list[PriorityClass]
    """The default classes, and each class that the object names. A missing class has a substitute."""
    newly_missing: dict[str, str]
    """The name of each class that is not in the input and that no earlier object names, with the field that does."""


class PriorityClassIndex:
    """The input's PriorityClasses, indexed by name, and a list of those that set `globalDefault`."""

    __slots__ = ("_by_name", "_defaults", "_missing_names")

    def __init__(self, bodies: Iterable[dict[str, Any]]) -> None:
        self._by_name: dict[str, PriorityClass] = {}
        self._missing_names: set[str] = set()
        for body in bodies:
            fields = {name: value for name, value in body.items() if name not in ("apiVersion", "kind")}
            try:
                priority_class = read_part(PriorityClass, fields, unknown="drop")
            except DecodeError:
                continue  # reported when the class itself is reviewed
            self._by_name.setdefault(priority_class.name, priority_class)
        self._defaults = [priority_class for priority_class in self._by_name.values() if priority_class.global_default]

    def needed_by(self, body: dict[str, Any]) -> NeededClasses:
        """Return the classes with which to review an object."""
        needed = NeededClasses(classes=list(self._defaults), newly_missing={})
        spec = body.get("spec")
        if not isinstance(spec, dict):
            return needed

        substitutes: dict[str, PriorityClass] = {}
        for path, part in _spec_and_templates(spec):
            name = part.get("priorityClassName")
            if not isinstance(name, str) or not name or name in _SYSTEM_CLASS_NAMES:
                continue
            if name in self._by_name:
                needed.classes.append(self._by_name[name])
                continue
            substitutes.setdefault(name, _substitute_class(name, part))
            if name not in self._missing_names:
                self._missing_names.add(name)
                needed.newly_missing[name] = f"{path}.priorityClassName"
        needed.classes.extend(substitutes.values())
        return needed


def _substitute_class(name: str, part: dict[str, Any]) -> PriorityClass:
    """Return a substitute for a missing class, with the priority and policy of the spec or template that names it."""
    value = part.get("priority")
    policy = part.get("preemptionPolicy")
    return PriorityClass(
        metadata=ObjectMeta(name=name),
        value=value if isinstance(value, int) else 0,
        preemption_policy=policy if isinstance(policy, str) else None,
    )


def _spec_and_templates(spec: dict[str, Any]) -> Iterable[tuple[str, dict[str, Any]]]:
    """Yield a spec and all templates nested in it, each with its field path."""
    pending = [("spec", spec)]
    for path, part in pending:
        yield path, part
        for field in ("podGroupTemplates", "compositePodGroupTemplates"):
            templates = part.get(field)
            if isinstance(templates, list):
                pending += [
                    (f"{path}.{field}[{at}]", each) for at, each in enumerate(templates) if isinstance(each, dict)
                ]
