"""Checks that the decision for a tree of groups is still valid, because the cluster may change during an evaluation.

Only the decision's preconditions are checked: each member must still fit its chosen candidate, and the tree must have
the same structure. A heartbeat or an unrelated placement must not invalidate the decision; otherwise a large group
would never be placed.

`placement.groups.commit` calls `tree_holds` for the groups, and `is_same` and `still_fit` for the members. A member's
*seat* is the candidate on which it is assigned or reserved, and a *region* is the topology domain of its group.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from berth_server.framework.recheck import recheck, unjudged
from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.counting import filter_after
from berth_server.groups.algorithm.shapes import Shapes
from berth_server.groups.model.assembly import counted_seat
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.groups.model.tree import Leaf, leaves
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value


def placed_leaves(outcome: Outcome) -> Iterator[Outcome]:
    """Yield the outcomes of the leaves that are part of the decision, in order."""
    if isinstance(outcome.group, Leaf):
        yield outcome
    for child in outcome.children:
        if child.fits:
            yield from placed_leaves(child)


def tree_holds(state: ClusterState, objects: Mapping[str, Group], outcome: Outcome) -> bool:
    """Whether the groups and their already scheduled members still match the decision.

    All of these must hold:

    - The group objects are unchanged.
    - No scheduled member is on a candidate that its group did not use at the time of the evaluation.
    - Enough scheduled members remain, and they are in the chosen domain.

    `objects` holds the evaluated groups by UID. The members that the outcome places are not checked here.
    """
    if not all(_is_unchanged(state, group, objects) for group in objects.values()):
        return False
    newly_placed = {member.item.uid for member in outcome.placed}
    # For each PodGroup in the decision: how much of its minimum must come from members other than the newly placed.
    needed = {leaf.group.uid: leaf.group.minimum - len(leaf.placed) for leaf in placed_leaves(outcome)}
    regions = {leaf.group.uid: leaf.region for leaf in placed_leaves(outcome)}
    for leaf in leaves(outcome.group):
        other_members = state.groups.linked(objects[leaf.uid]) - newly_placed
        seats = Counter(counted_seat(state, state.items[uid]) for uid in other_members)
        del seats[None]  # members that are not scheduled, or are leaving
        succeeded = headcount(state, objects[leaf.uid]).succeeded if leaf.succeeded else 0
        has_too_few = seats.total() + succeeded < needed.get(leaf.uid, 0)
        new_seats = seats.keys() - set(leaf.seats)
        if has_too_few or new_seats:
            return False
        # No seat is None by now; `or ""` is for the type checker. The empty region contains every candidate.
        if not all(_is_within(state, seat or "", regions.get(leaf.uid, ())) for seat in seats):
            return False
    return True


def _is_unchanged(state: ClusterState, group: Group, evaluated: Mapping[str, Group]) -> bool:
    """Whether a group still has the spec that was evaluated, and has gained no child since."""
    now = state.groups.get(group.uid)
    # A write of the status changes the version too, so the comparison leaves the version out.
    if now is None or replace(now, version=group.version) != group:
        return False
    return all(child.uid in evaluated for child in state.groups.children(group))


def _is_within(state: ClusterState, uid: str, region: Region) -> bool:
    candidate = state.candidates.get(uid)
    return all(
        candidate is not None and topology_value(candidate, key, state.related) == value for key, value in region
    )


def is_same(now: Item, then: Item) -> bool:
    """Whether a member is unchanged in every field that the decision used. Berth's own status message is ignored."""
    return now is then or (
        (now.spec, now.labels, now.requests, now.pool, now.attempt, now.group)
        == (then.spec, then.labels, then.requests, then.pool, then.attempt, then.group)
    )


def still_fit(
    context: PlacementContext, members: Sequence[tuple[Region, Placed]], must_pause: Callable[[], bool]
) -> int:
    """Check members in order until `must_pause()`. Return how many were checked, or 0 if a member no longer fits.

    `members` must not be empty. This modifies `context.trial`, so discard the trial afterwards. Raises PluginError.
    """
    # Usually the plugins treat all members alike, and all are in one region. One pass then checks them together.
    region, first = members[0]
    shapes = Shapes(context, first.item)  # a shape is a set of members that the plugins treat alike
    alike = list[Placed]()
    for own_region, member in members:
        if own_region != region:
            break
        has_shape = shapes.add(member.item)  # False for a member that must be tried by itself
        if not has_shape or len(shapes.distinct) > 1:
            break
        alike.append(member)
        if len(alike) == len(members) or must_pause():
            return len(alike) if _all_fit(context, shapes, region, alike) else 0

    # The members differ or affect each other, so place them again one by one.
    for checked, (region, member) in enumerate(members, 1):
        if not place_again(context, region, member):
            return 0
        if must_pause():
            return checked
    return len(members)


def _all_fit(context: PlacementContext, shapes: Shapes, region: Region, alike: Sequence[Placed]) -> bool:
    """Return True if all these members still fit their candidates. They must be alike and independent of each other."""
    kind = context.kinds.of(alike[0].item)
    view = context.trial.view(alike[0].item)
    if any(unjudged(kind, member.item, view, context.profile_of(member.item)) for member in alike):
        return False  # a member has a constraint that Berth cannot evaluate
    # The members by row. A candidate that is gone gets the row -1, which is in no region.
    counts = Counter(shapes.view.columns.row_of_uid.get(member.candidate, -1) for member in alike)
    if not counts.keys() <= set(context.rows(shapes.view, region).tolist()):
        return False
    # Put all but one of its members on each row, and ask the filters whether the last one fits.
    rows = np.array(list(counts))
    all_but_one = np.array(list(counts.values())) - 1
    return not filter_after(shapes, rows, all_but_one).any()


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


async def caused_by_later(context: PlacementContext, placed: Sequence[Placed]) -> dict[str, tuple[int, ...]]:
    """Return the rejection codes that each member gets once all other members are placed, by UID.

    The caller can waive these rejections, because affinity and spread only have to hold at the moment when a member is
    placed. A later member may increase the skew. It may also match an earlier member's affinity term, which ends the
    exception that let the earlier member go anywhere while nothing matched.

    This modifies `context.trial`, so discard the trial afterwards. Raises PluginError.
    """
    dependent = [member for member in placed if not context.is_independent(member.item)]
    if dependent:
        for chunk in chunks(placed):
            await context.pause()
            for member in chunk:
                context.trial.place(member.item, member.candidate, member.assumed)
    codes_by_uid = {}
    for member in dependent:
        await context.pause()
        context.trial.unplace(member.item.uid)
        cycle = context.cycle(member.item)
        row = cycle.view.columns.row_of_uid.get(member.candidate)
        if row is not None:
            # Leave out rejections by row-local filters, such as capacity. Later members cannot cause those, so they
            # show that the cluster has changed since the evaluation and must not be waived.
            row_local = {plugin.NAME for plugin in cycle.profile.filters if plugin.ROW_LOCAL}
            waivable = []
            for code in cycle.filter_all(row):
                plugin_name, _reason = cycle.profile.reasons[code - 1]  # codes start at 1
                if plugin_name not in row_local:
                    waivable.append(code)
            codes_by_uid[member.item.uid] = tuple(waivable)
        context.trial.place(member.item, member.candidate, member.assumed)
    return codes_by_uid
