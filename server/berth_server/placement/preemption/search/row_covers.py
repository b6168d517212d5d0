"""Finds the sets of real victims with which a member fits one row (candidate).

Such a minimal set is a cover. If only capacity can reject the member, arithmetic finds the covers. Otherwise placed
items may block the member by something else, such as a host port or anti-affinity. Then:

1. Find the blockers that must go.
2. Subtract what the blockers free from what the row lacks, and list the covers of the rest.

Such a cover may still evict what the member has affinity to, so a search checks each cover that it uses.

That is costly, so the search for a single item first asks `is_hopeless`, and skips the rows that no eviction opens.

A *unit* is a set of victims that can only go together: one Pod, or a gang that is evicted whole.

A row's *deficit* is the capacity that it lacks. `ConstraintChecker` runs the filters for all of these checks.
"""

from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from berth_server.framework.recheck import CandidateGone, Rejected
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.capacity import Deficit, FreeCapacity
from berth_server.placement.preemption.search.covers import Cover, Covers
from berth_server.placement.preemption.search.filter_summaries import FILTER_PASSED, FilterSummary
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.sparing import find_needed
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.domains import ONE_CANDIDATE, WHOLE_POOL

_Domains = frozenset[tuple[str, str]]
"""Each is a topology key with a value."""
_EVERYWHERE: Final[_Domains] = frozenset({(WHOLE_POOL, "")})


class CoverRequest(NamedTuple):
    """A member and a row, with what the search has decided so far."""

    item: Item
    row: int
    max_priority: int
    """The highest priority that a victim may have."""
    only: frozenset[Unit] | None = None
    """If this is given, no other unit may be a victim."""
    victims: Collection[Unit] = ()
    """The units that are evicted for the earlier members."""
    placed: Sequence[Placed] = ()
    """The earlier members."""

    def admitted(self, units: Collection[Unit]) -> list[Unit]:
        """Return those of the units that may become further victims."""
        available = [unit for unit in units if unit.priority <= self.max_priority and unit not in self.victims]
        if self.only is None:
            return available
        return [unit for unit in available if unit in self.only]


class RowCovers(NamedTuple):
    """The sets of further victims with which a member fits a row."""

    covers: list[Cover]
    complete: bool
    """Whether `covers` certainly has every cover of the row."""


class CoverFinder:
    """Finds covers for the members of one preemptor."""

    def __init__(
        self,
        scenario: Scenario,
        capacity: FreeCapacity,
        filter_summaries: dict[str, FilterSummary],
        constraints: "ConstraintChecker",
        *,
        only_capacity_matters: bool,
    ) -> None:
        """`filter_summaries` is by the UID of the member."""
        self._scenario = scenario
        self._capacity = capacity
        self._filter_summaries = filter_summaries
        self._only_capacity_matters = only_capacity_matters
        self._cached_covers: dict[Hashable, RowCovers] = {}
        self._constraints = constraints
        self._cached_blockers: dict[Hashable, list[Unit] | None] = {}

    async def find(self, request: CoverRequest) -> RowCovers:
        """Return the minimal sets of further units with which the member fits the row."""
        candidate = self._capacity.columns.uids[request.row]
        await self._scenario.context.pause()  # finding the units of a row can take a cycle for each
        self._scenario.work += 2
        deficit = self._capacity.deficit(request.item, request.row)
        if not self._only_capacity_matters:
            return await self._find_with_filters(request, Placed(request.item, candidate), deficit)
        if not any(deficit):
            return self._cover_deficit(request.row, deficit, [])
        return self._cover_deficit(request.row, deficit, request.admitted(self._scenario.units.on(candidate)))

    async def is_hopeless(self, member: Placed, row: int) -> bool:
        """Whether no eviction can lift what keeps the only member off a row. It takes one cycle at most."""
        scenario = self._scenario
        if await scenario.blockers.find(member.item, member.candidate):
            return False  # evicting a blocker may help
        if self._rejecting_filters(member.item, row) & scenario.units.rules.blocking_filters:
            return True  # only the eviction of a blocker ends such a rejection, and there is none to evict

        local_units = scenario.units.on(member.candidate)
        if not local_units:
            return True
        if any(map(_may_affect_other_rows, local_units)):
            return False  # removing all units would prove nothing, because the member may fit with fewer removed
        capacity_codes = self._filter_summaries[member.item.uid].capacity_codes
        rejection_without_units = await scenario.find_rejection(local_units, (), member, capacity_codes)
        return self._is_something_still_in_the_way(member, rejection_without_units)

    def _cover_deficit(self, row: int, deficit: Deficit, units: list[Unit]) -> RowCovers:
        """Return the sets among `units` that free a row's deficit."""
        key = (row, deficit, *units)
        if key in self._cached_covers:
            return self._cached_covers[key]
        least_important_first = reversed(units)
        evictable = [(unit, self._capacity.freed_by(unit)[row]) for unit in least_important_first]
        covers = Covers(deficit, evictable)
        self._cached_covers[key] = RowCovers(covers.minimal, covers.complete)
        self._scenario.work += len(units) + covers.steps
        return self._cached_covers[key]

    async def _find_with_filters(self, request: CoverRequest, member: Placed, deficit: Deficit) -> RowCovers:
        local_units = request.admitted(self._scenario.units.on(member.candidate))
        self._scenario.work += 2
        given = self._constraints.circumstances(member, request.victims, request.placed)
        question = (given.placement_id, given.victims, request.max_priority, request.only)
        if question not in self._cached_blockers:
            self._cached_blockers[question] = await self._find_blockers(request, given, local_units)
        blockers = self._cached_blockers[question]
        if blockers is None:
            return RowCovers([], complete=False)  # no evictions lift the rejection

        remaining_deficit = self._deficit_without(blockers, request.row, deficit)
        other_units = [unit for unit in local_units if unit not in blockers]
        for_capacity = self._cover_deficit(request.row, remaining_deficit, other_units)
        covers = [(*blockers, *cover) for cover in for_capacity.covers]
        return RowCovers(covers, complete=False)

    def _deficit_without(self, evicted: list[Unit], row: int, deficit: Deficit) -> Deficit:
        """Return what is left of a row's deficit once these units are gone."""
        remaining = deficit
        for unit in evicted:
            freed = self._capacity.freed_by(unit).get(row)
            if freed:
                remaining = tuple(max(lacking - amount, 0.0) for lacking, amount in zip(remaining, freed, strict=True))
        return remaining

    async def _find_blockers(
        self, request: CoverRequest, given: "Circumstances", local_units: list[Unit]
    ) -> list[Unit] | None:
        """Return a minimal set of units without which only capacity rejects a member, or None if none is found."""
        if await self._constraints.find_rejection(given) is None:
            return []
        relevant_units = self._constraints.relevant_units(given.member, local_units)
        sufficient = await self._find_sufficient_removal(request, given, relevant_units)
        if sufficient is None:
            return None

        async def can_stay(_batch: Sequence[Unit], still_removed: Collection[Unit]) -> bool:
            return await self._constraints.find_rejection(given, still_removed) is None

        return await find_needed(self._scenario.units.reprieve_order(sufficient), can_stay)

    async def _find_sufficient_removal(
        self, request: CoverRequest, given: "Circumstances", local_units: list[Unit]
    ) -> set[Unit] | None:
        """Like `_find_blockers`, but the set need not be minimal."""
        member = given.member
        by_topology = request.admitted(await self._scenario.blockers.find(member.item, member.candidate))
        local_with_terms = [unit for unit in local_units if _has_terms(unit)]
        likely_blockers = {*by_topology, *local_with_terms}
        everything = {*local_units, *by_topology}

        # Removing everything can also remove what the member has affinity to, so try the likely blockers alone too.
        last_rejection = None
        for removed in (everything, likely_blockers):
            last_rejection = await self._constraints.find_rejection(given, removed)
            if last_rejection is None:
                return removed

        # The member may even need one of the likely blockers, so try keeping one at a time.
        worth_keeping = [unit for unit in local_units if unit in likely_blockers]
        if self._is_something_still_in_the_way(member, last_rejection):
            # Too little is gone from this row, so keeping a unit can help only through its items on other rows.
            worth_keeping = [unit for unit in worth_keeping if _may_affect_other_rows(unit)]
        for kept in worth_keeping:
            removed = likely_blockers - {kept}
            if await self._constraints.find_rejection(given, removed) is None:
                return removed
        return None

    def _rejecting_filters(self, item: Item, row: int) -> set[str]:
        """Return the names of the filters that reject a member on a row before any eviction."""
        reasons = self._scenario.context.profile_of(item).reasons
        names = set()
        for code in self._filter_summaries[item.uid].verdicts[:, row].tolist():
            if code != FILTER_PASSED:
                plugin_name, _reason = reasons[code - 1]  # the codes count from 1
                names.add(plugin_name)
        return names

    def _is_something_still_in_the_way(self, member: Placed, rejection: CandidateGone | Rejected | None) -> bool:
        """Whether a rejection is caused by an item or a kept place that remains, as a taken host port is.

        That is not so if something is missing, such as a Pod to which the member has affinity.
        """
        if not isinstance(rejection, Rejected):
            return False
        return rejection.code in self._scenario.context.profile_of(member.item).resolvable


def _may_affect_other_rows(unit: Unit) -> bool:
    """Whether the unit has several items, so that its eviction may remove some from other rows too.

    That can hurt: with fewer matching Pods in other zones, a spread constraint allows fewer in this zone.
    """
    return len(unit.items) > 1


def _has_terms(unit: Unit) -> bool:
    """Whether an item of the unit has an affinity term, a host port or a claim."""
    return any(item.effects for item in unit.items)


class Circumstances(NamedTuple):
    """A member on a candidate, with only those victims and earlier members that matter to it there."""

    member: Placed
    victims: frozenset[Unit]
    earlier: Sequence[Placed]
    placement_id: Hashable
    """Equal if `member` and `earlier` differ only in the names of replicas."""


class ConstraintChecker:
    """Checks a member's constraints other than capacity, and runs the filters only once for equal circumstances.

    Most victims and most other members cannot change such a verdict. For example, to a Pod with a host port, only the
    Pods with host ports on the same Node matter. A search asks about that Node in thousands of branches, which differ
    elsewhere.

    A solution still needs `Scenario.all_fit`, which remembers nothing.
    """

    def __init__(self, scenario: Scenario, members: Sequence[Item], filter_summaries: dict[str, FilterSummary]) -> None:
        self._scenario = scenario
        self._filter_summaries = filter_summaries
        self._rules = scenario.units.rules
        self._opaque_uids = {item.uid for item in members if self._is_opaque(item)}
        self.fragile_uids: set[str] = set()
        """The members that `all_pass` has rejected, as when a later member's victim was the target of their affinity.

        A search checks these members again at each step. To check all members would cost too much in a large gang.
        """

        first_by_template: dict[Hashable, str] = {}
        self._first_replica: dict[str, str] = {}
        """For each member's UID, that of the first member which the filters cannot tell from it."""
        for item in members:
            template = item.uid if item.uid in self._opaque_uids else item.template
            self._first_replica[item.uid] = first_by_template.setdefault(template, item.uid)

        self._domains_by_candidate: dict[str, _Domains] = {}
        self._affected: dict[Hashable, _Domains] = {}
        """In which domains a unit, or an earlier member, matters to a member."""
        self._rejections: dict[Hashable, CandidateGone | Rejected | None] = {}

    def _is_opaque(self, member: Item) -> bool:
        """Whether any item may matter to a member, as for one with volumes, devices or a custom filter."""
        has_other_filters = not self._filter_summaries[member.uid].wide_filters <= self._rules.affected_filters
        return has_other_filters or self._scenario.context.profile_of(member).couples_items

    def circumstances(self, member: Placed, victims: Iterable[Unit], earlier: Sequence[Placed]) -> Circumstances:
        """Select what matters to a member on its candidate."""
        relevant = self._relevant_members(member, earlier)
        places = sorted((self._first_replica[other.item.uid], other.candidate) for other in relevant)
        placement_id = (self._first_replica[member.item.uid], member.candidate, *places)
        return Circumstances(member, frozenset(self.relevant_units(member, victims)), relevant, placement_id)

    async def find_rejection(self, given: Circumstances, more: Iterable[Unit] = ()) -> CandidateGone | Rejected | None:
        """Return what rejects the member, apart from capacity, if `more` units are evicted as well."""
        member = given.member
        victims = given.victims.union(self.relevant_units(member, more))
        question = (given.placement_id, victims)
        if question not in self._rejections:
            ignored = self._filter_summaries[member.item.uid].capacity_codes
            self._rejections[question] = await self._scenario.find_rejection(victims, given.earlier, member, ignored)
        return self._rejections[question]

    async def all_pass(self, victims: Collection[Unit], placed: Sequence[Placed]) -> bool:
        """Like `Scenario.all_fit`, apart from capacity."""
        if self._opaque_uids:
            return await self._scenario.all_fit(victims, placed)
        for position, member in enumerate(placed):
            await self._scenario.context.pause()
            self._scenario.work += 1
            if await self.find_rejection(self.circumstances(member, victims, placed[:position])):
                self.fragile_uids.add(member.item.uid)
                return False
        return True

    async def breaks_fragile_member(self, cover: Cover, victims: Collection[Unit], placed: Sequence[Placed]) -> bool:
        """Whether evicting `cover` as well as `victims` makes the filters reject a fragile member of `placed`."""
        if not self.fragile_uids:
            return False
        for position, member in enumerate(placed):
            if member.item.uid in self.fragile_uids and self.relevant_units(member, cover):
                self._scenario.work += 1
                if await self.find_rejection(self.circumstances(member, victims, placed[:position]), cover):
                    return True
        return False

    def relevant_units(self, member: Placed, units: Iterable[Unit]) -> list[Unit]:
        """Return those units whose eviction may change the member's verdict on its candidate."""
        if member.item.uid in self._opaque_uids:
            return list(units)
        replica = self._first_replica[member.item.uid]
        domains = self._domains_of(member.candidate)
        relevant = []
        for unit in units:
            affected = self._affected.get((replica, unit))
            if affected is None:
                affected = self._affected_domains(member.item, unit.items, unit.candidates)
                self._affected[replica, unit] = affected
            if not affected.isdisjoint(domains):
                relevant.append(unit)
        return relevant

    def _relevant_members(self, member: Placed, earlier: Sequence[Placed]) -> list[Placed]:
        if member.item.uid in self._opaque_uids:
            return list(earlier)
        replica = self._first_replica[member.item.uid]
        domains = self._domains_of(member.candidate)
        relevant = []
        for other in earlier:
            pair = (replica, other.item.uid, other.candidate)
            if pair not in self._affected:
                self._affected[pair] = self._affected_domains(member.item, [other.item], [other.candidate])
            if not self._affected[pair].isdisjoint(domains):
                relevant.append(other)
        return relevant

    def _affected_domains(self, member: Item, items: Sequence[Item], candidates: Sequence[str]) -> _Domains:
        """Return the domains in which these items, on their candidates, matter to a member."""
        affected: set[tuple[str, str]] = set()
        for item, candidate in zip(items, candidates, strict=True):
            for topology_key in self._rules.affected_keys(item, member):
                affected.update(domain for domain in self._domains_of(candidate) if domain[0] == topology_key)
        return frozenset(affected)

    def _domains_of(self, uid: str) -> _Domains:
        if uid not in self._domains_by_candidate:
            candidate = self._scenario.units.state.candidates.get(uid)
            labels = candidate.labels if candidate and candidate.labels else {}
            self._domains_by_candidate[uid] = _EVERYWHERE | {(ONE_CANDIDATE, uid), *labels.items()}
        return self._domains_by_candidate[uid]
