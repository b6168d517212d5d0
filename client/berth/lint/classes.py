"""Decodes the input's PriorityClasses once, and selects the ones that each object needs.

A PriorityClass that is not in the input is assumed to exist, and to have the priority and preemption policy that the
referring object states.
"""

from collections.abc import Iterable
from typing import Any, Final

from berth.workload import DecodeError, ObjectMeta, PriorityClass, read_part
from berth.workload.admission import SYSTEM_CLASSES

_SYSTEM: Final = frozenset(item.name for item in SYSTEM_CLASSES)


class Classes:
    """The input's PriorityClasses, indexed by name, and a list of those that set `globalDefault`."""

    __slots__ = ("_by_name", "_defaults")

    def __init__(self, bodies: Iterable[dict[str, Any]]) -> None:
        self._by_name: dict[str, PriorityClass] = {}
        for body in bodies:
            try:
                part = {name: value for name, value in body.items() if name not in ("apiVersion", "kind")}
                priority_class = read_part(PriorityClass, part, unknown="drop")
            except DecodeError:
                continue  # reported when the class itself is reviewed
            self._by_name.setdefault(priority_class.name, priority_class)
        self._defaults = [priority_class for priority_class in self._by_name.values() if priority_class.global_default]

    def concerning(self, body: dict[str, Any]) -> tuple[list[PriorityClass], list[str]]:
        """Return the classes needed to review an object, and the names of those that are not in the input.

        The first list has the default classes, and each class that the object names. A missing class gets a stand-in.
        """
        spec = body.get("spec")
        if not isinstance(spec, dict):
            return self._defaults, []
        needed = list(self._defaults)
        missing = []
        for part in _parts(spec):
            name = part.get("priorityClassName")
            if not isinstance(name, str) or not name or name in _SYSTEM:
                continue
            if name in self._by_name:
                needed.append(self._by_name[name])
            elif name not in missing:
                missing.append(name)
                needed.append(_assumed(name, part))
        return needed, missing


def _assumed(name: str, part: dict[str, Any]) -> PriorityClass:
    """Return a stand-in for a missing class, with the priority and the policy of the spec or template that names it."""
    value = part.get("priority")
    policy = part.get("preemptionPolicy")
    return PriorityClass(
        metadata=ObjectMeta(name=name),
        value=value if isinstance(value, int) else 0,
        preemption_policy=policy if isinstance(policy, str) else None,
    )


def _parts(spec: dict[str, Any]) -> Iterable[dict[str, Any]]:
    """Yield a spec and all templates nested in it."""
    pending = [spec]
    while pending:
        part = pending.pop()
        yield part
        for field in ("podGroupTemplates", "compositePodGroupTemplates"):
            templates = part.get(field)
            if isinstance(templates, list):
                pending += [template for template in templates if isinstance(template, dict)]
