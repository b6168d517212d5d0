"""Finds related objects by the name that they refer to, such as the VolumeAttachments of a Node.

`ClusterState` keeps the index up to date, and plugins read it through `View.referring`.
"""

from collections.abc import Collection

from berth_server.objects.related import Referring, Related, RelatedKey


class ReferenceIndex:
    """Indexes the related objects whose value is a `Referring`, by the name that they refer to."""

    __slots__ = ("_buckets", "_referred_names")

    def __init__(self) -> None:
        self._buckets: dict[tuple[str, str, str], dict[RelatedKey, Referring]] = {}
        """The objects by (kind of the affected items, the object's own kind, referred name)."""
        self._referred_names: dict[RelatedKey, str] = {}
        """The referred name of each indexed object."""

    def put(self, related: Related) -> None:
        """Add or update an object. An object whose value is no `Referring` is ignored."""
        key = related.key
        value = related.value
        self.remove(key)
        if isinstance(value, Referring):
            item_kind, kind, _namespace, _name = key
            self._buckets.setdefault((item_kind, kind, value.referred_name), {})[key] = value
            self._referred_names[key] = value.referred_name

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is indexed."""
        if key in self._referred_names:
            item_kind, kind, _namespace, _name = key
            bucket_key = (item_kind, kind, self._referred_names.pop(key))
            del self._buckets[bucket_key][key]
            if not self._buckets[bucket_key]:
                del self._buckets[bucket_key]

    def to(self, item_kind: str, kind: str, referred_name: str) -> Collection[Referring]:
        """Return the values of the objects of one kind that refer to `referred_name`."""
        bucket = self._buckets.get((item_kind, kind, referred_name))
        return () if bucket is None else bucket.values()

    def keys_to(self, item_kind: str, kind: str, referred_name: str) -> Collection[RelatedKey]:
        """Like `to`, but return the keys of the objects."""
        return self._buckets.get((item_kind, kind, referred_name), ())
