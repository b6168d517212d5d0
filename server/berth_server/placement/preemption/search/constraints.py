"""Checks a member's constraints other than capacity, and runs the filters only once for equal circumstances.

Most victims and most other members cannot change such a verdict. For example, to a Pod with a host port, only the Pods
with host ports on the same Node matter. A search asks about that Node in thousands of branches, which differ elsewhere.
"""

from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from berth_server.framework.recheck import CandidateGone, Rejected
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.filter_summaries import FilterSummary
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.victim_unit import Unit
from berth_server.state.domains import ONE_CANDIDATE, WHOLE_POOL

_Domains = frozenset[tuple[str, str]]
"""Each is a topology key with a value."""
_EVERYWHERE: Final[_Domains] = frozenset({(WHOLE_POOL, "")})


class Circumstances(NamedTuple):
    """A member on a candidate, with only those victims and earlier members that matter to it there."""

    member: Placed
    victims: frozenset[Unit]
    earlier: Sequence[Placed]
    placement_id: Hashable
    """Equal if `member` and `earlier` differ only in the names of replicas."""


class ConstraintChecker:
    """Answers for the members of one preemptor. A solution still needs `Scenario.all_fit`, which remembers nothing."""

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
        self._reaches: dict[Hashable, _Domains] = {}
        """In which domains a unit, or an earlier member, matters to a member."""
        self._rejections: dict[Hashable, CandidateGone | Rejected | None] = {}

    def _is_opaque(self, member: Item) -> bool:
        """Whether any item may matter to a member, as for one with volumes, devices or a custom filter."""
        has_other_filters = not self._filter_summaries[member.uid].wide_filters <= self._rules.reach_filters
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
            reach = self._reaches.get((replica, unit))
            if reach is None:
                reach = self._reach(member.item, unit.items, unit.candidates)
                self._reaches[replica, unit] = reach
            if not reach.isdisjoint(domains):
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
            if pair not in self._reaches:
                self._reaches[pair] = self._reach(member.item, [other.item], [other.candidate])
            if not self._reaches[pair].isdisjoint(domains):
                relevant.append(other)
        return relevant

    def _reach(self, member: Item, items: Sequence[Item], candidates: Sequence[str]) -> _Domains:
        """Return the domains in which these items, on their candidates, matter to a member."""
        reach: set[tuple[str, str]] = set()
        for item, candidate in zip(items, candidates, strict=True):
            for topology_key in self._rules.reach_of(item, member):
                reach.update(domain for domain in self._domains_of(candidate) if domain[0] == topology_key)
        return frozenset(reach)

    def _domains_of(self, uid: str) -> _Domains:
        if uid not in self._domains_by_candidate:
            candidate = self._scenario.units.state.candidates.get(uid)
            labels = candidate.labels if candidate and candidate.labels else {}
            self._domains_by_candidate[uid] = _EVERYWHERE | {(ONE_CANDIDATE, uid), *labels.items()}
        return self._domains_by_candidate[uid]
