"""Checks that the decision for a tree of groups is still valid, because the cluster may change during an evaluation.

Only the decision's preconditions are checked: each member must still fit its chosen candidate, and the tree must have
the same structure. A heartbeat or an unrelated placement must not invalidate the decision; otherwise a large group
would never be placed.

The file has three parts:

1. `is_tree_still_valid` checks the groups, and the members that were scheduled before the decision.
2. `count_still_fitting` checks the members that the decision places, as many at a time as fit between two pauses.
3. `waivable_codes_by_member` serves the later checks of those members' reservations. It finds the rejections that the
   members cause each other, which must not end a reservation.

`groups.model.seats` says on which candidate each member is assigned or reserved.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.recheck import not_judged_reason, recheck
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.member_classes import MemberClasses
from berth_server.groups.algorithm.members import place_all
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.outcome import EVERYWHERE, Outcome, Placed, Region
from berth_server.groups.model.seats import counted_seat
from berth_server.groups.model.tree import Leaf, leaves
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value

_NO_LONGER_FITS: Final = 0
"""The result of `count_still_fitting` if a member has lost its place."""
_ROW_OF_GONE_CANDIDATE: Final = -1
"""A row that is in no region."""


def placed_leaves(outcome: Outcome) -> Iterator[Outcome]:
    """Yield the outcomes of the leaves that are part of the decision, in order."""
    if isinstance(outcome.group, Leaf):
        yield outcome
    for child in outcome.children:
        if child.fits:
            yield from placed_leaves(child)


# --- the groups -------------------------------------------------------------------------------------------------------


def is_tree_still_valid(state: ClusterState, objects: Mapping[str, Group], outcome: Outcome) -> bool:
    """Whether the groups and their already scheduled members still match the decision.

    All of these must hold:

    - The group objects are unchanged.
    - No scheduled member is on a candidate that its group did not use at the time of the evaluation.
    - Enough scheduled members remain, and they are in the chosen domain.

    `objects` holds the evaluated groups by UID. The members that the outcome places are not checked here.
    """
    if not all(_is_group_unchanged(state, group, objects) for group in objects.values()):
        return False

    newly_placed = {member.item.uid for member in outcome.placed}
    decision_by_leaf = {decision.group.uid: decision for decision in placed_leaves(outcome)}
    for leaf in leaves(outcome.group):
        group = objects[leaf.uid]
        seats = _count_seats(state, state.groups.linked(group) - newly_placed)
        has_new_seat = not seats.keys() <= set(leaf.seats)
        if has_new_seat:
            return False

        decision = decision_by_leaf.get(leaf.uid)
        if decision is None:
            continue  # the decision leaves this PodGroup out
        succeeded = headcount(state, group).succeeded if leaf.succeeded else 0
        if seats.total() + succeeded + len(decision.placed) < decision.group.minimum:
            return False
        if not all(_is_within(state, seat, decision.region) for seat in seats):
            return False
    return True


def _is_group_unchanged(state: ClusterState, group: Group, evaluated: Mapping[str, Group]) -> bool:
    """Whether a group still has the spec that was evaluated, and has gained no child since."""
    now = state.groups.get(group.uid)
    # A write of the status changes the version too, so the comparison leaves the version out.
    if now is None or replace(now, version=group.version) != group:
        return False
    return all(child.uid in evaluated for child in state.groups.children(group))


def _count_seats(state: ClusterState, member_uids: Iterable[str]) -> Counter[str]:
    """Count the members on each candidate, without those that are unscheduled or are being deleted."""
    seats = (counted_seat(state, state.items[uid]) for uid in member_uids)
    return Counter(seat for seat in seats if seat is not None)


def _is_within(state: ClusterState, candidate_uid: str, region: Region) -> bool:
    if region == EVERYWHERE:
        return True
    candidate = state.candidates.get(candidate_uid)
    if candidate is None:
        return False
    return all(topology_value(candidate, key, state.related) == value for key, value in region)


# --- the members that the decision places -----------------------------------------------------------------------------


def is_member_unchanged(now: Item, then: Item) -> bool:
    """Whether a member is unchanged in every field that the decision used. Berth's own status message is ignored."""
    return now is then or _deciding_fields(now) == _deciding_fields(then)


def _deciding_fields(item: Item) -> tuple[object, ...]:
    return item.spec, item.labels, item.requests, item.pool, item.attempt, item.group


def count_still_fitting(
    context: PlacementContext, members: Sequence[tuple[Region, Placed]], must_pause: Callable[[], bool]
) -> int:
    """Check members in order until `must_pause()`. Return how many were checked, or 0 if a member no longer fits.

    `members` must not be empty. This modifies `context.trial`, so discard the trial afterwards. Raises PluginError.
    """
    # Usually the plugins treat all members alike, and all are in one region. One pass then checks them together.
    region, first = members[0]
    classes = MemberClasses(context, first.item)  # a class is a set of members that the plugins treat alike
    alike = _collect_alike(classes, region, members, must_pause)
    if alike is None:
        return _check_one_by_one(context, members, must_pause)
    return len(alike) if _all_fit(context, classes, region, alike) else _NO_LONGER_FITS


def _collect_alike(
    classes: MemberClasses, region: Region, members: Sequence[tuple[Region, Placed]], must_pause: Callable[[], bool]
) -> list[Placed] | None:
    """Add members to `classes` until `must_pause()`, and return them. Return None if they differ or interact."""
    alike = []
    for own_region, member in members:
        if own_region != region:
            return None
        has_class = classes.add(member.item)  # False for a member that must be tried by itself
        if not has_class or len(classes.distinct) > 1:
            return None
        alike.append(member)
        if len(alike) < len(members) and must_pause():
            break
    return alike


def _check_one_by_one(
    context: PlacementContext, members: Sequence[tuple[Region, Placed]], must_pause: Callable[[], bool]
) -> int:
    for checked, (region, member) in enumerate(members, 1):
        if not place_again(context, region, member):
            return _NO_LONGER_FITS
        if must_pause():
            return checked
    return len(members)


def _all_fit(context: PlacementContext, classes: MemberClasses, region: Region, alike: Sequence[Placed]) -> bool:
    """Return True if all these members still fit their candidates. They must be alike and independent of each other."""
    kind = context.kinds.of(alike[0].item)
    view = context.trial.view(alike[0].item)
    if any(not_judged_reason(kind, member.item, view, context.profile_of(member.item)) for member in alike):
        return False  # a member has a constraint that Berth cannot evaluate

    row_of_uid = classes.view.columns.row_of_uid
    members_by_row = Counter(row_of_uid.get(member.candidate, _ROW_OF_GONE_CANDIDATE) for member in alike)
    rows_of_region = set(context.rows(classes.view, region).tolist())
    if not rows_of_region.issuperset(members_by_row):
        return False

    # Put all but one of its members on each row, and ask the filters whether the last one fits.
    rows = np.array(list(members_by_row))
    all_but_one = np.array(list(members_by_row.values())) - 1
    classes.set_members_on_rows(rows, all_but_one)
    rejections = classes.distinct[0].cycle.filter(rows)
    return not rejections.any()


def place_again(context: PlacementContext, region: Region, member: Placed, *, any_claims: bool = False) -> bool:
    """Place a member in the trial and return True, if it still fits its candidate and that is still in its region.

    Unless `any_claims` is set, the member must also get the same volumes and devices. Raises PluginError.
    """
    cycle = context.cycle(member.item)
    misfit = recheck(context.kinds.of(member.item), cycle, member.candidate)
    if misfit is not None:
        return False
    row = cycle.view.columns.row_of_uid[member.candidate]
    assumed = cycle.reserve(row)
    if row not in context.rows(cycle.view, region):
        return False
    if not any_claims and assumed != member.assumed:
        return False
    context.trial.place(member.item, member.candidate, assumed)
    return True


# --- rejections that may be waived ------------------------------------------------------------------------------------


async def waivable_codes_by_member(context: PlacementContext, placed: Sequence[Placed]) -> dict[str, tuple[int, ...]]:
    """Return the rejection codes that each member gets once all other members are placed, by UID.

    The caller can waive these rejections, because affinity and spread only have to hold at the moment when a member is
    placed. A later member may increase the skew. It may also match an earlier member's affinity term, which ends the
    exception that let the earlier member go anywhere while nothing matched.

    This modifies `context.trial`, so discard the trial afterwards. Raises PluginError.
    """
    dependent = [member for member in placed if not context.is_independent(member.item)]
    if not dependent:
        return {}
    await place_all(context, placed)

    codes_by_uid = {}
    for member in dependent:
        await context.pause()
        context.trial.unplace(member.item.uid)
        cycle = context.cycle(member.item)
        row = cycle.view.columns.row_of_uid.get(member.candidate)
        if row is not None:
            codes_by_uid[member.item.uid] = _waivable_codes(cycle, row)
        context.trial.place(member.item, member.candidate, member.assumed)
    return codes_by_uid


def _waivable_codes(cycle: Cycle, row: int) -> tuple[int, ...]:
    """Return the codes of a row's rejections, without those of row-local filters, such as the one for capacity.

    Later members cannot cause those. They show that the cluster has changed since the evaluation.
    """
    row_local_filters = {plugin.NAME for plugin in cycle.profile.filters if plugin.ROW_LOCAL}
    waivable = []
    for code in cycle.filter_all(row):
        plugin_name, _reason = cycle.profile.reasons[code - 1]  # codes start at 1
        if plugin_name not in row_local_filters:
            waivable.append(code)
    return tuple(waivable)
