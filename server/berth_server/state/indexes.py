"""Indexes over the related objects, so that plugins need not scan them all.

A *related object* is any object besides items, candidates and groups that affects placement, such as a claim.

A plugin can define its own, such as the free volumes of each StorageClass, and asks `View.index` for it by its class.
The first use builds the index, so a cluster that never needs it pays nothing. Building can take long, so
`Indexes.build` can also do it ahead of time, in steps between which other work runs.

`ReferenceIndex` is built in, and finds for example the VolumeAttachments of a Node. `ClusterState` keeps the index up
to date, and plugins read it through `View.referring`.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import ClassVar, Protocol, TypeVar, cast

from berth_server.objects.related import Referring, Related, RelatedKey


class RelatedIndex(Protocol):
    """An index over the related objects of `KINDS`. Its answers must not depend on the order of the changes."""

    KINDS: ClassVar[frozenset[str]]

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Apply the addition (`before` is None), update, or removal (`after` is None) of one object."""
        ...


T = TypeVar("T", bound=RelatedIndex)


class Indexes:
    """Builds each index when it is first used, and keeps it up to date from then on."""

    __slots__ = ("_backlogs", "_built", "_related")

    def __init__(self, related: Mapping[RelatedKey, Related]) -> None:
        self._related = related
        self._built: dict[type[RelatedIndex], RelatedIndex] = {}
        self._backlogs: dict[type[RelatedIndex], dict[RelatedKey, Related]] = {}
        """For each index that is being built, the objects that the index does not have yet."""

    def get(self, index_type: type[T]) -> T:
        """Return the complete index of that type."""
        if index_type not in self._built or index_type in self._backlogs:
            for _ in self.build(index_type):  # run all remaining steps now
                pass
        return cast("T", self._built[index_type])

    def build(self, index_type: type[RelatedIndex]) -> Iterator[None]:
        """Complete an index, and yield after each object. At a yield, objects may change and the index may be used."""
        if index_type not in self._built:
            self._built[index_type] = index_type()
            self._backlogs[index_type] = self._new_backlog(index_type)

        # The backlog is looked up anew after each yield, because another user of the index may have finished it.
        while self._backlogs.get(index_type):
            _key, related = self._backlogs[index_type].popitem()
            self._built[index_type].apply(None, related)
            yield
        self._backlogs.pop(index_type, None)

    def _new_backlog(self, index_type: type[RelatedIndex]) -> dict[RelatedKey, Related]:
        """Return the objects that an index follows. The order is reversed, because `popitem` takes the last first."""
        last_first = reversed(list(self._related.items()))
        return {key: related for key, related in last_first if related.kind in index_type.KINDS}

    def changed(self, kind: str, before: Related | None, after: Related | None) -> None:
        """Apply a change of one object to the indexes that follow its kind."""
        for index_type, index in self._built.items():
            if kind not in index.KINDS:
                continue
            backlog = self._backlogs.get(index_type)
            if backlog and before is not None and before.key in backlog:
                # An unfinished index must get the old version first, because the change removes that one.
                index.apply(None, backlog.pop(before.key))
            index.apply(before, after)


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
