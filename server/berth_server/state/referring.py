"""Finds related objects by the name that they refer to, such as the VolumeAttachments of a Node."""

from collections.abc import Collection

from berth_server.objects.related import Referring, Related, RelatedKey


class ReferenceIndex:
    """Indexes the related objects whose value is a Referring, by its target."""

    __slots__ = ("_buckets", "_targets")

    def __init__(self) -> None:
        self._buckets: dict[tuple[str, str, str], dict[RelatedKey, Referring]] = {}
        self._targets: dict[RelatedKey, str] = {}

    def put(self, related: Related) -> None:
        """Add or update an object. One with another type of value is ignored."""
        key = related.key
        value = related.value
        self.remove(key)
        if isinstance(value, Referring):
            self._buckets.setdefault((*key[:2], value.target), {})[key] = value
            self._targets[key] = value.target

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is indexed."""
        if key in self._targets:
            place = (*key[:2], self._targets.pop(key))
            del self._buckets[place][key]
            if not self._buckets[place]:
                del self._buckets[place]

    def to(self, item_kind: str, kind: str, target: str) -> Collection[Referring]:
        """Return the values of the objects of one kind that refer to `target`."""
        bucket = self._buckets.get((item_kind, kind, target))
        return () if bucket is None else bucket.values()

    def keys_to(self, item_kind: str, kind: str, target: str) -> Collection[RelatedKey]:
        """Like `to`, but return the keys of the objects."""
        return self._buckets.get((item_kind, kind, target), ())
