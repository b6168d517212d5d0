"""Finds the effects and labels of placed items across namespaces, so that a decision reads only what concerns it.

A new Pod must respect the anti-affinity of Pods in every namespace, and a cluster may have thousands of namespaces. The
catalog answers two questions without visiting them all:

- Which effects may select an item with these labels? See `selecting`.
- Which namespaces may have items that this selector matches? See `namespaces`.

`Targets` counts the effects and labels within one namespace, and reports here when one first appears there or
disappears.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Any, Final

from berth_server.objects.selectors import Operator, Requirement, SelectingTerm, Selector
from berth_server.state.selecting import BySelector

NamespacedEffect = tuple[str, Any]
"""The namespace of the items that have an effect, and the effect."""
_Label = tuple[str, str]
"""(key, value)."""
_SEVERAL_NAMESPACES: Final = None
"""The `only_namespace` of an effect that covers more than one."""


class TargetCatalog:
    """The distinct effects and labels of the placed items of one kind."""

    __slots__ = ("_by_type", "_namespaces", "_selecting")

    def __init__(self) -> None:
        self._selecting: dict[str | None, BySelector[NamespacedEffect]] = {}
        """The effects that select items by label, by the only namespace that they cover, or by _SEVERAL_NAMESPACES."""
        self._by_type: dict[type, dict[NamespacedEffect, None]] = {}
        """All other effects, such as host ports, by their Python type. The inner dict is an ordered set."""
        self._namespaces: dict[_Label, list[str]] = {}
        """The namespaces of each label. A label mostly has one, and a set would take three times a list's memory."""

    @property
    def has_effects(self) -> bool:
        """Whether any item has an effect."""
        return bool(self._selecting or self._by_type)

    def add_effect(self, namespace: str, effect: Hashable) -> None:
        """Add an effect that is new in a namespace."""
        namespaced = (namespace, effect)
        if isinstance(effect, SelectingTerm):
            effects_of_scope = self._selecting.setdefault(effect.only_namespace, BySelector())
            effects_of_scope.add(namespaced, effect.selector)
        else:
            effects_of_type = self._by_type.setdefault(type(effect), {})
            effects_of_type[namespaced] = None

    def remove_effect(self, namespace: str, effect: Hashable) -> None:
        """Undo `add_effect`."""
        namespaced = (namespace, effect)
        if isinstance(effect, SelectingTerm):
            effects_of_scope = self._selecting[effect.only_namespace]
            effects_of_scope.remove(namespaced)
            if not effects_of_scope:
                del self._selecting[effect.only_namespace]
        else:
            effects_of_type = self._by_type[type(effect)]
            del effects_of_type[namespaced]
            if not effects_of_type:
                del self._by_type[type(effect)]

    def add_label(self, namespace: str, label: _Label) -> None:
        """Add a label that is new in a namespace."""
        self._namespaces.setdefault(label, []).append(namespace)

    def remove_label(self, namespace: str, label: _Label) -> None:
        """Undo `add_label`."""
        self._namespaces[label].remove(namespace)
        if not self._namespaces[label]:
            del self._namespaces[label]

    def of_type(self, effect_type: type) -> Iterable[NamespacedEffect]:
        """Return the effects of a type that is no SelectingTerm."""
        return self._by_type.get(effect_type, ())

    def selecting(self, namespace: str, labels: Mapping[str, str]) -> Iterator[NamespacedEffect]:
        """Yield the effects that may select an item with this namespace and these labels."""
        for scope in (namespace, _SEVERAL_NAMESPACES):
            if scope in self._selecting:
                yield from self._selecting[scope].near(labels)  # a superset of the effects that match

    def namespaces(self, selector: Selector) -> Collection[str] | None:
        """Return the namespaces in which the selector may match an item, or None if it requires no label's value."""
        if selector.requirements is None:
            return ()  # this selector matches nothing
        in_requirements = [each for each in selector.requirements if each.operator is Operator.IN]
        if not in_requirements:
            return None

        # A match must meet every In requirement, so the one that occurs in the fewest namespaces is enough.
        rarest = min(in_requirements, key=self._count_occurrences)
        namespaces: set[str] = set()
        for value in rarest.values:
            namespaces.update(self._namespaces.get((rarest.key, value), ()))
        return namespaces

    def _count_occurrences(self, requirement: Requirement) -> int:
        """Count the namespaces that have a label which an In requirement accepts, once for each such label."""
        labels = [(requirement.key, value) for value in requirement.values]
        return sum(len(self._namespaces.get(label, ())) for label in labels)
