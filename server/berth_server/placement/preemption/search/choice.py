"""Chooses the victims and the placement of one preemptor, at no higher cost than kube-scheduler's."""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence

from berth_server.groups.algorithm.context import PlacementContext, chunks
from berth_server.groups.algorithm.feasibility import is_unresolvable
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.item import Item
from berth_server.placement.preemption.search import upstream
from berth_server.placement.preemption.search.cost import Solution, cost_of
from berth_server.placement.preemption.search.fullness import scored_resources
from berth_server.placement.preemption.search.index import Occupants, occupants
from berth_server.placement.preemption.search.item_search import ItemSearch
from berth_server.placement.preemption.search.problem import Problem, resources_of
from berth_server.placement.preemption.search.result import BudgetUse, Preemption
from berth_server.placement.preemption.search.scenario import Scenario, needed
from berth_server.placement.preemption.search.steps import LayoutChangedError
from berth_server.placement.preemption.search.units import Unit, Units
from berth_server.placement.preemption.search.victim_search import VictimSearch


class ClusterChangedError(Exception):
    """The cluster changed during the choice, so that its result is not valid. Try again."""


async def choose(context: PlacementContext, units: Units, tree: Tree, *, alone: bool = False) -> Preemption | None:
    """Return the cheapest preemption that was found, or None. The caller must discard the context's trial.

    With `alone`, the tree is a leaf that wraps one item without a group. Every member needs a UID. Raises
    ClusterChangedError, PinnedError and PluginError.
    """
    members = [item for leaf in leaves(tree) for item in leaf.pending]
    if not members or is_unresolvable(tree):
        return None
    trial = context.trial
    generation = units.state.generation
    try:
        indexes = await _indexes(context, units, tree, members)
        if not any(len(index.columns) for index in indexes):
            return None
        leaving = _leaving(units, indexes)
        for some in chunks([*members, *leaving]):
            await context.pause()
            for item in some:
                trial.remove(item.uid)
        scenario = Scenario(context, units)
        best = await _Chooser(scenario, tree, members, indexes, alone=alone).best()
        if best is None:
            return None
        if await scenario.holds(best.victims, best.placed):
            return await _confirmed(scenario, best, leaving)
        if units.state.generation == generation:
            return None  # the filters know an obstacle that the search does not, so a retry would fail in the same way
        raise ClusterChangedError
    except LayoutChangedError:
        raise ClusterChangedError from None


class _Chooser:
    """One choice of victims, for one preemptor."""

    def __init__(
        self, scenario: Scenario, tree: Tree, members: list[Item], indexes: list[Occupants], *, alone: bool
    ) -> None:
        self._scenario = scenario
        self._tree = tree
        self._members = members
        self._indexes = indexes
        self._alone = alone

    async def best(self) -> Solution | None:
        if len(self._indexes) != 1:
            # The search works on one pool. Members of several pools get kube-scheduler's answer.
            return self._allowed(await upstream.for_tree(self._scenario, self._tree))
        if len(list(_required(self._tree))) == len(self._members):
            return await self._for_all()
        # kube-scheduler places every member that fits the emptied cluster, so compare on the same members.
        theirs = await upstream.for_tree(self._scenario, self._tree)
        best = None
        placeable = {member.item.uid: member.item for member in theirs.placed} if theirs else {}
        if theirs is not None:
            problem = await self._problem(placeable.values())
            best = await self._polished(problem, await self._search(problem, self._allowed(theirs)))
        if best is not None:
            return best
        # No placement was found for those members, so try the smallest set that lets the group start. If the group
        # runs already, that is one more member.
        required = list(_required(self._tree, placeable)) or [*placeable.values(), *self._members][:1]
        problem = await self._problem(required)
        return await self._polished(problem, await self._search(problem))

    async def _for_all(self) -> Solution | None:
        problem = await self._problem(self._members)
        if self._alone:
            for_item = ItemSearch(problem)
            await for_item.run()
            return await self._polished(problem, for_item)
        search = await self._search(problem)
        if search.exact:
            return search.best
        theirs = await upstream.for_tree(self._scenario, self._tree)
        solutions = [solution for solution in (search.best, self._allowed(theirs)) if solution is not None]
        search.best = min(solutions, key=lambda solution: solution.cost, default=None)
        return await self._polished(problem, search)

    async def _problem(self, members: Iterable[Item]) -> Problem:
        return await Problem.prepare(self._scenario, self._tree, {member.uid for member in members}, self._indexes[0])

    async def _search(self, problem: Problem, best: Solution | None = None) -> VictimSearch:
        search = VictimSearch(problem, best)
        await search.run()
        return search

    async def _polished(self, problem: Problem, search: VictimSearch | ItemSearch) -> Solution | None:
        """Look for another placement that needs only some of the victims of a result that may not be optimal."""
        best = search.best
        if search.exact or best is None or not best.victims:
            return best
        again = VictimSearch(problem, best, frozenset(best.victims))
        await again.run()
        return again.best

    def _allowed(self, solution: Solution | None) -> Solution | None:
        return None if solution and solution.cost.violations and self._scenario.units.rules.hard_budgets else solution


def _required(tree: Tree, placeable: Container[str] = ()) -> Iterator[Item]:
    """Yield the first members with which a tree reaches its minimum. Those whose UIDs are `placeable` come first."""
    if isinstance(tree, Leaf):
        members = sorted(tree.pending, key=lambda item: item.uid not in tree.required and item.uid not in placeable)
        yield from members[: max(tree.needed, 0)]
        return
    needs = [list(_required(child, placeable)) for child in tree.children if not is_unresolvable(child)]
    needs.sort(key=lambda some: (bool(some), any(item.uid not in placeable for item in some)))
    for members in needs[: tree.minimum]:
        yield from members


async def _indexes(context: PlacementContext, units: Units, tree: Tree, members: Sequence[Item]) -> list[Occupants]:
    indexes = []
    for item in {member.pool: member for member in members}.values():
        view = units.state.view(item)
        resources = resources_of(context, members, view)
        if _has_key(tree):
            resources += scored_resources(context, members, view)
        indexes.append(await occupants(units, view.pool, resources, context.pause))
    return indexes


def _has_key(tree: Tree) -> bool:
    """Whether any group of a tree has a topology key."""
    return bool(tree.key) or (not isinstance(tree, Leaf) and any(map(_has_key, tree.children)))


def _leaving(units: Units, indexes: Iterable[Occupants]) -> list[Item]:
    """Return the items whose capacity becomes free without a further eviction, whatever their priority."""
    state = units.state
    rules = units.rules
    uids = {item.uid for index in indexes for items in index.terminating.values() for item in items}
    items = filter(None, map(state.items.get, sorted({*uids, *rules.in_flight.evicting})))
    return list(filter(rules.can_await, items))


async def _confirmed(scenario: Scenario, best: Solution, leaving: Sequence[Item]) -> Preemption:
    """Drop the victims that a valid solution does not need, and find the items to wait for."""
    units = scenario.units
    placed = best.placed
    trial = scenario.context.trial
    victims = await scenario.spare(units.reprieve_order(best.victims), placed, simple=False)

    async def can_stay(some: Sequence[str], _: object) -> bool:
        for uid in some:
            trial.restore(uid)
        if await scenario.holds(victims, placed):
            return True
        for uid in some:
            trial.remove(uid)
        return False

    used = {member.candidate for member in placed}
    # If only capacity can reject the members, an item elsewhere matters only through terms of its own.
    is_local = bool(leaving) and scenario.is_simple(placed)
    where = units.state.occupancy.where
    near = {item.uid: item for item in leaving if not is_local or item.terms or not used.isdisjoint(where(item.uid))}
    order = sorted(near, key=lambda uid: not used.isdisjoint(where(uid)))
    awaited = tuple(near[uid] for uid in await needed(order, can_stay))
    return Preemption(
        units.priority, placed, tuple(victims), awaited, cost_of(units, victims), budget_uses(units, victims)
    )


def budget_uses(units: Units, victims: Iterable[Unit]) -> tuple[BudgetUse, ...]:
    """Return the evictions that count against each budget."""
    charged = Counter(key for unit in victims for keys in unit.budgets for key in keys)
    return tuple(BudgetUse(units.budgets[key], units.allowed[key], charged[key]) for key in sorted(charged))
