"""Keeps the groups in the state that Pods declare outside the Workload API. `Ingest` reports what they depend on.

Such a group exists while it has a member. A PodGroup of the Workload API with the same name takes its place.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime

import msgspec

from berth_server.groups.model.declared import Membership, declared_group, membership_of
from berth_server.objects.conditions import OwnCondition, with_own
from berth_server.objects.declarations import FOREIGN_KINDS
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.context.listings import Named
from berth_server.state.cluster import ClusterState


class _Members:
    """The members of one group, kept so that an event does not cost a pass over a gang of thousands."""

    def __init__(self) -> None:
        self.arrivals: dict[Membership, list[int]] = {}
        """The sorted arrivals of the members that are otherwise equal."""

    def add(self, member: Membership) -> None:
        insort(self.arrivals.setdefault(member._replace(arrival=0), []), member.arrival)

    def remove(self, member: Membership) -> None:
        key = member._replace(arrival=0)
        arrivals = self.arrivals[key]
        del arrivals[bisect_left(arrivals, member.arrival)]
        if not arrivals:
            del self.arrivals[key]

    def sample(self) -> list[Membership]:
        """Return the oldest and the newest of each sort of member. The others do not affect the group."""
        return [key._replace(arrival=arrivals[end]) for key, arrivals in self.arrivals.items() for end in (0, -1)]


class DeclaredGroups:
    """Derives a group again whenever one of its members or its PodGroup changes. Not thread-safe."""

    def __init__(self, state: ClusterState, publish: Callable[[str], None]) -> None:
        """`publish` gets the UID of each group that was added, updated or removed."""
        self._state = state
        self._publish = publish
        self._members: dict[Named, _Members] = {}

    def member_changed(self, before: Item | None, after: Item | None) -> None:
        """Handle an added, updated or deleted item."""
        was, now = membership_of(before), membership_of(after)
        if was == now:
            return
        changed: dict[Named, None] = {}
        for item, membership, change in ((before, was, _Members.remove), (after, now, _Members.add)):
            if item is not None and membership is not None:
                name = (item.namespace, membership.declaration.name)
                change(self._members.setdefault(name, _Members()), membership)
                changed[name] = None
        for name in changed:
            if not self._members[name].arrivals:
                del self._members[name]
            self._derive(name)

    def object_changed(self, resource: str, name: Named) -> None:
        """Handle an added, updated or deleted object of any resource."""
        if name in self._members and (resource in FOREIGN_KINDS or resource == POD_GROUP):
            self._derive(name)

    def absence_changed(self, resource: str) -> None:
        """Handle a resource that can be listed now, or no longer."""
        for name in list(self._members) if resource in FOREIGN_KINDS else ():
            self._derive(name)

    def give_way(self, name: Named) -> None:
        """Remove the declared group with this name, if there is one."""
        known = self._state.groups.named(POD_GROUP, *name)
        if known is not None and known.source:
            self._state.remove_group(known.uid)
            self._publish(known.uid)

    def keep_conditions(self, uid: str, conditions: Sequence[OwnCondition], now: datetime) -> None:
        """Set conditions of a group, for which no object has a place. They are lost with this process."""
        if group := self._state.groups.get(uid):
            raw = msgspec.json.encode(with_own(group.conditions, conditions, now))
            self._state.put_group(replace(group, conditions=raw))
            self._publish(uid)

    def _derive(self, name: Named) -> None:
        """Bring the group with this name up to date."""
        known = self._state.groups.named(POD_GROUP, *name)
        if name not in self._members:
            self.give_way(name)
        elif known is None or known.source:
            group = declared_group(self._state.related, *name, self._members[name].sample())
            if group != known:
                self._state.put_group(replace(group, conditions=b"" if known is None else known.conditions))
                self._publish(group.uid)
