"""Keeps the metadata that custom plugins read when a watched object is translated to an item or a candidate.

Translation drops annotations. If a custom plugin declares in its `Reads` that it needs one, such as `example.com/team`,
this module puts that annotation back.
"""

from collections.abc import Iterable, Mapping, Sequence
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

    def __init__(self, reads: Sequence[Reads] = ()) -> None:
        """`reads` has the declaration of each custom plugin."""
        self._item_labels = sorted({key for declared in reads for key in declared.item_labels})
        self._item_annotations = sorted({key for declared in reads for key in declared.item_annotations})
        self._candidate_annotations = sorted({key for declared in reads for key in declared.candidate_annotations})
        self._reads_name = any(declared.item_name for declared in reads)
        self._reads_created = any(declared.item_created for declared in reads)
        self._reads_items = bool(self._item_labels or self._item_annotations or self._reads_name or self._reads_created)

    def added_to(self, seen: T, resource: Resource) -> T | Item | Candidate:
        """Return `seen`, the translation of `resource`, with the annotations that plugins read."""
        if self._reads_items and isinstance(seen, Item):
            annotations = _select_annotations(resource.metadata.annotations, self._item_annotations)
            return self.marked(replace(seen, annotations=annotations))
        if self._candidate_annotations and isinstance(seen, Candidate):
            annotations = _select_annotations(resource.metadata.annotations, self._candidate_annotations)
            return replace(seen, annotations=annotations)
        return seen

    def marked(self, item: Item) -> Item:
        """Copy the metadata that plugins read into the item's spec.

        The queue, groups and preemption treat items with equal specs as interchangeable, and retry an item whose spec
        changes. With the copy, both rules also hold for custom plugins.
        """
        if not self._reads_items:
            return item
        name = item.name if self._reads_name else None
        creation_time = item.arrival if self._reads_created else None
        annotations = item.annotations or {}
        label_values = map(item.labels.get, self._item_labels)
        annotation_values = map(annotations.get, self._item_annotations)
        values = (name, creation_time, *label_values, *annotation_values)
        return replace(item, spec=_with_metadata(item.spec, values))


def _select_annotations(annotations: Mapping[str, str] | None, keys: Iterable[str]) -> dict[str, str] | None:
    """Return the annotations with these keys, or None if there are none."""
    if not annotations:
        return None
    selected = {key: annotations[key] for key in keys if key in annotations}
    return selected or None


@lru_cache(maxsize=4096)
def _with_metadata(spec: Any, values: tuple[str | int | None, ...]) -> Any:
    """Return a copy of a spec with these values. The copy is cached, so that equal items go on sharing one spec."""
    return replace(spec, metadata=values)
