"""The table of the preemptions in progress, which the actuator and its helpers share.

An event names a single item, such as a Pod that was bound or a victim that has gone. So the table also finds a
preemption by its members, the items that its plan places, and by the leaving items that it awaits.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence

from berth_server.objects.item import Item
from berth_server.placement.preemption.ongoing import Ongoing

DryRun = asyncio.Task[str]
"""A dry run of a preemptor's binding. The task returns why the binding would fail, or "" if it would succeed."""


class OngoingTable:
    """The preemptions in progress. A queue entry has at most one, and a waiting item is a member of at most one."""

    def __init__(self) -> None:
        self.by_entry: dict[str, Ongoing] = {}
        """By the UID of the preemptor's queue entry, oldest first."""
        self._by_member: dict[str, Ongoing] = {}
        """By the UID of each nominated member that still waits."""
        self._by_awaited_item: dict[str, list[Ongoing]] = {}
        """By the UID of each leaving item. Several preemptions can wait for the same item."""
        self.dry_runs: set[DryRun] = set()
        """The dry runs that are in flight.

        Their preemptions keep capacity already, but may yet be called off. So no other preemption may evict, or lose
        its place, because of them.
        """

    def add(self, ongoing: Ongoing) -> None:
        """Add a preemption, with its members and the items that it awaits."""
        self.by_entry[ongoing.uid] = ongoing
        for uid in ongoing.waiting:
            self._by_member[uid] = ongoing
        for uid in ongoing.awaited:
            self._by_awaited_item.setdefault(uid, []).append(ongoing)

    def remove(self, ongoing: Ongoing) -> None:
        """Remove a preemption. The caller must also call `remove_member` for each member that still waits."""
        del self.by_entry[ongoing.uid]
        for uid in ongoing.awaited:
            self._by_awaited_item[uid].remove(ongoing)
            if not self._by_awaited_item[uid]:
                del self._by_awaited_item[uid]

    def is_current(self, ongoing: Ongoing) -> bool:
        """Whether a preemption has neither ended nor been replaced. Either can happen at any await."""
        return self.by_entry.get(ongoing.uid) is ongoing

    def find_by_member(self, uid: str) -> Ongoing | None:
        """Return the preemption in which an item is a waiting member, if any."""
        return self._by_member.get(uid)

    def remove_member(self, uid: str) -> None:
        """Forget that an item is a waiting member."""
        del self._by_member[uid]

    def find_awaiting(self, items: Iterable[Item]) -> Iterator[Ongoing]:
        """Yield, for each of the items, the preemptions that wait for it to leave."""
        for item in items:
            yield from self._by_awaited_item.get(item.uid, ())

    def pop_awaiting(self, uid: str) -> Sequence[Ongoing]:
        """Forget that an item is awaited, and return the preemptions that have waited for it."""
        return self._by_awaited_item.pop(uid, ())
