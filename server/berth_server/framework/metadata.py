"""Keeps the metadata that custom plugins read when a watched object is translated to an item or a candidate.

Translation drops annotations. If a custom plugin declares in its `Reads` that it needs one, such as `example.com/team`,
this module puts that annotation back.
"""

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
        declared = list(reads)
        self._item_labels = sorted({key for reads in declared for key in reads.item_labels})
        self._item_annotations = sorted({key for reads in declared for key in reads.item_annotations})
        self._candidate_annotations = sorted({key for reads in declared for key in reads.candidate_annotations})
        self._reads_name = any(reads.item_name for reads in declared)
        self._reads_created = any(reads.item_created for reads in declared)
        self._reads_items = bool(self._item_labels or self._item_annotations or self._reads_name or self._reads_created)

    def added_to(self, seen: T, resource: Resource) -> T | Item | Candidate:
        """Return `seen`, the translation of `resource`, with the annotations that plugins read."""
        if self._reads_items and isinstance(seen, Item):
            annotations = _only(resource.metadata.annotations, self._item_annotations)
            return self.marked(replace(seen, annotations=annotations))
        if self._candidate_annotations and isinstance(seen, Candidate):
            return replace(seen, annotations=_only(resource.metadata.annotations, self._candidate_annotations))
        return seen

    def marked(self, item: Item) -> Item:
        """Copy the metadata that plugins read into the item's spec.

        The queue, groups and preemption treat items with equal specs as interchangeable, and retry an item whose spec
        changes. With the copy, both rules also hold for custom plugins.
        """
        if not self._reads_items:
            return item
        values = (
            item.name if self._reads_name else None,
            item.arrival if self._reads_created else None,  # the creation time
            *map(item.labels.get, self._item_labels),
            *map((item.annotations or {}).get, self._item_annotations),
        )
        return replace(item, spec=_with_metadata(item.spec, values))


def _only(annotations: Mapping[str, str] | None, keys: Iterable[str]) -> dict[str, str] | None:
    """Return the annotations with these keys, or None if there are none."""
    if not annotations:
        return None
    return {key: annotations[key] for key in keys if key in annotations} or None


@lru_cache(maxsize=4096)
def _with_metadata(spec: Any, values: tuple[str | int | None, ...]) -> Any:
    """Return a copy of a spec with these values. The copy is cached, so that equal items go on sharing one spec."""
    return replace(spec, metadata=values)
