"""The environment in which groups are placed: the candidates, split into topology domains.

Each evaluation has its own `PlacementContext`, through which the other files of this package read the cluster.

- Tentative placements go into a `Trial`, on top of the cluster state, so that each member sees the members before it.
- A `View` has a row for each candidate of one pool.
- kube-scheduler calls a region a "placement".
- Two things make a member avoid a candidate that fits. A bind to the candidate may have been refused. And steering
  gives a cost to the candidates that another gang waits for.

An evaluation may pause between two members to let other tasks run. A view must not be kept across a pause, and the
cached rows are dropped if the state changed during the pause.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import inf
from typing import Final, TypeVar

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.engine import Engine
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import Profile
from berth_server.framework.score_overrides import candidates_that_refused, total_last_resort_ranks
from berth_server.framework.steering import count_avoided_taints, steering_of
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Tree, leaves, seats
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value
from berth_server.state.refusals import Refusals
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

T = TypeVar("T")
CHUNK: Final = 64
"""The number of members or domains to process between two chances to pause."""
_NO_ROWS: Final = np.zeros(0, np.intp)
Pause = Callable[[], Awaitable[bool]]
"""Yields to the event loop if a pause is due, and returns whether it did."""


async def never() -> bool:
    """Never pause. For callers that must finish the evaluation without yielding to the event loop."""
    return False


def chunks(things: Sequence[T]) -> Iterator[Sequence[T]]:
    """Split a sequence into chunks that each take at most a few milliseconds to process."""
    return (things[start : start + CHUNK] for start in range(0, len(things), CHUNK))


class PinnedError(Exception):
    """A group's scheduled members already violate its topology constraint, so no further member can be placed."""


class PlacementContext:
    """Gives an evaluation read access to the state, including the tentative placements in `trial`."""

    def __init__(
        self,
        state: ClusterState,
        engines: Mapping[str, Engine],
        kinds: Kinds,
        trial: Trial,
        pause: Pause = never,
    ) -> None:
        """`engines` holds the engines of one profile, by item kind."""
        self.trial = trial
        self.kinds = kinds
        self.steers = False
        """Whether members avoid the capacity that other gangs wait for. `evaluate` sets it for its second pass."""
        self.leaves_last_resorts = False
        """Whether the first pass has used last resorts, which the second pass tries to do without."""
        self._state = state
        self._refusals = state.indexes.get(Refusals)
        """The candidates on which a bind has failed, which the item and similar items avoid."""
        self._engines = engines
        self._pause = pause
        self._cached_domains: dict[tuple[PoolKey, int, Region, str], Mapping[str, Rows]] = {}
        """The results of `_domains`, by pool, epoch of the pool's columns, region and label."""

    async def pause(self) -> bool:
        """Let other tasks run if a pause is due. Return whether it was."""
        generation = self._state.generation
        has_paused = await self._pause()
        if has_paused and generation != self._state.generation:
            self._cached_domains.clear()
        return has_paused

    async def warm_up(self, members: Sequence[Item], *, indexes_only: bool = False) -> None:
        """Let the plugins fill their slow caches for these members, with pauses in between.

        With `indexes_only`, fill only the caches that items share.
        """
        previous = None
        for number, item in enumerate(members, 1):
            # The status names the claims that were made from templates.
            if previous is None or item.spec is not previous.spec or item.status != previous.status:
                for _step in self.profile_of(item).warm_up(item, self._state, indexes_only=indexes_only):
                    await self.pause()
            previous = item
            if number % CHUNK == 0:
                await self.pause()

    def cycle(self, item: Item) -> Cycle:
        """Create a scheduling cycle for one member."""
        view = self.trial.view(item)
        if not self.steers:
            view.steers = False
        return self._engines[item.kind].cycle(item, view)

    def profile_of(self, item: Item) -> Profile:
        """Return the plugins for an item."""
        return self._engines[item.kind].profile_of(item)

    def is_independent(self, item: Item) -> bool:
        """Whether a member's placement stays valid no matter where later members are placed."""
        # A profile can couple items that have no constraints of their own, as with a default topology spread.
        return self.kinds.of(item).eligibility.is_independent(item) and not self.profile_of(item).couples_items

    def has_own_preferences(self, item: Item) -> bool:
        """Whether a member has preferences of its own, so that it cannot be counted with others that look the same.

        That is so if capacity is kept for the member, as after a preemption, or if the member avoids candidates that
        have refused it. A kept place counts against the other members only until this member is placed.
        """
        has_kept_place = item.nominated or self._state.kept_places.is_nominee(item.uid)
        return bool(has_kept_place or candidates_that_refused(item, self._refusals))

    def rights_to_kept_room(self, item: Item) -> tuple[bool, bool]:
        """Whether the member is a recipient, and whether it passes standings. Neither holds if it has joined since."""
        return self._state.kept_places.is_recipient(item.uid), self._state.kept_places.passes_standings(item.uid)

    def count_refused(self, placed: Iterable[Placed]) -> int:
        """Count the members that are placed on a candidate that has earlier refused them, or a similar item."""
        if not self._refusals:
            return 0
        return sum(1 for member in placed if member.candidate in candidates_that_refused(member.item, self._refusals))

    async def last_resort_cost(self, placed: Sequence[Placed]) -> int:
        """Return the sum of the ranks that the members' candidates have as last resorts. 0 means that none is one."""
        total = 0
        ranked = (member for member in placed if self.profile_of(member.item).last_resort_filters)
        for _, (first, *alike) in groupby(ranked, lambda member: (member.item.pool, member.item.spec)):
            await self.pause()
            cycle = self.cycle(first.item)
            if (ranks := total_last_resort_ranks(cycle)) is not None:
                rows = (cycle.view.columns.row_of_uid.get(member.candidate) for member in (first, *alike))
                total += sum(ranks.item(row) for row in rows if row is not None)
        return total

    async def regions_with_costs(self, members: Sequence[Item], regions: Sequence[Region]) -> set[Region]:
        """Return the regions in which `last_resort_cost` or `steering_cost` may be above 0 for these members."""
        kept_places = self._state.kept_places
        if kept_places.waiting_gangs or kept_places.all_standings:
            return set(regions)
        found = set[Region]()
        for member in {(member.pool, member.spec): member for member in members}.values():
            await self.pause()
            cycle = self.cycle(member)
            if (ranks := total_last_resort_ranks(cycle)) is not None:
                found.update(region for region in regions if ranks[self.rows(cycle.view, region)].any())
        return found

    async def steering_cost(self, placed: Sequence[Placed], *, of_domain: bool = False, enough: float = inf) -> int:
        """Return how much these placements take from gangs that wait for the same candidates. 0 means nothing.

        The result is the sum of the members' costs in `framework.steering`. The members must not be in the trial.

        Pass `of_domain` to compare topology domains. Another domain may suit the wishes of a member less, so such
        a member then counts only on the Nodes that it must avoid. The sum stops once it is `enough`.
        """
        wanted_candidates = self._candidates_wanted_by_gangs(placed)
        if not wanted_candidates:
            return 0
        total = 0
        mark = self.trial.mark()
        for member in placed:
            if member.candidate not in wanted_candidates:
                continue
            await self.pause()
            cost = self._steering_cost_of(member, of_domain=of_domain)
            if cost is not None:
                total += cost
                if total >= enough:
                    break
                self.trial.place(member.item, member.candidate, member.assumed)  # the next member's cost depends on it
        self.trial.undo(mark)
        return total

    async def count_avoided_taints(self, placed: Sequence[Placed]) -> int:
        """Return how many taints the members would rather avoid on their candidates."""
        count = 0
        for member in placed:
            await self.pause()
            cycle = self.cycle(member.item)
            row = cycle.view.columns.row_of_uid.get(member.candidate)
            count += 0 if row is None else count_avoided_taints(cycle, row)
        return count

    def _candidates_wanted_by_gangs(self, placed: Sequence[Placed]) -> set[str]:
        """Return the UIDs of the candidates that gangs have planned or gathered, and of the new Nodes in `placed`."""
        wanted = set()
        if gangs := self._state.kept_places.waiting_gangs.values():
            new_after = min(gang.new_after for gang in gangs)
            candidates = (self._state.candidates.get(member.candidate) for member in placed)
            wanted = {candidate.uid for candidate in candidates if candidate and candidate.created > new_after}
        for standing in self._state.kept_places.all_standings:
            for _member_uid, candidate_uid in (*standing.assignments, *standing.partial_fit):
                wanted.add(candidate_uid)
        return wanted

    def _steering_cost_of(self, member: Placed, *, of_domain: bool) -> int | None:
        """Return the cost of a member on its candidate, or None if it is not steered or the candidate is gone."""
        cycle = self._engines[member.item.kind].cycle(member.item, self.trial.view(member.item))
        steering = steering_of(cycle)
        row = cycle.view.columns.row_of_uid.get(member.candidate)
        if steering is None or row is None:
            return None
        # A conflict gives the same cost as a lack of capacity, but takes two PreFilters to find.
        cost: int = steering.costs(capacity_only=True).item(row) or steering.costs().item(row)
        if cost and of_domain and not steering.must_avoid()[row] and steering.has_preferences(row):
            return 0
        return cost

    # --- topology domains -------------------------------------------------------------------------------------------

    def rows(self, view: View, region: Region) -> Rows:
        """Return the rows of a pool that are in the region, ascending."""
        if not region:
            return np.arange(len(view.columns))
        # Split the enclosing region by the innermost label, and take the part that has this region's value.
        label, value = region[-1]
        return self._domains(view, region[:-1], label).get(value, _NO_ROWS)

    def _domains(self, view: View, region: Region, label: str) -> Mapping[str, Rows]:
        """Group the rows of the region by their value of `label`."""
        key = (view.pool.key, view.columns.epoch, region, label)
        if key not in self._cached_domains:
            self._cached_domains[key] = _split_by_label(view, self.rows(view, region), label)
        return self._cached_domains[key]

    def regions_for(self, group: Tree, region: Region) -> list[Region]:
        """Return the regions in which to try the group: one per domain of its topology key in `region`, in name order.

        If the group has no topology key, the result is just `region`. If it has scheduled members, the result is
        limited to their domain. Raises PinnedError.
        """
        if not group.key:
            return [region]
        views = [self.trial.view(item) for item in _one_member_per_pool(group)]
        pinned_value = self._domain_of_scheduled_members(group)
        values: set[str] = set()
        for view in views:
            values.update(self._domains(view, region, group.key))

        if pinned_value is None:
            return [(*region, (group.key, value)) for value in sorted(values)]
        # The scheduled members pin the group to their domain. Only pending members need a candidate there.
        has_pending_members = bool(views)
        if has_pending_members and pinned_value not in values:
            return []
        return [(*region, (group.key, pinned_value))]

    def nominated_region(self, group: Tree, regions: Sequence[Region]) -> Region | None:
        """Return the region to which the group's pending members are nominated. None if there is none, or several."""
        # A region also has the keys of the ancestors. Rack 1 of zone a is not rack 1 of zone b.
        keys = [key for key, _value in regions[0]]  # all regions have the same keys
        nominated_regions = set()
        for candidate in self._nominated_candidates(group):
            region = tuple((key, topology_value(candidate, key, self._state.related)) for key in keys)
            nominated_regions.add(region)
        matching = [region for region in regions if region in nominated_regions]
        return matching[0] if len(matching) == 1 else None

    def _nominated_candidates(self, group: Tree) -> Iterator[Candidate]:
        """Yield the existing candidates to which the group's pending members are nominated."""
        members = (item for leaf in leaves(group) for item in leaf.pending)
        nominations = {(item.pool, item.nominated) for item in members if item.nominated}
        for pool, name in nominations:
            candidate = self._state.candidate_named(pool, name)
            if candidate is not None:
                yield candidate

    def _domain_of_scheduled_members(self, group: Tree) -> str | None:
        """Return the domain of the scheduled members, or None if no member is scheduled. Raises PinnedError."""
        values: set[str] = set()
        for uid in set(seats(group)):  # the candidates of the assigned and reserved members
            candidate = self._state.candidates.get(uid)
            value = None if candidate is None else topology_value(candidate, group.key, self._state.related)
            if value is None:
                raise PinnedError(f"a scheduled member is on a candidate that is gone or has no label {group.key}")
            values.add(value)
        if len(values) > 1:
            raise PinnedError(f"scheduled members are in {len(values)} domains of {group.key}")
        return values.pop() if values else None


def _split_by_label(view: View, rows: Rows, label: str) -> dict[str, Rows]:
    """Return the rows that have each value of the label. A value that none of `rows` has is left out."""
    # Each value has an integer code. Sort the rows by it, and cut the result where the code changes.
    domains = view.topology(label)
    codes = domains.codes[rows]
    order = np.argsort(codes, kind="stable")
    all_codes_and_end = np.arange(len(domains.values) + 1)
    start_of_code = np.searchsorted(codes[order], all_codes_and_end).tolist()

    rows_by_value = {}
    for value, code in domains.values.items():
        start = start_of_code[code]
        end = start_of_code[code + 1]
        if start < end:
            rows_by_value[value] = rows[order[start:end]]
    return rows_by_value


def _one_member_per_pool(group: Tree) -> Iterable[Item]:
    """Return one pending member for each pool that the group uses."""
    return {item.pool: item for leaf in leaves(group) for item in leaf.pending}.values()
