"""Finds the Services or affinity terms whose label selectors match an item, without trying every selector.

Each selector is filed under one label that it requires. For example, `app=web,tier=front` may be filed under `app=web`.
A lookup then visits only the selectors that are filed under one of the item's labels.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from typing import Final, Generic, TypeVar

from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.selectors import Operator, Requirement, Selector

T = TypeVar("T", bound=Hashable)
_ANY_VALUE: Final = None
"""Stands for the value of a label in an Exists requirement, which accepts every value."""


class BySelector(Generic[T]):
    """A set of entries with a selector each. An entry is filed under one label that its selector requires."""

    __slots__ = ("_buckets", "_filed", "_unfiled")

    def __init__(self) -> None:
        self._buckets: dict[str, dict[str | None, dict[T, None]]] = {}
        """A label's key -> its value -> the entries filed there."""
        self._filed: dict[T, Requirement] = {}
        """The requirement under which each entry is filed."""
        self._unfiled: dict[T, None] = {}
        """The entries whose selectors require no label."""

    def add(self, entry: T, selector: Selector) -> None:
        """Add an entry that is not in the set."""
        required = _required_labels(selector)
        if not required:
            self._unfiled[entry] = None
            return

        # The releases of one Helm chart share most labels, so take the label under which the fewest entries are filed.
        rarest = min(required, key=self._rank_for_filing)
        self._filed[entry] = rarest
        by_value = self._buckets.setdefault(rarest.key, {})
        for value in _accepted_values(rarest):
            by_value.setdefault(value, {})[entry] = None

    def remove(self, entry: T) -> None:
        """Remove an entry that is in the set."""
        requirement = self._filed.pop(entry, None)
        if requirement is None:
            del self._unfiled[entry]
            return
        by_value = self._buckets[requirement.key]
        for value in _accepted_values(requirement):
            del by_value[value][entry]
            if not by_value[value]:
                del by_value[value]
        if not by_value:
            del self._buckets[requirement.key]

    def near(self, labels: Mapping[str, str]) -> list[T]:
        """Return every entry whose selector matches `labels`, and a few more. The caller must check each selector."""
        entries = [*self._unfiled]
        for key, value in labels.items():
            if key in self._buckets:
                by_value = self._buckets[key]
                entries += by_value.get(value, ())
                entries += by_value.get(_ANY_VALUE, ())
        return entries

    def __bool__(self) -> bool:
        return bool(self._filed or self._unfiled)

    def _rank_for_filing(self, requirement: Requirement) -> tuple[bool, int]:
        """Rank a requirement as the place to file an entry: In before Exists, then the emptier buckets first."""
        by_value = self._buckets.get(requirement.key, {})
        is_exists = not requirement.values
        filed_entries = sum(len(by_value.get(value, ())) for value in requirement.values)
        return is_exists, filed_entries


class SelectorIndex:
    """Finds the Services that select a Pod. Controllers are looked up by name instead, so they are not indexed.

    A Service's selector is a map of labels, such as `app: web`, so it requires one specific value for each of them. A
    Service without any such requirement selects no Pod, and is not indexed.
    """

    __slots__ = ("_buckets", "_filed")

    def __init__(self) -> None:
        self._buckets: dict[tuple[str, str, str], BySelector[RelatedKey]] = {}
        """The Services by (kind of the affected items, "Service", namespace)."""
        self._filed: dict[RelatedKey, Selector] = {}

    def put(self, related: Related) -> None:
        """Add or update an object. Anything but a Service with such a selector is ignored."""
        if related.kind != "Service":
            return
        key = related.key
        selector = related.value
        self.remove(key)
        if not isinstance(selector, Selector):
            return
        if _requires_one_value(selector):
            self._buckets.setdefault(_scope_of(key), BySelector()).add(key, selector)
            self._filed[key] = selector

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is indexed."""
        if self._filed.pop(key, None) is not None:
            scope = _scope_of(key)
            self._buckets[scope].remove(key)
            if not self._buckets[scope]:
                del self._buckets[scope]

    def matching(self, scope: tuple[str, str, str], labels: Mapping[str, str]) -> Iterator[Selector]:
        """Yield the selectors that match `labels`. `scope` is (kind of the items, "Service", namespace)."""
        if scope not in self._buckets:
            return
        for key in self._buckets[scope].near(labels):
            if self._filed[key].matches(labels):
                yield self._filed[key]


def _required_labels(selector: Selector) -> list[Requirement]:
    """Return the requirements that an item can meet only by having the label."""
    requirements = selector.requirements or ()
    return [requirement for requirement in requirements if requirement.operator in (Operator.IN, Operator.EXISTS)]


def _accepted_values(requirement: Requirement) -> Iterable[str | None]:
    return requirement.values or (_ANY_VALUE,)


def _requires_one_value(selector: Selector) -> bool:
    """Whether the selector requires some label to have one specific value, as `app=web` does."""
    requirements = selector.requirements or ()
    return any(requirement.operator is Operator.IN and len(requirement.values) == 1 for requirement in requirements)


def _scope_of(key: RelatedKey) -> tuple[str, str, str]:
    item_kind, kind, namespace, _name = key
    return item_kind, kind, namespace
