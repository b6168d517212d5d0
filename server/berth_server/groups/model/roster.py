"""Sorts the members of a tree of groups by their state, before the tree is built.

A member has ended, is scheduled (assigned or reserved), is pending, or is *aside*: left out of the tree, for example
because it is terminating. Several gang runs, such as two Jobs of a CronJob, can overlap in one PodGroup. The roster
also knows which of them the tree is built for.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable

import msgspec

from berth_server.groups.model.find_waves import waves_of
from berth_server.groups.model.seats import is_dropping_out, seat_of
from berth_server.groups.model.wave import Wave
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState

Predicate = Callable[[Item], bool]
"""A predicate on one member."""


class _Members(Mutable):
    """The members of one PodGroup, in no particular order."""

    pending: list[Item] = msgspec.field(default_factory=list)
    """The members that can be placed now."""
    seats: list[str] = msgspec.field(default_factory=list)
    """The UID of the candidate of each scheduled member."""
    live: list[Item] = msgspec.field(default_factory=list)
    """The members that count as scheduled or may be placed, now or after a delay."""
    ended: list[Item] = msgspec.field(default_factory=list)
    waves: list[Wave] = msgspec.field(default_factory=list)
    """For each run, the members that must start together. `Roster.waves` fills this in on first use."""


class Roster:
    """The members of one tree. `add` can be called in portions, so that the caller can pause during a large tree."""

    def __init__(self, state: ClusterState, *, takes_part: Predicate, is_gated: Predicate, member: str = "") -> None:
        """`takes_part` checks that an unscheduled member can be placed now. `is_gated` checks for scheduling gates.

        `member` is the UID of a member. If runs overlap, the tree is built for the run of that member, or else for the
        run that is tried first.
        """
        self._state = state
        self._member_uid = member
        self._takes_part = takes_part
        self._is_gated = is_gated
        self.groups: defaultdict[str | None, _Members] = defaultdict(_Members)
        """The members by the name of their PodGroup."""
        self.aside: list[Item] = []
        self.gated: list[Item] = []
        """Those of the members in `aside` that have scheduling gates."""

    def add(self, uids: Iterable[str]) -> None:
        """Add the current versions of these members. Deleted members are skipped."""
        for uid in uids:
            item = self._state.items.get(uid)
            if item is None:
                continue
            members = self.groups[item.group]
            seat = seat_of(self._state, item)
            if item.stage is Stage.TERMINAL:
                members.ended.append(item)
            elif is_dropping_out(self._state, item):
                self.aside.append(item)
            elif seat is not None:
                members.live.append(item)
                members.seats.append(seat)
            elif self._is_gated(item):
                self.aside.append(item)
                self.gated.append(item)
            elif self._takes_part(item):
                members.live.append(item)
                members.pending.append(item)
            else:  # it counts as a member but cannot be placed now, as during a retry delay
                members.live.append(item)
                self.aside.append(item)

    def waves(self, leaf: Group) -> list[Wave]:
        """Return the wave of each run in a PodGroup, in the order of trying. Call this after the last `add`."""
        members = self.groups[leaf.name]
        if not members.waves:
            members.waves = waves_of(self._state, leaf, members.live, members.ended)
        return members.waves

    def wave(self, leaf: Group) -> Wave:
        """Return the wave of the run for which the tree is built. Call this after the last `add`."""
        first_wave, *later_waves = self.waves(leaf)
        for wave in later_waves:
            if any(item.uid == self._member_uid for item in wave.live):
                return wave
        return first_wave

    def pending_of_overlapping_runs(self) -> list[list[str]]:
        """Return the UIDs of each run's pending members, for the PodGroups in which runs overlap."""
        runs = []
        for members in self.groups.values():
            if len(members.waves) <= 1:
                continue
            pending_uids = {item.uid for item in members.pending}
            for wave in members.waves:
                pending_of_run = [item.uid for item in wave.live if item.uid in pending_uids]
                if pending_of_run:
                    runs.append(pending_of_run)
        return runs
