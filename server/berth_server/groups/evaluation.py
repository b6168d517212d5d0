"""Evaluates a tree of groups: each in every domain that it may go to, the best of those that are feasible is taken.

A child is tried within the place of its parent, and sees its earlier siblings there. Whatever is tried is taken back;
what was decided is in the outcome, and nowhere else. Greedy on every level: exact where all members and all children
are needed.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from berth_server.framework.contracts import PluginError
from berth_server.groups.alike import Alike, alike
from berth_server.groups.counting import count
from berth_server.groups.feasibility import Prospect, prospect
from berth_server.groups.filling import Explain, fill, unexplained
from berth_server.groups.ground import Ground, PinnedError
from berth_server.groups.outcome import Outcome, Placed, Region, Tried, Verdict
from berth_server.groups.scores import Load, best_of, load_of, scores
from berth_server.groups.shortfall import failed, leaf_outcome, short
from berth_server.groups.tree import Composite, Leaf, Tree, seats

NOBODY: Final = "no pods were schedulable"
NOWHERE: Final = "no feasible placements found"


async def evaluate(ground: Ground, root: Tree, explain: Explain = unexplained) -> Outcome:
    """Decide on a whole tree. The trial is afterwards what it was before.

    It waits only where the ground pauses, and then goes on with the state as it is by then.

    `explain` is asked about every member that is refused in some place, first or not.
    """
    mark = ground.trial.mark()
    try:
        outcome = await _Evaluation(ground, explain).group(root, (), keep=False)
    except (PinnedError, PluginError) as error:
        return Outcome(root, Verdict.ERROR, message=str(error))
    finally:
        ground.trial.undo(mark)
    if outcome.fits and not outcome.placed:
        # At the root alone: a child that needs nobody more does not fail its parent.
        return _without_places(outcome, Verdict.UNSCHEDULABLE, NOBODY)
    return outcome


class _Evaluation:
    def __init__(self, ground: Ground, explain: Explain) -> None:
        self._ground = ground
        self._explain = explain

    async def group(self, group: Tree, region: Region, *, keep: bool = True) -> Outcome:
        """Decide on one group within a region. What it places stays in the trial, if somebody is to `keep` it."""
        await self._ground.pause()
        places = self._ground.placements(group, region)
        if not places:
            return failed(group, NOWHERE)
        members = alike(self._ground, group.pending) if isinstance(group, Leaf) else None
        if isinstance(group, Leaf) and members is not None:
            return await self._alike(group, members, places, keep=keep)
        if not group.key:
            return await self._within(group, region)
        mark = self._ground.trial.mark()
        outcomes = []
        for place in places:
            outcomes.append(await self._within(group, place))
            self._ground.trial.undo(mark)
        taken = self._taken(group, outcomes, [load_of(self._ground, each.placed) for each in outcomes])
        self._place(taken.placed)
        return taken

    async def _alike(self, leaf: Leaf, members: Alike, places: list[Region], *, keep: bool) -> Outcome:
        """Decide on a leaf whose members are alike: count what every place takes, then say who goes where in one."""
        counted = count(self._ground, leaf, members, places, self._explain)
        loads = [Load() for _ in places]
        for load, outcome in zip(loads, counted.outcomes, strict=True):
            load.add(self._ground, leaf.pending[0], outcome.found)
        taken = self._taken(leaf, counted.outcomes, loads) if leaf.key else counted.outcomes[0]
        taken = counted.with_all_refused(leaf, taken)
        if not taken.fits:
            return taken
        placed = counted.placed(leaf, taken)
        if placed is None:
            # One by one, as if nobody had counted: the place is the same.
            return replace(await self._within(leaf, taken.region), tried=taken.tried)
        if keep:
            self._place(placed)
        return replace(taken, placed=placed)

    def _place(self, placed: Sequence[Placed]) -> None:
        for each in placed:
            self._ground.trial.place(each.item, each.candidate)

    def _taken(self, group: Tree, outcomes: list[Outcome], loads: Sequence[Load]) -> Outcome:
        """Return the outcome of the best place, else of the first, with all that were tried."""
        feasible = [number for number, each in enumerate(outcomes) if each.fits]
        if not feasible:
            first = outcomes[0]
            message = f"0/{len(outcomes)} placements are available, first placement status: {first.message}"
            return replace(first, message=message, tried=_tried(outcomes, {}))
        if len(feasible) == 1:
            return replace(outcomes[feasible[0]], tried=_tried(outcomes, {}))
        there = len(seats(group))
        points = scores(
            self._ground,
            [there + outcomes[number].found for number in feasible],
            {outcomes[number].region: loads[number] for number in feasible},
        )
        best = outcomes[feasible[best_of(points)]]
        return replace(best, tried=_tried(outcomes, dict(zip(feasible, points, strict=True))))

    async def _within(self, group: Tree, region: Region) -> Outcome:
        """Decide on one group in one place. Unless it fits, nothing of it stays in the trial."""
        mark = self._ground.trial.mark()
        outcome = await (self._leaf(group, region) if isinstance(group, Leaf) else self._composite(group, region))
        if not outcome.fits:
            self._ground.trial.undo(mark)
        return outcome

    async def _leaf(self, leaf: Leaf, region: Region) -> Outcome:
        filled = await fill(self._ground, leaf, region, self._explain)
        outcome = leaf_outcome(leaf, region, len(filled.placed), len(filled.refused), tuple(filled.refused))
        return replace(outcome, placed=tuple(filled.placed)) if outcome.fits else outcome

    async def _composite(self, group: Composite, region: Region) -> Outcome:
        succeeded, left = 0, len(group.children)
        children: list[Outcome] = []
        so_far = prospect(group.minimum, succeeded, left)
        for child in group.children:
            if so_far is Prospect.HOPELESS:
                break
            outcome = await self.group(child, region)
            children.append(outcome)
            left -= 1
            succeeded += outcome.fits
            so_far = prospect(group.minimum, succeeded, left)
        if so_far is not Prospect.ENOUGH:
            return _short_of_groups(group, region, children, left)
        placed: tuple[Placed, ...] = tuple(each for child in children for each in child.placed)
        return Outcome(group, Verdict.FITS, region, found=len(placed), placed=placed, children=tuple(children))


def _tried(outcomes: list[Outcome], points: Mapping[int, int]) -> tuple[Tried, ...]:
    return tuple(
        Tried(
            each.region,
            each.verdict,
            each.found,
            each.message,
            each.refused[0] if each.refused else None,
            each.blocker,
            points.get(number),
            each.children,
        )
        for number, each in enumerate(outcomes)
    )


def _without_places(outcome: Outcome, verdict: Verdict, message: str) -> Outcome:
    """Return the outcome of a group that fits and yet is not placed."""
    children = tuple(_without_places(each, verdict, message) if each.fits else each for each in outcome.children)
    return replace(outcome, verdict=verdict, message=message, placed=(), children=children)


def _short_of_groups(group: Composite, region: Region, children: list[Outcome], left: int) -> Outcome:
    succeeded = sum(each.fits for each in children)
    message = short(group.minimum, succeeded, len(children) - succeeded, left)
    below = f'ancestor composite pod group "{group.name}" is unschedulable'
    outcome = failed(
        group,
        message,
        region,
        found=sum(each.found for each in children),
        children=tuple(_without_places(each, Verdict.UNSCHEDULABLE, below) if each.fits else each for each in children),
    )
    first = next((each for each in children if not each.fits), None)
    if first is None:
        return outcome
    return replace(outcome, refused=first.refused, blocker=first.blocker or first.group.name)
