"""An index of PodGroups and CompositePodGroups, with their children and members.

Members and children refer to their group by name, so they may be observed before or after it. This module does not
validate the resulting trees. Only `ClusterState` changes the index.
"""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.objects.item import Item

_Named = tuple[str, str]
"""(namespace, name)."""


class Groups:
    """Looks up groups by UID or by name, and finds their children and members."""

    __slots__ = ("_by_name", "_by_uid", "_children", "_members", "version")

    def __init__(self) -> None:
        self.version = 0
        """Incremented when a group is added, changed or removed."""
        self._by_uid: dict[str, Group] = {}
        self._by_name: dict[tuple[str, str, str], str] = {}
        """(kind, namespace, name) -> the group's UID."""
        self._children: dict[_Named, set[str]] = {}
        """The name of a CompositePodGroup -> the UIDs of the groups that name it as their parent."""
        self._members: dict[_Named, set[str]] = {}
        """The name of a PodGroup -> the UIDs of the items that name it."""

    def put(self, group: Group) -> None:
        """Add or update a group. A new UID under a known name replaces the old group."""
        name = (group.kind, group.namespace, group.name)
        if name in self._by_name:
            self.remove(self._by_name[name])
        self.remove(group.uid)  # this group's earlier version, which may have had another name

        self.version += 1
        self._by_uid[group.uid] = group
        self._by_name[name] = group.uid
        if group.parent:
            self._children.setdefault((group.namespace, group.parent), set()).add(group.uid)

    def remove(self, uid: str) -> None:
        """Remove a group. Do nothing if it is unknown."""
        group = self._by_uid.pop(uid, None)
        if group is None:
            return
        self.version += 1
        del self._by_name[group.kind, group.namespace, group.name]
        if group.parent:
            _discard(self._children, (group.namespace, group.parent), uid)

    def update_membership(self, before: Item | None, after: Item | None) -> None:
        """Update the membership of an item. `before` is None for a new item, and `after` for a deleted one."""
        if before is not None and before.group:
            stays_in_group = after is not None and after.group == before.group
            if not stays_in_group:
                _discard(self._members, (before.namespace, before.group), before.uid)
        if after is not None and after.group:
            self._members.setdefault((after.namespace, after.group), set()).add(after.uid)

    def get(self, uid: str) -> Group | None:
        """Return the group with that UID, or None."""
        return self._by_uid.get(uid)

    def by_uid(self, uid: str) -> Group:
        """Return the group with that UID. Raises KeyError if it is unknown."""
        return self._by_uid[uid]

    def named(self, kind: str, namespace: str, name: str) -> Group | None:
        """Return the group with that name, or None."""
        return self._by_uid.get(self._by_name.get((kind, namespace, name), ""))

    def parent(self, group: Group) -> Group | None:
        """Return a group's parent, or None if it is a root or its parent does not exist."""
        return self.named(COMPOSITE_POD_GROUP, group.namespace, group.parent) if group.parent else None

    def children(self, group: Group) -> list[Group]:
        """Return the children of a CompositePodGroup in placement order: oldest first, then by name."""
        if group.kind != COMPOSITE_POD_GROUP:
            return []
        child_uids = self._children.get((group.namespace, group.name), ())
        children = [self._by_uid[uid] for uid in child_uids]
        return sorted(children, key=lambda child: (child.arrival, child.name, child.kind))

    def members(self, group: Group) -> list[str]:
        """Return the sorted UIDs of a PodGroup's members."""
        return sorted(self.linked(group))

    def linked(self, group: Group) -> AbstractSet[str]:
        """Return the UIDs of a PodGroup's members without copying. The set is valid until the next await."""
        if group.kind != POD_GROUP:
            return frozenset()
        # Use the current name, because the group of a gang execution may have been renamed since the caller got it.
        current_version = self._by_uid.get(group.uid, group)
        return self.naming(group.namespace, current_version.name)

    def naming(self, namespace: str, name: str) -> AbstractSet[str]:
        """Return the UIDs of the items that name this PodGroup, which need not exist. The set is not a copy."""
        return self._members.get((namespace, name), frozenset())

    def priority_of(self, item: Item) -> int:
        """Return an item's effective priority: that of its PodGroup if the group is known, else its own."""
        group = self.named(POD_GROUP, item.namespace, item.group) if item.group else None
        return item.priority if group is None else group.priority

    def is_below(self, item: Item, kind: str, namespace: str, name: str) -> bool:
        """Whether an item is a member of the named group, or of one of its descendants."""
        seen = set()  # the parents of an invalid tree may form a cycle
        group = self.named(POD_GROUP, item.namespace, item.group or "")
        while group is not None and group.uid not in seen:
            seen.add(group.uid)
            group = self.parent(group)
        return self._by_name.get((kind, namespace, name)) in seen

    def has_any_below(self, root: Group, uids: AbstractSet[str]) -> bool:
        """Whether one of these UIDs is that of a member of a root group, or of one of its descendants."""
        if root.parent:
            return False  # no root any more, and the parents of an invalid tree may form a cycle
        groups = [root]
        for group in groups:
            groups += self.children(group)
        return any(not uids.isdisjoint(self.linked(group)) for group in groups)

    def size(self, group: Group) -> int:
        """Count a PodGroup's members, in any phase."""
        return len(self._members.get((group.namespace, group.name), ()))

    def __iter__(self) -> Iterator[Group]:
        return iter(self._by_uid.values())

    def __len__(self) -> int:
        return len(self._by_uid)


def _discard(index: dict[_Named, set[str]], key: _Named, uid: str) -> None:
    index[key].discard(uid)
    if not index[key]:
        del index[key]
