"""Moves members of a gang's plan to the places that are free now, in exchange for places that are still in use.

For example, a gang keeps the Nodes a and b, and Node c becomes empty first. The gang then keeps c, and lets go of a or
b, whichever will be free later by the declared run times, or else the fuller one. This exchange is much faster than a
new plan, which needs a forecast of all running items. So it can be made before a later Pod takes c.
"""

from collections import Counter
from collections.abc import Container, Hashable, Sequence

from berth_server.framework.extension_points import FEASIBLE, PluginError
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.likeness import MemberLikeness
from berth_server.groups.algorithm.recheck import place_again
from berth_server.groups.model.outcome import Placed, Region
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.placement.standing.planner import StandingPlan, StandingPlanner, estimate_start
from berth_server.placement.standing.recipients import Recipient

_Placement = tuple[Region, Placed]


def has_unplanned_place(plan: StandingPlan, partial_fit: Sequence[Placed]) -> bool:
    """Whether more members fit on any candidate right now than the plan has there."""
    planned = Counter((member.candidate, member.item.requests) for member in plan.members)
    return bool(Counter((member.candidate, member.item.requests) for member in partial_fit) - planned)


async def with_free_places(
    reader: Reader, planner: StandingPlanner, recipient: Recipient, plan: StandingPlan, excluded: frozenset[str]
) -> StandingPlan:
    """Return the plan of a blocking reservation after the exchange, or `plan` itself. Raises OutdatedError.

    Each member stays in its topology domain, and outside `excluded`.
    """
    context = Trees(reader).context("", planner.pause)
    try:
        exchange = _Exchange(context, plan)
        waiting = await exchange.place_those_that_fit(plan.placed)
        moves = await exchange.move(await _latest_first(reader, planner, plan, waiting), excluded)
    except PluginError:
        return plan
    if not moves:
        return plan

    placements = [(region, moves.get(member.item.uid, member)) for region, member in plan.placed]
    new_plan = planner.plan_of(placements, plan.is_blocker)
    members_constrain_each_other = any(item.effects or not context.is_independent(item) for item in recipient.members)
    if not members_constrain_each_other:  # by affinity, anti-affinity, a spread constraint, a host port or a volume
        return new_plan
    # A moved member may now be too near to one that still waits, or too far from it.
    return await planner.revalidate(new_plan, recipient, only_steers=False) or plan


async def _latest_first(
    reader: Reader, planner: StandingPlanner, plan: StandingPlan, waiting: Sequence[_Placement]
) -> list[_Placement]:
    by_candidate: dict[str, list[_Placement]] = {}
    for region, member in waiting:
        by_candidate.setdefault(member.candidate, []).append((region, member))
    estimates = {
        uid: await estimate_start(reader.state, {uid: plan.kept[uid]}, reader.now(), plan.is_blocker, planner.pause)
        for uid in by_candidate
        if uid in reader.state.candidates
    }
    gone = [uid for uid in by_candidate if uid not in estimates]
    latest_first = [*gone, *sorted(estimates, key=estimates.__getitem__, reverse=True)]
    return [each for uid in latest_first for each in by_candidate[uid]]


class _Exchange:
    """Places members in a trial on the current state. Raises PluginError.

    Once a member has failed somewhere, equal members are not tried there.
    """

    def __init__(self, context: PlacementContext, plan: StandingPlan) -> None:
        self._context = context
        items = [member.item for member in plan.members]
        classes = MemberLikeness(context, items).classify(items)
        self._class_of = {item.uid: number for number, alike in enumerate(classes) for item in alike}

    async def place_those_that_fit(self, placements: Sequence[_Placement]) -> list[_Placement]:
        """Place the members whose planned places are free, and return the others."""
        waiting = []
        failed: set[Hashable] = set()
        for region, member in placements:
            await self._context.pause()
            key = self._class_of[member.item.uid], member.candidate
            if key in failed or not place_again(self._context, region, member, any_claims=True):
                failed.add(key)
                waiting.append((region, member))
        return waiting

    async def move(self, waiting: Sequence[_Placement], excluded: frozenset[str]) -> dict[str, Placed]:
        """Return the new places of the members that fit elsewhere, by their UIDs."""
        # What is free on a candidate where a member still waits is that member's.
        excluded = excluded | {member.candidate for _region, member in waiting}
        moves = {}
        failed: set[Hashable] = set()
        for region, member in waiting:
            await self._context.pause()
            key = self._class_of[member.item.uid], region
            moved = None if key in failed else self._place_elsewhere(region, member, excluded)
            if moved is None:
                failed.add(key)
            else:
                moves[member.item.uid] = moved
        return moves

    def _place_elsewhere(self, region: Region, member: Placed, excluded: Container[str]) -> Placed | None:
        cycle = self._context.cycle(member.item)
        uids = cycle.view.columns.uids
        rows = self._context.rows(cycle.view, region)
        for row in rows[cycle.filter(rows) == FEASIBLE].tolist():
            if uids[row] not in excluded:
                moved = Placed(member.item, uids[row], cycle.reserve(row))
                self._context.trial.place(moved.item, moved.candidate, moved.assumed)
                return moved
        return None
