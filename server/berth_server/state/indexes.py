"""Indexes over related objects that plugins define, such as the free volumes of each StorageClass."""

from collections.abc import Mapping
from typing import ClassVar, Protocol, TypeVar, cast

from berth_server.objects.related import Related, RelatedKey


class RelatedIndex(Protocol):
    """An index over the related objects of `KINDS`. Its answers must not depend on the order of the changes."""

    KINDS: ClassVar[frozenset[str]]

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition, update or removal of one object."""
        ...


T = TypeVar("T", bound=RelatedIndex)


class Indexes:
    """Builds each index when it is first used, and keeps it up to date from then on."""

    __slots__ = ("_built", "_related")

    def __init__(self, related: Mapping[RelatedKey, Related]) -> None:
        self._related = related
        self._built: dict[type[RelatedIndex], RelatedIndex] = {}

    def get(self, index_type: type[T]) -> T:
        """Return the index of that type."""
        if index_type not in self._built:
            index = index_type()
            for thing in self._related.values():
                if thing.kind in index.KINDS:
                    index.apply(None, thing)
            self._built[index_type] = index
        return cast("T", self._built[index_type])

    def changed(self, kind: str, before: Related | None, after: Related | None) -> None:
        """Apply a change of one object to the indexes that follow its kind."""
        for index in self._built.values():
            if kind in index.KINDS:
                index.apply(before, after)
