"""Finds the terms and labels of placed items across namespaces, so that a decision reads only what concerns it.

A *term* is anything in `Item.terms` through which a placed item affects others, such as an anti-affinity term or a host
port. A new Pod must respect the anti-affinity of Pods in every namespace, and a cluster may have thousands of
namespaces. The catalog answers two questions without visiting them all:

- Which terms may select an item with these labels? See `selecting`.
- Which namespaces may have items that this selector matches? See `namespaces`.

`Targets` counts the terms and labels within one namespace, and reports here when one first appears there or disappears.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Any

from berth_server.objects.selectors import Operator, SelectingTerm, Selector
from berth_server.state.selecting import BySelector

OwnedTerm = tuple[str, Any]
"""The namespace of the items that have a term, and the term."""
_Label = tuple[str, str]
"""(key, value)."""


class TargetCatalog:
    """The distinct terms and labels of the placed items of one kind."""

    __slots__ = ("_by_type", "_namespaces", "_selecting")

    def __init__(self) -> None:
        self._selecting: dict[str | None, BySelector[OwnedTerm]] = {}
        """The terms that select items by label, keyed by the only namespace that they cover, or None for several."""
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
        if isinstance(term, SelectingTerm):
            self._selecting.setdefault(term.only_namespace, BySelector()).add((namespace, term), term.selector)
        else:
            self._by_type.setdefault(type(term), {})[namespace, term] = None

    def remove_term(self, namespace: str, term: Hashable) -> None:
        """Undo `add_term`."""
        if isinstance(term, SelectingTerm):
            self._selecting[term.only_namespace].remove((namespace, term))
            if not self._selecting[term.only_namespace]:
                del self._selecting[term.only_namespace]
        else:
            del self._by_type[type(term)][namespace, term]
            if not self._by_type[type(term)]:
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
        for scope in (namespace, None):  # None stands for the terms that cover several namespaces
            if scope in self._selecting:
                yield from self._selecting[scope].near(labels)  # a superset of the terms that match

    def namespaces(self, selector: Selector) -> Collection[str] | None:
        """Return the namespaces in which the selector may match an item, or None if it requires no label's value."""
        if selector.requirements is None:
            return ()  # this selector matches nothing
        # For each In requirement, and each of its values: the namespaces that have that label.
        by_requirement = [
            [self._namespaces.get((requirement.key, value), []) for value in requirement.values]
            for requirement in selector.requirements
            if requirement.operator is Operator.IN
        ]
        if not by_requirement:
            return None
        # A match must meet every In requirement, so the one that occurs in the fewest namespaces is enough.
        rarest = min(by_requirement, key=lambda lists: sum(map(len, lists)))
        return {namespace for namespaces in rarest for namespace in namespaces}
