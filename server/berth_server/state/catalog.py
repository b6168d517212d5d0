"""Finds the terms and labels of placed items across namespaces, so that a decision reads only what concerns it.

A *term* is anything in `Item.terms` through which a placed item affects others, such as an anti-affinity term or a host
port. A new Pod must respect the anti-affinity of Pods in every namespace, and a cluster may have thousands of
namespaces. The catalog answers two questions without visiting them all:

- Which terms may select an item with these labels? See `selecting`.
- Which namespaces may have items that this selector matches? See `namespaces`.

`Targets` counts the terms and labels within one namespace, and reports here when one first appears there or disappears.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Any, Final

from berth_server.objects.selectors import Operator, Requirement, SelectingTerm, Selector
from berth_server.state.selecting import BySelector

OwnedTerm = tuple[str, Any]
"""The namespace of the items that have a term, and the term."""
_Label = tuple[str, str]
"""(key, value)."""
_SEVERAL_NAMESPACES: Final = None
"""The `only_namespace` of a term that covers more than one."""


class TargetCatalog:
    """The distinct terms and labels of the placed items of one kind."""

    __slots__ = ("_by_type", "_namespaces", "_selecting")

    def __init__(self) -> None:
        self._selecting: dict[str | None, BySelector[OwnedTerm]] = {}
        """The terms that select items by label, by the only namespace that they cover, or by _SEVERAL_NAMESPACES."""
        self._by_type: dict[type, dict[OwnedTerm, None]] = {}
        """All other terms, such as host ports, by their Python type. The inner dict is an ordered set."""
        self._namespaces: dict[_Label, list[str]] = {}
        """The namespaces of each label. A label mostly has one, and a set would take three times a list's memory."""

    @property
    def has_terms(self) -> bool:
        """Whether any item has a term."""
        return bool(self._selecting or self._by_type)

    def add_term(self, namespace: str, term: Hashable) -> None:
        """Add a term that is new in a namespace."""
        owned_term = (namespace, term)
        if isinstance(term, SelectingTerm):
            terms_of_scope = self._selecting.setdefault(term.only_namespace, BySelector())
            terms_of_scope.add(owned_term, term.selector)
        else:
            terms_of_type = self._by_type.setdefault(type(term), {})
            terms_of_type[owned_term] = None

    def remove_term(self, namespace: str, term: Hashable) -> None:
        """Undo `add_term`."""
        owned_term = (namespace, term)
        if isinstance(term, SelectingTerm):
            terms_of_scope = self._selecting[term.only_namespace]
            terms_of_scope.remove(owned_term)
            if not terms_of_scope:
                del self._selecting[term.only_namespace]
        else:
            terms_of_type = self._by_type[type(term)]
            del terms_of_type[owned_term]
            if not terms_of_type:
                del self._by_type[type(term)]

    def add_label(self, namespace: str, label: _Label) -> None:
        """Add a label that is new in a namespace."""
        self._namespaces.setdefault(label, []).append(namespace)

    def remove_label(self, namespace: str, label: _Label) -> None:
        """Undo `add_label`."""
        self._namespaces[label].remove(namespace)
        if not self._namespaces[label]:
            del self._namespaces[label]

    def of_type(self, term_type: type) -> Iterable[OwnedTerm]:
        """Return the terms of a type that is no SelectingTerm."""
        return self._by_type.get(term_type, ())

    def selecting(self, namespace: str, labels: Mapping[str, str]) -> Iterator[OwnedTerm]:
        """Yield the terms that may select an item with this namespace and these labels."""
        for scope in (namespace, _SEVERAL_NAMESPACES):
            if scope in self._selecting:
                yield from self._selecting[scope].near(labels)  # a superset of the terms that match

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
