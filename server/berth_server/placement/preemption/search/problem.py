"""The input of a search for victims: the members to place, and what each candidate offers them.

`ItemSearch` and `VictimSearch` decide what to try next. A `Problem` gives them the facts:

- `admit` sets the highest priority that victims may have.
- `need`, `domains`, `ranked` and `least_costs` give lower bounds, by arithmetic on the index of the pool. A *need* is a
  lower bound on the number of evicted items, and infinity means that no evictions are enough.
- `covers` reads the real victims of one candidate. A *cover* is a minimal set of them with which a member fits there.
- `harm` decides between solutions of equal cost.

A *row* is a candidate, by its position in the pool's arrays. A *unit* is one item, or a group that is evicted whole. A
*blocker* is a unit that keeps a member away by something other than capacity, such as a host port or anti-affinity.

The searches limit their *work*, not their time, so that results are repeatable. Reading one unit is a work of 1.
"""

from collections.abc import Collection, Container, Hashable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from math import inf
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.recheck import Rejected
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Tree
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.capacity import FreeCapacity, whole_items
from berth_server.placement.preemption.search.cost import NO_PRIORITY, broken_gangs, whole_groups
from berth_server.placement.preemption.search.covers import Cover, Covers
from berth_server.placement.preemption.search.fullness import Fullness
from berth_server.placement.preemption.search.index import Floats, Occupants
from berth_server.placement.preemption.search.scenario import Scenario, needed
from berth_server.placement.preemption.search.steps import (
    LayoutChangedError,
    MemberShape,
    MemberStep,
    SearchScope,
    shapes_of,
    steps_of,
)
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.domains import topology_value
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_START: Final = np.zeros(1, np.intp)
"""The `starts` for rows that all belong to one domain."""
STEP_WORK: Final = 10
"""The work of choosing a row or a domain, which takes several array operations."""
_ROWS_PER_STEP: Final = 1024
"""How many rows are priced between two pauses."""
_FILTER_WORK: Final = 10
"""The work of running the filters once. It needs a new view and PreFilter, as much as a step of the search."""
_MAX_VERIFIED: Final = 8
"""How many covers of a row the filters check. All free enough, so if the smallest fail, larger ones rarely pass."""
_ROWS_PER_WORK: Final = 50
"""Ranking is vectorized, so this many rows cost as much as reading one unit in Python."""
_FILTERED_ROWS_PER_WORK: Final = 100
"""Filtering this many rows for a victim's replacement counts as a work of 1."""
_WORK_PER_MEMBER: Final = 400
"""What placing one member may cost: a batch of rows with their covers."""
_MAX_SEARCH_WORK: Final = 20_000
"""Caps the work beyond greedy placements. Small groups can be solved exactly, and large ones at no sensible cost."""


class RowCovers(NamedTuple):
    """The sets of further victims with which a member fits a row."""

    covers: list[Cover]
    complete: bool
    """Whether `covers` certainly has every cover of the row."""
    work: int


class Harm(NamedTuple):
    """What decides between solutions of equal cost. Harms compare as tuples, and the lowest is best."""

    top_groups: tuple[tuple[int, int], ...]
    """The `whole_groups` of the highest victim priority.

    Lower priorities count only later, so that sparing a group of low priority never shifts the loss to a higher one.
    """
    broken_gangs: int
    """The gangs that fall below their minimum, which wastes their other members."""
    tied: int
    """The victims that cannot come back, not even on a new candidate."""
    ready: int
    """The victims that are serving."""
    stranded: int
    """The victims that must wait, because no other candidate can take them now."""
    priorities: int
    """The sum of the victims' priorities."""
    groups: tuple[tuple[int, int], ...]
    """The `whole_groups` of all priorities."""
    exempt: int
    """The victims that a budget will protect once they are ready. Their owner has asked for few disruptions."""
    emptiness: tuple[float, ...]
    """The negated `Fullness` of the domain of each group with a topology key, from the root down."""
    age: float
    """The negated start of the oldest victim. The youngest loses the least work."""


class _Domains(NamedTuple):
    """The domains that a group may use."""

    regions: list[Region]
    rows: Rows
    """The possible rows of all regions, in their order."""
    starts: Rows
    """Where the rows of each region begin."""
    fullness: Floats


class Problem:
    """The members of one pool that a search must place. Create it with `prepare`."""

    def __init__(
        self,
        scenario: Scenario,
        steps: Sequence[SearchScope | MemberStep],
        shapes: dict[str, MemberShape],
        view: View,
        occupants: Occupants,
    ) -> None:
        self.scenario = scenario
        self.steps = steps
        self.shapes = shapes
        self.members = [step for step in steps if isinstance(step, MemberStep)]
        self.simple = all(shape.simple for shape in shapes.values())
        """Whether only capacity can reject the members, so that the search needs no filters."""
        resources = resources_of(scenario.context, [member.item for member in self.members], view)
        profile = scenario.context.profile_of(self.members[0].item)
        self.capacity = FreeCapacity(profile, view, occupants, resources)
        self.levels = [
            NO_PRIORITY,
            *sorted(priority for priority in occupants.count_by_priority if priority < scenario.units.priority),
        ]
        """The highest victim priorities that a search can admit, ascending.

        The first, NO_PRIORITY, admits no victim.
        """
        size = len(self.members)
        self.ranking_work = len(view.columns) // _ROWS_PER_WORK
        """The work of ranking the rows for one member."""
        # A greedy placement costs each member its covers and two rankings. Backtracking gets a further amount, which
        # grows with the square of the members.
        greedy_work = (_WORK_PER_MEMBER + 2 * self.ranking_work) * size + len(view.columns)
        self.work_limit = greedy_work + min(_WORK_PER_MEMBER * size**2, _MAX_SEARCH_WORK)
        """The work that one run of a search may do. It always covers a few greedy placements."""
        self.likeness = occupants.likeness
        self._view = view
        self._possible = np.logical_or.reduce([shape.possible for shape in set(shapes.values())])
        """For each row, whether evictions could make any member fit there."""
        # The caches of `_least_from`, `_rows_of`, `_domains_in` and `_for_capacity`.
        self._least: dict[SearchScope, Floats] = {}
        self._rows: dict[Region, Rows] = {}
        self._places: dict[tuple[SearchScope, Region], _Domains] = {}
        self._covers: dict[Hashable, RowCovers] = {}

        in_domains = [member.item for member in self.members if member.scope.group is not None]
        self._fullness = Fullness(scenario.context, in_domains, view, occupants, scenario.units.priority)

    @classmethod
    async def prepare(cls, scenario: Scenario, tree: Tree, wanted: Container[str], occupants: Occupants) -> "Problem":
        """Prepare a search for the members whose UIDs are `wanted`. Raises LayoutChangedError and PluginError."""
        await scenario.show(())
        steps = list(steps_of(tree, wanted, SearchScope(None, None)))
        items = [step.item for step in steps if isinstance(step, MemberStep)]
        shapes = await shapes_of(scenario.context, items, occupants.columns)
        view = scenario.context.trial.view(items[0])
        if view.columns is not occupants.columns:
            raise LayoutChangedError
        return cls(scenario, steps, shapes, view.detached(), occupants)

    def requests_of(self, item: Item) -> Floats:
        """Return a member's requests."""
        return np.array(self.capacity.amounts(item))

    def admit(self, priority: int, only: AbstractSet[Unit] | None) -> float:
        """Allow victims up to a priority, and only among `only` if given. Return the need of all members together."""
        self.capacity.admit(priority, None if only is None else [unit for unit in only if unit.priority <= priority])
        *_, whole_pool = self.members[0].scope.outwards()  # the outermost scope
        need = self._need(whole_pool, start=0)
        first = self.steps[0]
        if not isinstance(first, SearchScope):
            return need
        # The first step chooses a domain, so the cheapest domain gives a second bound.
        domains = self._domains_in(first, outer=())
        return inf if domains is None else max(need, self._needs_in(first, domains).min().item())

    def need(self, member: MemberStep) -> float:
        """Return a lower bound on the further items that this member and the later ones evict."""
        if len(self.members) == 1:
            return 0.0  # `ranked` gives the same bound
        scopes = zip(member.scope.outwards(), member.positions, strict=True)
        # A scope that has no more members left than the one inside it gives no better bound.
        distinct = {len(scope.members) - position: (scope, position) for scope, position in reversed(list(scopes))}
        return max(self._need(scope, position) for scope, position in distinct.values())

    def domains(self, scope: SearchScope) -> list[tuple[float, Region]]:
        """Return (need, region) for each domain that could hold a group, the lowest need first."""
        assert scope.parent is not None
        domains = self._domains_in(scope, scope.parent.region)
        if domains is None:
            return []
        requests = self._least_from(scope, 0)
        count = len(scope.members)
        needs = self._needs_in(scope, domains)
        unit_levels = self.capacity.least_levels(requests, domains.rows, count, domains.starts)
        # `lexsort` sorts by its last key first: by need, then single items before whole groups, then the fullest. Only
        # a few ties are compared, so the domains that would win one come first.
        order = np.lexsort((-domains.fullness, unit_levels, needs))
        return [
            (needs.item(position), domains.regions[position]) for position in order.tolist() if needs[position] < inf
        ]

    def _needs_in(self, scope: SearchScope, domains: _Domains) -> Floats:
        """Return the need of a group's members in each of its domains."""
        count = len(scope.members)
        return self.capacity.prospects(self._least_from(scope, 0), domains.rows, count).victims(count, domains.starts)

    def _domains_in(self, scope: SearchScope, outer: Region) -> _Domains | None:
        """Return a group's domains within a region, or None if no row there is possible."""
        assert scope.group is not None
        if (scope, outer) not in self._places:
            context = self.scenario.context
            regions = [region for region in context.placements(scope.group, outer) if len(self._rows_of(region))]
            if not regions:
                return None
            rows, starts = _joined([self._rows_of(region) for region in regions])
            # A row that the members cannot use still belongs to its domain.
            all_rows = [context.rows(self._view, region) for region in regions]
            fullness = self._fullness.of(scope.members, *_joined(all_rows))
            self._places[scope, outer] = _Domains(regions, rows, starts, fullness)
        return self._places[scope, outer]

    def ranked(self, member: MemberStep) -> tuple[Rows, Floats]:
        """Return the rows that could take a member, and the need of each, the lowest first.

        Among equal rows, those on which single items free enough go before those that must lose a whole group.
        """
        rows, price = self._priced(member)
        unit_levels = self.capacity.least_levels(self.requests_of(member.item), rows)
        order = np.lexsort((unit_levels, price))
        return rows[order], whole_items(price[order])

    def _priced(self, member: MemberStep) -> tuple[Rows, Floats]:
        """Return the rows that could take a member, and for each a lower bound on its victims, not yet rounded up."""
        rows = self._rows_of(member.scope.region)
        rows = rows[self.shapes[member.item.uid].possible[rows]]
        free, most, price = self.capacity.prospects(self.requests_of(member.item), rows, 1)
        can_fit = most > 0
        return rows[can_fit], np.where(free > 0, 0.0, price)[can_fit]  # a row with space now costs nothing

    async def least_costs(self, member: MemberStep) -> tuple[Rows, Int64s]:
        """Return the rows that could take the only member, the cheapest first, and lower bounds on their Costs.

        The bounds are int64[3, rows], with one line for each field of `Cost`.
        """
        self.capacity.admit(self.levels[-1])
        rows, price = self._priced(member)
        fits = ~self.shapes[member.item.uid].verdicts[:, rows].any(axis=0)  # no filter rejects the row now
        bounds = np.zeros((3, len(rows)), np.int64)
        requests = self.requests_of(member.item)
        victim_levels = self.levels[1:] or self.levels  # without NO_PRIORITY, unless there is no other
        for start in range(0, len(rows), _ROWS_PER_STEP):
            part = slice(start, start + _ROWS_PER_STEP)
            bounds[:, part] = self.capacity.least_costs(requests, rows[part], victim_levels)
            await self.scenario.context.pause()
        # Correct the rows that lack no capacity. Such a row needs no victim, or at least one if a filter rejects it.
        _, priorities, items = bounds  # these are views, so the next two lines change `bounds`
        priorities[fits & (items == 0)] = NO_PRIORITY
        items[~fits & (items == 0)] = 1
        has_whole_groups = self.capacity.top_level > 0
        if has_whole_groups and len(rows):
            # For the order of ties, admit on each row only the priority of its bound. A single item of a higher
            # priority is no alternative to evicting a group there.
            by_row = np.full(len(self.capacity.columns), NO_PRIORITY)
            by_row[rows] = priorities
            self.capacity.admit(by_row)
        # `lexsort` sorts by its last key first: by cost, then single items before whole groups, then by price.
        order = np.lexsort((price, self.capacity.least_levels(requests, rows), *bounds[::-1]))
        return rows[order], bounds[:, order]

    def harm(self, victims: Collection[Unit], placed: Sequence[Placed]) -> tuple[Harm, int]:
        """Return the harm of a solution, and the work that it took to compute."""
        scenario = self.scenario
        before = scenario.templates_filtered
        tied, stranded = scenario.immobile(victims)
        filter_runs = scenario.templates_filtered - before
        work = STEP_WORK + filter_runs * (1 + len(self.capacity.columns) // _FILTERED_ROWS_PER_WORK)
        highest = max((unit.priority for unit in victims), default=NO_PRIORITY)
        ready = sum(not item.unready for unit in victims for item in unit.items)
        priorities = sum(unit.priority * len(unit.items) for unit in victims)
        started = min((unit.started for unit in victims), default=inf)
        harm = Harm(
            top_groups=whole_groups(victims, highest),
            broken_gangs=broken_gangs(scenario.units, victims),
            tied=tied,
            ready=ready,
            stranded=stranded,
            priorities=priorities,
            groups=whole_groups(victims),
            exempt=sum(unit.exempt for unit in victims),
            emptiness=tuple(self._emptiness(placed)),
            age=-started,
        )
        return harm, work

    def _emptiness(self, placed: Sequence[Placed]) -> Iterator[float]:
        """Yield the negated fullness of the domain in which a solution places each group with a topology key."""
        state = self.scenario.units.state
        homes = {member.item.uid: member.candidate for member in placed}
        regions: dict[SearchScope | None, Region] = {}
        for scope in self.steps:
            if not isinstance(scope, SearchScope) or scope.group is None:
                continue
            key = scope.group.key
            candidate = state.candidates.get(homes.get(scope.members[0].uid, ""))
            value = None if candidate is None else topology_value(candidate, key, state.related)
            regions[scope] = (*regions.get(scope.parent, ()), (key, value or ""))
            rows = self.scenario.context.rows(self._view, regions[scope])
            # The candidate may have gone during the search.
            yield -self._fullness.of(scope.members, rows, _START).item() if len(rows) else 0.0

    async def covers(
        self,
        member: MemberStep,
        row: int,
        priority: int,
        only: AbstractSet[Unit] | None,
        victims: Collection[Unit],
        placed: Sequence[Placed],
    ) -> RowCovers:
        """Return the minimal sets of further units, up to `priority` and among `only`, with which a member fits a row.

        `victims` and `placed` are what the search has evicted and placed so far. Unless the problem is `simple`:

        1. Find the blockers that must go for the filters other than those of capacity.
        2. Subtract what the blockers free from what the row lacks, and list the covers of the rest.
        3. Check the smallest of these covers with all filters.
        """

        def admitted(units: Collection[Unit]) -> list[Unit]:
            return [
                unit
                for unit in units
                if unit.priority <= priority and unit not in victims and (only is None or unit in only)
            ]

        candidate = self.capacity.columns.uids[row]
        scenario = self.scenario
        await scenario.context.pause()  # finding the units of a row can take a cycle for each
        deficit = self.capacity.deficit(self.capacity.amounts(member.item), row)
        if self.simple:
            return self._for_capacity(row, deficit, admitted(scenario.units.on(candidate)) if any(deficit) else [])
        here = Placed(member.item, candidate)
        local = admitted(scenario.units.on(candidate))
        waived = self.shapes[member.item.uid].capacity_codes  # the rejections that step 1 ignores
        blockers: list[Unit] | None = []
        if not await scenario.passes(victims, placed, here, waived):
            near = admitted(await scenario.blockers(member.item, candidate))
            blockers = await self._blockers(here, local, near, victims, placed)
        if blockers is None:
            # No evictions lift the rejection. Finding that out took about three runs of the filters.
            return RowCovers([], complete=False, work=3 * _FILTER_WORK)
        for amounts in filter(None, (self.capacity.freed_by(unit).get(row) for unit in blockers)):
            deficit = tuple(max(short - amount, 0.0) for short, amount in zip(deficit, amounts, strict=True))
        for_capacity = self._for_capacity(row, deficit, [unit for unit in local if unit not in blockers])
        covers = [(*blockers, *cover) for cover in sorted(for_capacity.covers, key=len)[:_MAX_VERIFIED]]
        # The search confirms each complete placement. That is enough for an item without a group.
        is_alone = len(self.members) == 1
        valid = [cover for cover in covers if is_alone or await scenario.passes([*victims, *cover], placed, here)]
        filter_runs = 1 + len(covers) + 2 * len(blockers)  # the first check, each cover, and about two for each blocker
        return RowCovers(valid, complete=False, work=for_capacity.work + _FILTER_WORK * filter_runs)

    async def _blockers(
        self, member: Placed, local: list[Unit], near: list[Unit], victims: Collection[Unit], placed: Sequence[Placed]
    ) -> list[Unit] | None:
        """Return a minimal set of units without which only capacity rejects a member, or None if none is found.

        `local` has the units on the member's row, and `near` those that may block it by topology, wherever they run.
        """
        scenario = self.scenario
        waived = self.shapes[member.item.uid].capacity_codes

        async def passes(_: Sequence[Unit], gone: Collection[Unit]) -> bool:
            return await scenario.passes([*victims, *gone], placed, member, waived)

        # Removing everything can also remove what the member has affinity to, so try the likely blockers alone too.
        likely = {*near, *(unit for unit in local if any(item.terms for item in unit.items))}
        why = None
        for units in filter(None, ({*local, *near}, likely)):
            if (why := await scenario.rejection([*victims, *units], placed, member, waived)) is None:
                return await needed(scenario.units.reprieve_order(units), passes)
        # Last, try keeping one of the likely blockers at a time. But if the row needs still more to go, such as a hold,
        # it cannot help to keep a unit that runs only here.
        needs_more = self._needs_more(member, why)
        for kept in local:
            may_help = kept in likely and (len(kept.items) > 1 or not needs_more)
            if may_help and (units := likely - {kept}) and await passes((), units):
                return await needed(scenario.units.reprieve_order(units), passes)
        return None

    async def is_hopeless(self, member: Placed, row: int) -> bool:
        """Whether no eviction can lift what keeps the only member off a row. It takes one cycle at most."""
        scenario = self.scenario
        shape = self.shapes[member.item.uid]
        if await scenario.blockers(member.item, member.candidate):
            return False  # evicting a blocker may help
        reasons = scenario.context.profile_of(member.item).reasons
        # A code is 0 for a pass, or else 1 + the index of its (plugin, reason).
        rejections = (reasons[code - 1] for code in shape.verdicts[:, row].tolist() if code)
        rejecting = {plugin for plugin, _reason in rejections}
        if rejecting & scenario.units.rules.blocking_filters:
            return True  # only the eviction of a blocker ends such a rejection, and there is none to evict
        local = scenario.units.on(member.candidate)
        if not local:
            return True
        if any(len(unit.items) > 1 for unit in local):
            return False  # without its members elsewhere, a spread constraint may be harder to meet here
        return self._needs_more(member, await scenario.rejection(local, (), member, shape.capacity_codes))

    def _needs_more(self, member: Placed, why: object) -> bool:
        """Whether `why` is a rejection that removing further items could end."""
        return isinstance(why, Rejected) and why.code in self.scenario.context.profile_of(member.item).resolvable

    def _for_capacity(self, row: int, deficit: tuple[float, ...], units: list[Unit]) -> RowCovers:
        """Return the sets among `units` that free a row's deficit. A cached result counts as a work of 1."""
        key = (row, deficit, *units)
        if key not in self._covers:
            covers = Covers(deficit, [(unit, self.capacity.freed_by(unit)[row]) for unit in reversed(units)])
            self._covers[key] = RowCovers(covers.minimal, covers.complete, work=1)
            return RowCovers(covers.minimal, covers.complete, work=1 + len(units) + covers.steps)
        return self._covers[key]

    def _need(self, scope: SearchScope, start: int) -> float:
        """Return the need of a scope's members from position `start` on, in the scope's current region."""
        rows = self._rows_of(scope.region)
        count = len(scope.members) - start
        if not len(rows):
            return inf
        return float(self.capacity.prospects(self._least_from(scope, start), rows, count).victims(count, _START)[0])

    def _least_from(self, scope: SearchScope, start: int) -> Floats:
        """Return the smallest request of each resource among a scope's members from `start` on.

        The bounds assume that all those members are this small, so that they are never too high.
        """
        if scope not in self._least:
            requests = np.array([self.capacity.amounts(item) for item in reversed(scope.members)])
            self._least[scope] = np.minimum.accumulate(requests)[::-1]
        least: Floats = self._least[scope][start]
        return least

    def _rows_of(self, region: Region) -> Rows:
        """Return the rows of a region on which evictions could make some member fit."""
        if region not in self._rows:
            rows = self.scenario.context.rows(self._view, region)
            self._rows[region] = rows[self._possible[rows]]
        return self._rows[region]


def _joined(rows_by_domain: Sequence[Rows]) -> tuple[Rows, Rows]:
    """Return the rows of several domains as one array, and the position at which each domain begins."""
    return np.concatenate(rows_by_domain), np.cumsum([0, *map(len, rows_by_domain)])[:-1]


def resources_of(context: PlacementContext, members: Sequence[Item], view: View) -> list[str]:
    """Return the resources that the pool has, and that must fit for the members."""
    templates = {item.template: item for item in members}.values()
    checked = {name for item in templates for name, _ in context.profile_of(item).checked_requests(item)}
    return sorted(checked & view.columns.resources.keys())
