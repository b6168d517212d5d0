"""The marks from which a new leader learns that the eviction of a group of disruption mode `all` was interrupted.

Such a group, a unit, must be evicted whole. Every member gets a mark in its status before the first is deleted. The
mark has the time and a digest of all members' UIDs.

For example, Pods a, b and c are marked, and the leader crashes after deleting a. The new leader finds b and c, whose
digest differs from the mark. So the unit has lost a member, and the leader deletes b and c too. Had it found all three,
it would withdraw the marks.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from berth_server.groups.model.assembly import members_below
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import eviction_mark, is_mark_of, time_of_mark
from berth_server.placement.preemption.search.units import disruption_root
from berth_server.state.cluster import ClusterState

LIFETIME_SECONDS: Final = 3600
"""After this time, an interrupted eviction is no longer completed: the group has probably recovered."""
_NO_GROUP: Final = ""
"""Stands for the group of a marked item if that group is gone, or is no longer of mode `all`."""


class Interrupted(Frozen):
    """A unit whose eviction was interrupted.

    If it `is_split`, `items` must be evicted. Otherwise their mark must be withdrawn.
    """

    items: list[Item]
    mark: str
    is_split: bool


def mark_of(items: Iterable[Item], wall: int) -> str:
    """Return the mark for the members of a unit."""
    return eviction_mark(wall // SECOND, (item.uid for item in items))


def running_members(state: ClusterState, group: Group) -> list[Item]:
    """Return the members below a group that use capacity and are not terminating."""
    members = (state.items[uid] for uid in sorted(members_below(state, group)))
    return [member for member in members if member.uses_capacity and not member.terminating]


def find_interrupted(state: ClusterState, wall: int) -> Iterator[Interrupted]:
    """Yield each unit that has a running member with a mark."""
    for group_uid, marked in _collect_marked_items(state).items():
        mark = max(item.eviction_mark for item in marked)  # the latest, because a mark begins with its time
        group = state.groups.get(group_uid)
        if group is None or _has_expired(mark, wall):
            yield Interrupted(marked, mark, is_split=False)
            continue

        members = running_members(state, group)
        if _is_whole(mark, members, marked):
            yield Interrupted(marked, mark, is_split=False)
        else:
            yield Interrupted(members, mark, is_split=True)


def _collect_marked_items(state: ClusterState) -> dict[str, list[Item]]:
    """Return the running items that have a mark, by the UID of the group that must be evicted whole."""
    by_group: dict[str, list[Item]] = defaultdict(list)
    for item in state.items.values():
        if item.eviction_mark and item.uses_capacity and not item.terminating:
            group = disruption_root(state, item)
            group_uid = _NO_GROUP if group is None else group.uid
            by_group[group_uid].append(item)
    return by_group


def _has_expired(mark: str, wall: int) -> bool:
    age = wall // SECOND - time_of_mark(mark)
    # The age can be negative, because the last leader's clock may have been ahead of this one.
    return abs(age) > LIFETIME_SECONDS


def _is_whole(mark: str, members: list[Item], marked: list[Item]) -> bool:
    """Whether all the items that the mark was made for still run. `members` are the group's running members."""
    if is_mark_of(mark, (member.uid for member in members)):
        return True
    # Members may have joined since. They do not have the mark.
    return is_mark_of(mark, (item.uid for item in marked if item.eviction_mark == mark))
