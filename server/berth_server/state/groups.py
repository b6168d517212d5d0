"""Which groups there are, and who is in them: PodGroups, CompositePodGroups, and the items that name a PodGroup.

Members and children are found by the name that they give, whichever was seen first. Whether what comes of it is a tree
that can be placed is not asked here. Written by `ClusterState` alone.
"""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.objects.item import Item

_Named = tuple[str, str]
"""(namespace, name)."""


class Groups:
    """By UID, by name, and what is below each."""

    __slots__ = ("_by_name", "_by_uid", "_children", "_members")

    def __init__(self) -> None:
        self._by_uid: dict[str, Group] = {}
        self._by_name: dict[tuple[str, str, str], str] = {}
        self._children: dict[_Named, set[str]] = {}
        self._members: dict[_Named, set[str]] = {}

    def put(self, group: Group) -> None:
        """The group was observed, first or again. Another UID under a known name takes the place of that one."""
        name = (group.kind, group.namespace, group.name)
        self.remove(self._by_name.get(name, ""))
        self.remove(group.uid)
        self._by_uid[group.uid] = group
        self._by_name[name] = group.uid
        if group.parent:
            self._children.setdefault((group.namespace, group.parent), set()).add(group.uid)

    def remove(self, uid: str) -> None:
        """The group is gone; of one that is not known, nothing."""
        group = self._by_uid.pop(uid, None)
        if group is not None:
            del self._by_name[group.kind, group.namespace, group.name]
            if group.parent:
                _discard(self._children, (group.namespace, group.parent), uid)

    def follow(self, before: Item | None, after: Item | None) -> None:
        """An item was observed, or is gone: follow the link that it has."""
        if before is not None and before.group and (after is None or after.group != before.group):
            _discard(self._members, (before.namespace, before.group), before.uid)
        if after is not None and after.group:
            self._members.setdefault((after.namespace, after.group), set()).add(after.uid)

    def get(self, uid: str) -> Group | None:
        """Return the group of that UID."""
        return self._by_uid.get(uid)

    def by_uid(self, uid: str) -> Group:
        """Return the group of a UID that is there."""
        return self._by_uid[uid]

    def named(self, kind: str, namespace: str, name: str) -> Group | None:
        """Return the group of that name."""
        return self._by_uid.get(self._by_name.get((kind, namespace, name), ""))

    def parent(self, group: Group) -> Group | None:
        """Return the composite that a group names; None: it names none, or that is not there."""
        return self.named(COMPOSITE_POD_GROUP, group.namespace, group.parent) if group.parent else None

    def children(self, group: Group) -> list[Group]:
        """Return the groups that name a composite, as they are placed: oldest first, then by name."""
        if group.kind != COMPOSITE_POD_GROUP:
            return []
        found = (self._by_uid[uid] for uid in self._children.get((group.namespace, group.name), ()))
        return sorted(found, key=lambda each: (each.arrival, each.name, each.kind))

    def members(self, group: Group) -> list[str]:
        """Return the UIDs of the items that name a PodGroup."""
        return sorted(self.linked(group))

    def linked(self, group: Group) -> AbstractSet[str]:
        """Return the same in no order and at no cost. Live until the next await."""
        return self._members.get((group.namespace, group.name), frozenset()) if group.kind == POD_GROUP else frozenset()

    def priority_of(self, item: Item) -> int:
        """Return the priority that counts for an item: its PodGroup's if that is known, else its own."""
        group = self.named(POD_GROUP, item.namespace, item.group) if item.group else None
        return item.priority if group is None else group.priority

    def size(self, group: Group) -> int:
        """Count the items that name a PodGroup, whatever has become of them."""
        return len(self._members.get((group.namespace, group.name), ()))

    def __iter__(self) -> Iterator[Group]:
        return iter(self._by_uid.values())

    def __len__(self) -> int:
        return len(self._by_uid)


def _discard(index: dict[_Named, set[str]], key: _Named, uid: str) -> None:
    index[key].discard(uid)
    if not index[key]:
        del index[key]
