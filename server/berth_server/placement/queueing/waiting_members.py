"""Tracks which members of each PodGroup wait to be placed, for `group_entries`.

So a tree's entry can be updated without a pass over all items. A member that is in its retry delay waits too, but
cannot be tried until that delay ends.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Final

from berth_server.groups.model.relatives import leaves_below
from berth_server.groups.model.seats import is_dropping_out
from berth_server.objects.eligibility import Ineligible
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.state.cluster import ClusterState

PodGroupName = tuple[str, str]
"""(namespace, name) of a PodGroup."""

_DISTANT_PAST: Final = 0
"""At this wall time, only the monotonic clock can have ended a delay."""


class WaitingMembers:
    """The UIDs of each PodGroup's unassigned members, including reserved ones. A PodGroup without any has no entry.

    The index uses the name that the members give, because a member can arrive before its PodGroup does.
    """

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._uids_by_group: dict[PodGroupName, set[str]] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no PodGroup has a waiting member."""
        return not self._uids_by_group

    def add(self, member: Item) -> None:
        """Note that a member waits."""
        self._uids_by_group.setdefault(_group_name_of(member), set()).add(member.uid)

    def discard(self, member: Item) -> None:
        """Note that a member does not wait, whether or not it did before."""
        name = _group_name_of(member)
        uids = self._uids_by_group.get(name)
        if uids is None:
            return
        uids.discard(member.uid)
        if not uids:
            del self._uids_by_group[name]

    def uids_in(self, leaf: Group) -> Collection[str]:
        """Return the UIDs of a PodGroup's waiting members."""
        return self._uids_by_group.get((leaf.namespace, leaf.name), ())

    def pod_groups(self) -> Iterator[Group]:
        """Yield the existing PodGroups that have waiting members."""
        for namespace, name in self._uids_by_group:
            leaf = self._state.groups.named(POD_GROUP, namespace, name)
            if leaf is not None:
                yield leaf

    def members_dropping_out(self, topmost: Group) -> frozenset[str]:
        """Return the UIDs of a tree's members that are terminating or cancelled, or whose candidate is gone."""
        state = self._state
        dropping_out: list[str] = []
        for leaf in leaves_below(state, topmost):
            # Skip the pass over a PodGroup whose members all wait.
            if state.groups.size(leaf) > len(self.uids_in(leaf)):
                dropping_out += [uid for uid in state.groups.linked(leaf) if is_dropping_out(state, state.items[uid])]
        return frozenset(dropping_out)


def _group_name_of(member: Item) -> PodGroupName:
    return member.namespace, member.group or ""


class MemberRetryDelays:
    """Times the retry delays of group members, so that a tree is tried again when a member's delay ends.

    A Run that has failed waits before its next execution. That delay is over as soon as the wall clock or the monotonic
    clock says so. But the wall clock can jump back, and put a member back into its delay. So a delay that is over only
    by the wall clock gets a second timer, for its end by the monotonic clock.

    At most one timer for each member, by UID. `on_end` is called with a member whose timer has run out.
    """

    def __init__(self, reader: Reader, timers: Timers, on_end: Callable[[Item], None]) -> None:
        self._reader = reader
        self._on_end = on_end
        self._running_delays = timers.deadlines(self._timer_ran_out)
        self._monotonic_ends = timers.deadlines(self._timer_ran_out)
        """The timers of the delays that are over by the wall clock only."""

    def is_delayed(self, uid: str) -> bool:
        """Whether the member is in its retry delay."""
        return uid in self._running_delays

    def has_timer(self, uid: str) -> bool:
        """Whether the member is in its retry delay, or a jump of the wall clock could put it back there."""
        return uid in self._running_delays or uid in self._monotonic_ends

    def cancel(self, uid: str) -> None:
        """Remove the member's timer, if it has one."""
        self._running_delays.cancel(uid)
        self._monotonic_ends.cancel(uid)

    def restart(self, member: Item) -> None:
        """Set the timer of a waiting member anew. A member without a delay gets none."""
        self.cancel(member.uid)
        end = self._end_of_delay(member, wall=self._reader.clock.wall())
        if end is not None:
            self._running_delays.set(member.uid, end)
            return
        monotonic_end = self._end_of_delay(member, wall=_DISTANT_PAST)
        if monotonic_end is not None:
            self._monotonic_ends.set(member.uid, monotonic_end)

    def _end_of_delay(self, member: Item, *, wall: int) -> float | None:
        """Return the monotonic time at which the delay ends if the wall clock shows `wall`, or None if it is over."""
        eligibility = self._reader.kind(member).eligibility
        delay = eligibility.delayed(member, wall=wall, monotonic=self._reader.clock.monotonic())
        return delay.retry_at if isinstance(delay, Ineligible) else None

    def _timer_ran_out(self, uid: str) -> None:
        member = self._reader.state.items[uid]
        self.restart(member)  # a jump of the wall clock may have extended the delay
        self._on_end(member)
