"""Unassigns the members of gangs that are stuck below their minimum.

A crash between two binds, or failed writes, can leave a group partly bound with no member started. Such groups go first
in the queue, but two of them can deadlock. For example, there are 4 slots, and two gangs of 4 have 2 members bound
each.

So after a timeout, the members of the group with the lowest priority are unassigned. The remaining groups are then
retried, and get PAUSE_SECONDS to use the freed capacity before the next group is unassigned. Only Runs can be
unassigned: the bind of a Pod is final.
"""

import asyncio
from math import inf
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.framework.kind import GROUP_BELOW_MIN_COUNT
from berth_server.groups.model.assembly import members_below
from berth_server.groups.model.boost import boost_of
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.placement.recovery.rescue import why_not_taken_back
from berth_server.placement.writes.dispatcher import AT_ONCE, Dispatcher, Lane
from berth_server.placement.writes.requests import change_item, ref_of
from berth_server.queue.entry import GroupBoost

PAUSE_SECONDS: Final = 10.0
"""After one group is unassigned, the other partly bound groups get this long to use the freed capacity."""


class PartialGroups:
    """Finds partly bound groups when `check` is called, every few seconds. Only the leader writes."""

    def __init__(
        self, reader: Reader, dispatcher: Dispatcher, telemetry: Telemetry, groups: GroupEntries, *, timeout: float
    ) -> None:
        """`timeout` is how many seconds a group may stay partly bound. 0 means no limit."""
        self._reader = reader
        self._dispatcher = dispatcher
        self._telemetry = telemetry
        self._groups = groups
        self._timeout = timeout
        self._pause_ends_at = 0.0
        """When the next group may be unassigned, in monotonic seconds.

        It is infinite while a group is being unassigned.
        """
        self._partial_since: dict[str, float] = {}
        """When each tree was first seen to be below its minimum, in monotonic seconds, by root UID."""
        self._unstarted_since: dict[str, float] = {}
        """The same for the trees that have not started (`GroupBoost.PARTLY_BOUND`). Only they can time out."""

    def __len__(self) -> int:
        return len(self._partial_since)

    @property
    def oldest_age(self) -> float:
        """The longest time for which any group has been partly bound, in seconds, or 0 if there is none."""
        if not self._partial_since:
            return 0.0
        return self._reader.clock.monotonic() - min(self._partial_since.values())

    def check(self) -> None:
        """Update the set of partly bound groups, and unassign at most one that has exceeded the timeout."""
        now = self._reader.clock.monotonic()
        self._update_partial_trees(now)

        may_unassign = self._reader.replica.leader and self._timeout > 0
        if not may_unassign or now < self._pause_ends_at:
            return
        group = self._choose_group_to_unassign(now)
        if group is not None:
            self._pause_ends_at = inf
            self._dispatcher.tasks.start(self._unassign_group(group), f"unassign {group.title}")

    def _update_partial_trees(self, now: float) -> None:
        """Look at the trees that were partly bound at the last check, and at those that have changed since."""
        changed_trees = self._groups.take_changed_trees()
        uids = {*self._partial_since, *changed_trees}

        below_minimum = [uid for uid in uids if self._boost(uid) is not GroupBoost.NONE]
        self._partial_since = {uid: self._partial_since.get(uid, now) for uid in below_minimum}

        unstarted = [uid for uid in below_minimum if self._boost(uid) is GroupBoost.PARTLY_BOUND]
        self._unstarted_since = {uid: self._unstarted_since.get(uid, now) for uid in unstarted}

    def _choose_group_to_unassign(self, now: float) -> Group | None:
        """Return the least important group that has exceeded the timeout, and has members that can be unassigned."""
        overdue = []
        for uid, since in self._unstarted_since.items():
            group = self._reader.state.groups.get(uid)
            if group is not None and now >= since + self._timeout:
                overdue.append(group)

        # The lowest priority goes first, and then the youngest.
        overdue.sort(key=lambda group: (group.priority, -group.arrival, group.uid))
        for group in overdue:
            if self._unstarted_members(group):
                return group
        return None

    def _boost(self, uid: str) -> GroupBoost:
        """Return a tree's boost in the queue. Any but NONE means that it has members bound, but too few."""
        group = self._reader.state.groups.get(uid)
        return GroupBoost.NONE if group is None else boost_of(self._reader.state, self._reader.kinds, group)

    async def _unassign_group(self, group: Group) -> None:
        """Unassign a group, and then give the other partly bound groups time to complete."""
        try:
            unassigned = await self._unassign_members(group)
            if unassigned:
                self._report_unassigned(group, unassigned)
                # Retry the others now, because a large group's backoff can be longer than PAUSE_SECONDS.
                other_uids = self._unstarted_since.keys() - {group.uid}
                for uid in sorted(other_uids):
                    self._groups.retry_now(uid)
        finally:
            self._pause_ends_at = self._reader.clock.monotonic() + PAUSE_SECONDS

    async def _unassign_members(self, group: Group) -> int:
        """Unassign the unstarted members in batches, for as long as the group is partly bound. Return how many."""
        remaining = sorted(self._unstarted_members(group), key=lambda item: (-item.arrival, item.name))
        message = f"{group.title} was below its minimum for {self._timeout:.0f} s"
        unassigned = 0
        while remaining and self._boost(group.uid) is GroupBoost.PARTLY_BOUND:
            batch = remaining[:AT_ONCE]
            remaining = remaining[AT_ONCE:]
            results = await asyncio.gather(*(self._unassign(item, message) for item in batch))
            unassigned += results.count(True)
        return unassigned

    def _report_unassigned(self, group: Group, count: int) -> None:
        self._telemetry.recorder.record(
            ref_of(group), GROUP_BELOW_MIN_COUNT, f"unassigned {count} members that had not started"
        )
        self._telemetry.log.warning("a group was partly bound for too long", group=group.title, members=count)

    def _unstarted_members(self, group: Group) -> list[Item]:
        """Return the assigned members that have not started and can safely be unassigned."""
        unassignable_kinds = {kind.name for kind in self._reader.kinds if kind.writes.can_unassign}
        unstarted = []
        for uid in members_below(self._reader.state, group):
            item = self._reader.state.items[uid]
            if item.kind not in unassignable_kinds or not item.uses_capacity:
                continue
            eligibility = self._reader.kind(item).eligibility
            if (
                eligibility.is_unstarted(item)
                and eligibility.is_ours(item)
                and not why_not_taken_back(self._reader, item)
            ):
                unstarted.append(item)
        return unstarted

    async def _unassign(self, item: Item, message: str) -> bool:
        """Unassign one item, and return whether that succeeded. The write fails if the item has started meanwhile."""
        write = self._reader.kind(item).writes.unassigned(item, GROUP_BELOW_MIN_COUNT, message)
        try:
            await self._dispatcher.send(change_item(item, write), Lane.EVICT)
        except (ConflictError, NotFoundError):
            return False
        except KubeError as error:
            self._telemetry.log.warning(
                "failed to unassign a group member", item=item.title, run_uid=item.uid, reason=str(error)
            )
            return False
        return True
