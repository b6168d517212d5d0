"""Chooses the candidates of a standing reservation for `StandingKeeper`. It reads the state, and changes nothing.

The *owner* is the waiting item or tree of groups. `soonest` finds its plan:

1. Make a forecast of when each running item ends.
2. Evaluate the owner, with the real filters, on the cluster as it would be after all of them have ended. If it does not
   fit even then, it has no plan.
3. Bisect over the times at which items end, for the earliest at which the owner fits. That placement is the plan.

For example, a Pod needs a whole Node. The Pods on Node a end in 1 and in 60 minutes, and those on Node b in 10 and in
20 minutes. The Pod first fits after 20 minutes, so the plan is Node b.

A *blocker* is a running item that may keep the owner away by more than its requests, such as by a host port. A *closed*
candidate is one that the keeper does not allow for this reservation.
"""

from collections.abc import Sequence
from dataclasses import replace
from math import inf
from typing import Final

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.bounds import classify
from berth_server.groups.algorithm.context import Pause, PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import place_again, placed_leaves
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.kinds.pod.model.neighbours import is_autoscaled, is_of_karpenter, runs_autoscaler
from berth_server.kinds.pod.preemption import may_block
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.blocked_member import blocking_refusals
from berth_server.placement.standing.forecast import Blockers, Blocks, Forecast
from berth_server.placement.standing.owners import Owner
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

_BISECTIONS: Final = 10
"""The limit on the steps of a bisection. With more than about 1,000 times, the plan may not be the very earliest."""


class Plan(Frozen):
    """Where an owner is to go, once running items have ended."""

    placed: Sequence[tuple[Region, Placed]] = ()
    """Each member's placement, with the topology domains of its PodGroup.

    It is empty in a soft reservation that has no plan yet, or whose gang would not fit even on empty candidates.
    """
    blocks: Blocks | None = None
    """Returns whether a placed item is a blocker. It is None if the owner waits only for capacity."""


class _OpenCandidates(PlacementContext):
    """Places nothing on the candidates whose UIDs are in `closed`."""

    def __init__(self, reader: Reader, trial: Trial, pause: Pause, closed: frozenset[str] = frozenset()) -> None:
        super().__init__(reader.state, reader.engines_of(""), reader.kinds, trial, pause)
        self._closed = closed

    @override
    def rows(self, view: View, region: Region) -> Rows:
        rows = super().rows(view, region)
        if not self._closed:
            return rows
        if region:
            return rows  # a domain's rows are chosen among those of the whole pool, which lack the closed ones already
        row_of = view.columns.row_of_uid
        return np.delete(rows, [row_of[uid] for uid in self._closed if uid in row_of])


class StandingPlanner:
    """Plans for one round of the keeper. Reading all running items is costly, so all owners share one forecast.

    The owners also share one `pause`, because many short evaluations with a pause each would never yield.
    """

    def __init__(self, reader: Reader, pause: Pause) -> None:
        self.pause = pause
        self._reader = reader
        self._state = reader.state
        self._forecast = Forecast(reader.state)
        self._autoscaled: frozenset[str] | None = None

    def forget(self) -> None:
        """Drop the forecast, after it has raised OutdatedError."""
        self._forecast = Forecast(self._state)

    async def autoscaled(self) -> frozenset[str]:
        """Return the UIDs of the Nodes on which nobody may be blocked: their autoscaler would see them as free."""
        if self._autoscaled is None:
            items = list(self._state.items.values())
            is_running = bool(await ShortSteps(self._reader.clock).filtered(items, runs_autoscaler))
            nodes = self._state.candidates.values()
            has_autoscaler = is_running or any(map(is_of_karpenter, nodes))
            self._autoscaled = frozenset(
                node.uid for node in nodes if is_autoscaled(node, has_autoscaler=has_autoscaler)
            )
        return self._autoscaled

    async def soonest(self, owner: Owner, closed: frozenset[str], *, by_use: bool = False) -> Plan | None:
        """Return the placement that the forecast allows first, or None if the owner never fits outside `closed`.

        With `by_use`, return the one for which the least capacity has to be freed. Raises OutdatedError.
        """
        pools = {item.pool for item in owner.members}
        if not any(self._has_open_candidate(pool, closed) for pool in pools):
            return None  # as under an autoscaler. A forecast would read every running item for nothing.
        await self._forecast.add(pools, self._reader.clock.wall(), self.pause)
        forecast = self._forecast.by_use() if by_use else self._forecast

        async def placed_after(seconds: float, blockers: Blockers) -> list[tuple[Region, Placed]]:
            trial = await forecast.at(seconds, blockers, self.pause)
            context = _OpenCandidates(self._reader, trial, self.pause, closed)
            # Only the question whether the owner ever fits is worth a search beyond the greedy pass.
            outcome = await evaluate(context, owner.tree, search=seconds == inf, skip=True, steer=False)
            fitting = placed_leaves(outcome) if outcome.placed else ()
            return [(leaf.region, member) for leaf in fitting for member in leaf.placed]

        # 1. Does the owner fit once all capacity is free? If not, does it fit once the blockers are gone, too?
        blocks = await self._blocks(owner)
        blockers: Blockers = {}
        best = await placed_after(inf, blockers)
        if not best and (blockers := await forecast.blockers(blocks, self.pause)):
            best = await placed_after(inf, blockers)
        if not best:
            return None

        # 2. Bisect for the first time at which the owner fits. At the time -1, nothing has ended yet.
        times = [-1.0, *forecast.times()]
        low = 0
        high = len(times) - 1
        for _ in range(_BISECTIONS):
            if low == high:
                break
            middle = (low + high) // 2
            if placed := await placed_after(times[middle], blockers):
                best = placed
                high = middle
            else:
                low = middle + 1
        return Plan(best, blocks if blockers else None)

    async def validated(self, plan: Plan, owner: Owner) -> Plan | None:
        """Check an existing plan: its members must pass the filters on their candidates once the running items end.

        Return the plan with `blocks` brought up to date, or None if it fails, or if a member has changed or gone. Call
        `soonest` for the owner first, which makes the forecast. Raises OutdatedError.
        """
        specs = {item.uid: item.spec for item in owner.members}
        planned = [member.item for _, member in plan.placed]
        if not planned or any(item.uid not in specs or specs[item.uid] != item.spec for item in planned):
            return None
        blocks = await self._blocks(owner)
        try:
            if await self._fits_in_the_end(plan, {}):
                return Plan(plan.placed)
            fits = await self._fits_in_the_end(plan, await self._forecast.blockers(blocks, self.pause))
        except PluginError:
            return None
        return Plan(plan.placed, blocks) if fits else None

    async def gathered(self, owner: Owner) -> Sequence[Placed]:
        """Return a placement of as many members of a gang as fit right now. This needs no forecast.

        A gang that no Node could start, for example because its launcher's claim is missing, gathers nothing.
        """
        if not owner.is_gang or await blocking_refusals(self._reader, owner.tree, "", self.pause):
            return ()
        context = _OpenCandidates(self._reader, Trial(self._state), self.pause)
        tree = _any_part(owner.tree, _sizes(owner.members))
        outcome = await evaluate(context, tree, search=False, skip=True, steer=False)
        # The scores prefer a full domain, but the gang is closest to its start in the domain that takes most members.
        # If that is another one, raise the minimum so that only such a domain fits.
        most = max((tried.placed for tried in outcome.tried), default=0)
        if isinstance(tree, Leaf) and most > outcome.found:
            already_counted = tree.minimum - 1  # `_any_part` has asked for one more member than these
            tree = replace(tree, minimum=already_counted + most)
            outcome = await evaluate(context, tree, search=False, skip=True, steer=False)
        return outcome.placed

    def _has_open_candidate(self, key: PoolKey, closed: frozenset[str]) -> bool:
        pool = self._state.pools.get(key)
        return pool is not None and not closed.issuperset(pool.columns().uids)

    async def _fits_in_the_end(self, plan: Plan, blockers: Blockers) -> bool:
        """Whether the members, placed in order, pass the filters once all running items end. Raises PluginError."""
        context = _OpenCandidates(self._reader, await self._forecast.at(inf, blockers, self.pause), self.pause)
        for region, member in plan.placed:
            await context.pause()
            if not place_again(context, region, member, any_claims=True):
                return False
        return True

    async def _blocks(self, owner: Owner) -> Blocks:
        """Return a function that says whether a placed item is a blocker for any member of the owner."""
        examples = []
        # One member stands for each class of members that are alike.
        for item, *_ in classify(owner.members, by_labels=False):
            await self.pause()
            examples.append(self._reader.profile_of(item).with_defaults(item, self._state.view(item)))
        return lambda placed: any(may_block(placed, member) for member in examples)


def _sizes(members: Sequence[Item]) -> dict[Requests, float]:
    """Give each distinct request a size: the sum of its amounts, each relative to the largest among the members."""
    distinct = {item.requests for item in members}
    largest: dict[str, int] = {}
    for name, amount in (pair for requests in distinct for pair in requests):
        largest[name] = max(amount, largest.get(name, 1))
    return {requests: sum(amount / largest[name] for name, amount in requests) for requests in distinct}


def _any_part(tree: Tree, sizes: dict[Requests, float]) -> Tree:
    """Return the tree with its minimums lowered so that one more member meets them, to place as many as fit.

    Large members go first. Otherwise a small launcher would take the one new Node, and a worker would not fit there.
    """

    def size_of(part: Tree) -> float:
        return max((sizes[item.requests] for leaf in leaves(part) for item in leaf.pending), default=0.0)

    if isinstance(tree, Composite):
        children = sorted(tree.children, key=size_of, reverse=True)
        return replace(tree, minimum=1, children=tuple(_any_part(child, sizes) for child in children))
    pending = sorted(tree.pending, key=lambda item: sizes[item.requests], reverse=True)
    # The members that are placed or have succeeded count toward the minimum already.
    minimum = len(tree.seats) + tree.succeeded + 1
    return replace(tree, minimum=minimum, pending=tuple(pending), required=frozenset())
