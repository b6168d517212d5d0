"""Chooses the victims and the placement of one preemptor. `PreemptionPlanner` calls `choose`.

1. Bring the index of what each candidate could free up to date.
2. Remove from the trial what is leaving anyway, and the members' own nominations.
3. Search: `ItemSearch` for an item without a group, and `VictimSearch` for a group. Unless a group's result is proven
   optimal, kube-scheduler's algorithm (`upstream`) runs too, so that Berth's result costs no more than that one.
4. Confirm the result with the real filters, spare the victims that it does not need, and find the leaving items that it
   must wait for.

The *members* are the pending items of the preemptor. A *unit* is one victim, or a group that is evicted whole.
"""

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
        return None  # there is nobody to place, or too few members to reach the minimum
    trial = context.trial
    generation = units.state.generation
    try:
        indexes = await _indexes(context, units, tree, members)
        if not any(len(index.columns) for index in indexes):
            return None  # there are no candidates
        leaving = _leaving(units, indexes)
        for chunk in chunks([*members, *leaving]):
            await context.pause()
            for item in chunk:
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
    """Selects and runs the searches for one preemptor."""

    def __init__(
        self, scenario: Scenario, tree: Tree, members: list[Item], indexes: list[Occupants], *, alone: bool
    ) -> None:
        self._scenario = scenario
        self._tree = tree
        self._members = members
        self._indexes = indexes
        self._alone = alone

    async def best(self) -> Solution | None:
        """Return the cheapest solution that the searches find, or None."""
        if len(self._indexes) != 1:
            # The search works on one pool. Members of several pools get kube-scheduler's answer.
            return self._allowed(await upstream.for_tree(self._scenario, self._tree))
        needs_all_members = len(list(_required(self._tree))) == len(self._members)
        if needs_all_members:
            return await self._for_all()
        # The group has more members than its minimum needs. kube-scheduler places every member that fits the emptied
        # cluster, so search for the same members, with its solution as the one to beat.
        upstream_solution = await upstream.for_tree(self._scenario, self._tree)
        best = None
        placeable = {member.item.uid: member.item for member in upstream_solution.placed} if upstream_solution else {}
        if upstream_solution is not None:
            problem = await self._problem(placeable.values())
            best = await self._polished(problem, await self._search(problem, self._allowed(upstream_solution)))
        if best is not None:
            return best
        # No placement was found for those members, so try the smallest set that lets the group start. If the group
        # runs already, that is one more member.
        required = list(_required(self._tree, placeable))
        if not required:
            placeable_first = [*placeable.values(), *self._members]
            required = placeable_first[:1]
        problem = await self._problem(required)
        return await self._polished(problem, await self._search(problem))

    async def _for_all(self) -> Solution | None:
        """Search for a preemptor that needs all its pending members."""
        problem = await self._problem(self._members)
        if self._alone:
            for_item = ItemSearch(problem)
            await for_item.run()
            return await self._polished(problem, for_item)
        search = await self._search(problem)
        if search.exact:
            return search.best
        upstream_solution = await upstream.for_tree(self._scenario, self._tree)
        solutions = [solution for solution in (search.best, self._allowed(upstream_solution)) if solution is not None]
        search.best = min(solutions, key=lambda solution: solution.cost, default=None)
        return await self._polished(problem, search)

    async def _problem(self, members: Iterable[Item]) -> Problem:
        return await Problem.prepare(self._scenario, self._tree, {member.uid for member in members}, self._indexes[0])

    async def _search(self, problem: Problem, best: Solution | None = None) -> VictimSearch:
        search = VictimSearch(problem, best)
        await search.run()
        return search

    async def _polished(self, problem: Problem, search: VictimSearch | ItemSearch) -> Solution | None:
        """Return a search's result.

        Unless it is proven optimal, first look for a placement with a subset of its victims.
        """
        best = search.best
        if search.exact or best is None or not best.victims:
            return best
        again = VictimSearch(problem, best, only=frozenset(best.victims))
        await again.run()
        return again.best

    def _allowed(self, solution: Solution | None) -> Solution | None:
        """Return the solution, or None if it breaks a budget while budgets are a hard limit."""
        return None if solution and solution.cost.violations and self._scenario.units.rules.hard_budgets else solution


def _required(tree: Tree, placeable: Container[str] = ()) -> Iterator[Item]:
    """Yield the first members with which a tree reaches its minimum. Those whose UIDs are `placeable` come first."""
    if isinstance(tree, Leaf):
        # `tree.required` has the members that the gang cannot do without. False sorts first, so these lead too.
        members = sorted(tree.pending, key=lambda item: item.uid not in tree.required and item.uid not in placeable)
        yield from members[: max(tree.needed, 0)]
        return
    needs = [list(_required(child, placeable)) for child in tree.children if not is_unresolvable(child)]
    # Prefer the children that need no member, and then those whose members are all placeable.
    needs.sort(
        key=lambda child_members: (bool(child_members), any(item.uid not in placeable for item in child_members))
    )
    for members in needs[: tree.minimum]:
        yield from members


async def _indexes(context: PlacementContext, units: Units, tree: Tree, members: Sequence[Item]) -> list[Occupants]:
    """Return the up-to-date index of each pool that the members use."""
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

    async def can_stay(uids: Sequence[str], _: object) -> bool:
        for uid in uids:
            trial.restore(uid)
        if await scenario.holds(victims, placed):
            return True
        for uid in uids:
            trial.remove(uid)
        return False

    used = {member.candidate for member in placed}
    # If only capacity can reject the members, an item elsewhere matters only through terms of its own.
    is_local = bool(leaving) and scenario.is_simple(placed)

    def is_on_used(uid: str) -> bool:
        return not used.isdisjoint(units.state.occupancy.where(uid))

    near = {item.uid: item for item in leaving if not is_local or item.terms or is_on_used(item.uid)}
    # Try to do without the items on other candidates first. The plan awaits those that cannot be put back.
    order = sorted(near, key=is_on_used)
    awaited = tuple(near[uid] for uid in await needed(order, can_stay))
    return Preemption(
        units.priority, placed, tuple(victims), awaited, cost_of(units, victims), budget_uses(units, victims)
    )


def budget_uses(units: Units, victims: Iterable[Unit]) -> tuple[BudgetUse, ...]:
    """Return the evictions that count against each budget."""
    charged = Counter(key for unit in victims for keys in unit.budgets for key in keys)
    return tuple(BudgetUse(units.budgets[key], units.allowed[key], charged[key]) for key in sorted(charged))
