"""Keeps the metadata that custom plugins read when an object is translated. Other annotations are dropped."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Any, TypeVar

from berth.plugins import Reads
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.resources import Resource

T = TypeVar("T")


class KeptMetadata:
    """The labels, annotations and names that the custom plugins of one kind read, in all profiles."""

    def __init__(self, reads: Iterable[Reads] = ()) -> None:
        every = list(reads)
        self._labels = sorted({key for reads in every for key in reads.item_labels})
        self._annotations = sorted({key for reads in every for key in reads.item_annotations})
        self._of_candidates = sorted({key for reads in every for key in reads.candidate_annotations})
        self._name = any(reads.item_name for reads in every)
        self._created = any(reads.item_created for reads in every)
        self._of_items = bool(self._labels or self._annotations or self._name or self._created)

    def added_to(self, seen: T, resource: Resource) -> T | Item | Candidate:
        """Return the translation of `resource` with the annotations that plugins read."""
        if self._of_items and isinstance(seen, Item):
            return self.marked(replace(seen, annotations=_only(resource.metadata.annotations, self._annotations)))
        if self._of_candidates and isinstance(seen, Candidate):
            return replace(seen, annotations=_only(resource.metadata.annotations, self._of_candidates))
        return seen

    def marked(self, item: Item) -> Item:
        """Copy the metadata that plugins read into the item's spec.

        The queue, groups and preemption treat items with equal specs as interchangeable, and retry an item whose spec
        changes. With the copy, both rules also hold for custom plugins.
        """
        if not self._of_items:
            return item
        values = (
            item.name if self._name else None,
            item.arrival if self._created else None,
            *map(item.labels.get, self._labels),
            *map((item.annotations or {}).get, self._annotations),
        )
        return replace(item, spec=_with_metadata(item.spec, values))


def _only(annotations: Mapping[str, str] | None, keys: Iterable[str]) -> dict[str, str] | None:
    return {key: annotations[key] for key in keys if key in annotations} or None if annotations else None


@lru_cache(maxsize=4096)
def _with_metadata(spec: Any, values: tuple[str | int | None, ...]) -> Any:
    """Return an interned copy of a spec, because many items share one."""
    return replace(spec, metadata=values)
