"""Runs the real filters on the cluster as it would be without some victims. Every result of a search is confirmed here.

A search works on requests alone, so it can be wrong. For example, two victims free enough CPU, but a third Pod has the
host port that the preemptor needs, or a victim was the target of the preemptor's affinity. A `Scenario` removes the
victims from a *trial*, an overlay of the state, places the preemptor's *members* there, and runs the filters.

A scenario starts from the cluster without the preemptor's own nominations and without the items that are leaving
anyway. It leaves the context's trial changed, so the caller must discard the trial afterwards.
"""

from collections.abc import Awaitable, Callable, Collection, Container, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple, TypeVar

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import assemble, prepare_some
from berth_server.framework.recheck import CandidateGone, Rejected, refilter
from berth_server.framework.standing import unkept
from berth_server.groups.algorithm.context import CHUNK, PlacementContext
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.steps import possible_rows
from berth_server.placement.preemption.search.units import Unit, Units

T = TypeVar("T")


class _CachedCycle(NamedTuple):
    """The scheduling cycle of one member, with the generation of the state for which it was made."""

    item: Item
    generation: int
    cycle: Cycle


class Scenario:
    """Shows one set of victims at a time in a trial, and changes the trial only by the difference from the last."""

    def __init__(self, context: PlacementContext, units: Units) -> None:
        self.context = context
        self.units = units
        self._gone: set[Unit] = set()
        self._placed: list[Placed] = []
        self._cached: _CachedCycle | None = None
        """The last cycle of `rejection`, to reuse for the next candidate. Any change of the trial drops it."""
        self._alternatives_of: dict[Hashable, tuple[set[str], set[str]]] = {}
        """The cache of `_alternatives`, by template and namespace."""
        self._blocking: dict[Hashable, dict[str, dict[str | None, set[Unit]]]] = {}
        """The cache of `blockers`: by a member's template, then by topology key, then by domain."""

    async def show(self, victims: Collection[Unit], placed: Sequence[Placed] = ()) -> None:
        """Make the trial show exactly these victims as gone, and these members as placed."""
        trial = self.context.trial
        wanted = set(victims)
        if wanted != self._gone or self._placed != list(placed):
            self._cached = None
        changes = ((unit, item) for unit in self._gone ^ wanted for item in unit.items)
        for count, (unit, item) in enumerate(changes, 1):
            if unit in wanted:
                trial.remove(item.uid)
            else:
                trial.restore(item.uid)
            if not count % CHUNK:
                # Pay for the changes now. Thousands at once would make the next view, or the cleanup, a long step.
                trial.view(item)
                trial.drop_checkpoints()
                await self.context.pause()
        self._gone = wanted
        # Keep the placements that both lists begin with, and replace the rest.
        while len(self._placed) > len(placed) or self._placed != list(placed[: len(self._placed)]):
            trial.unplace(self._placed.pop().item.uid)
        for member in placed[len(self._placed) :]:
            self.place(member)

    async def passes(
        self, victims: Collection[Unit], before: Sequence[Placed], member: Placed, waived: Container[int] = ()
    ) -> bool:
        """Whether a member passes all filters on its candidate, without `victims` and after the members in `before`.

        Rejections whose codes are in `waived` are ignored.
        """
        return await self.rejection(victims, before, member, waived) is None

    async def rejection(
        self, victims: Collection[Unit], before: Sequence[Placed], member: Placed, waived: Container[int]
    ) -> CandidateGone | Rejected | None:
        """Return why a member does not pass the filters, or None if it `passes`."""
        await self.context.pause()
        await self.show(victims, before)
        generation = self.units.state.generation
        if self._cached is None or self._cached.item is not member.item or self._cached.generation != generation:
            self._cached = _CachedCycle(member.item, generation, self.context.cycle(member.item))
        return refilter(self._cached.cycle, member.candidate, waived)

    async def holds(self, victims: Collection[Unit], placed: Sequence[Placed]) -> bool:
        """Whether all members, placed in order, pass all filters once `victims` are gone."""
        await self.show(victims)
        for member in placed:
            await self.context.pause()
            cycle = self.context.cycle(member.item)
            if refilter(cycle, member.candidate) is not None:
                return False
            self._place(member, cycle)
        return True

    async def spare(self, victims: Sequence[Unit], placed: Sequence[Placed], *, simple: bool) -> list[Unit]:
        """Put back each unit, in order, that the placement does not need. Return the units that must still be evicted.

        `simple` says that only capacity can reject the members. The filters then do not run.
        """
        await self.show(victims)
        slack = _Slack(self, placed)
        if simple:
            return [unit for unit in victims if not slack.take([unit])]

        async def can_stay(units: Sequence[Unit], gone: Collection[Unit]) -> bool:
            await self.context.pause()
            if not slack.take(units):
                return False
            if await self.holds(gone, placed):
                return True
            slack.give(units)
            return False

        # Sparing a unit can make another needless, for example by raising the minimum of a spread constraint.
        while len(fewer := await needed(victims, can_stay)) < len(victims):
            victims = fewer
        return list(victims)

    def is_simple(self, placed: Iterable[Placed]) -> bool:
        """Whether only capacity can reject these members, as the trial is now."""
        templates = {member.item.template: member.item for member in placed}.values()
        # `terms` are affinities, host ports and claims. `row_local`: no filter's result depends on other candidates.
        return all(not item.terms and self.context.cycle(item).cycle_state.row_local for item in templates)

    async def blockers(self, item: Item, candidate: str) -> set[Unit]:
        """Return the units that may keep an item off a candidate by anti-affinity or spreading, wherever they run.

        For example, a Pod on another Node of the same zone may have an anti-affinity term that selects the item.
        """
        key = item.template
        state = self.units.state
        rules = self.units.rules
        if key not in self._blocking:
            by_domain = self._blocking[key] = {}
            # The profile can add default spread constraints to the item.
            item = self.context.profile_of(item).with_defaults(item, state.view(item))
            for home in rules.blocking_candidates(item, state.view(item)):
                for placed in filter(None, map(state.items.get, state.occupancy.ledger.items_on(home))):
                    keys = rules.blocking_keys(placed, item)
                    if keys and (unit := self.units.of(placed)) is not None:
                        for label in keys:
                            by_domain.setdefault(label, {}).setdefault(self._domain(home, label), set()).add(unit)
                await self.context.pause()
        by_label = self._blocking[key].items()
        return {unit for label, domains in by_label for unit in domains.get(self._domain(candidate, label), ())}

    def immobile(self, victims: Iterable[Unit]) -> tuple[int, int]:
        """Count the victims that could not move elsewhere, as (tied, stranded).

        A *tied* victim can run on no other candidate at all, even after evictions. A *stranded* one fits no other now.
        """
        tied = stranded = 0
        for unit in victims:
            for item, candidate in zip(unit.items, unit.candidates, strict=True):
                possible, feasible = self._alternatives(item)
                tied += possible <= {candidate} or item.is_daemon  # `<=`: the set has no candidate but the item's own
                stranded += feasible <= {candidate}
        return tied, stranded

    @property
    def templates_filtered(self) -> int:
        """The number of filter runs that `immobile` has needed."""
        return len(self._alternatives_of)

    def _alternatives(self, item: Item) -> tuple[set[str], set[str]]:
        """Return the UIDs of candidates that could take the item's replacement, as (after evictions, right now).

        Two of each are enough to tell whether there is one besides the item's own.
        """
        key = item.template, item.namespace
        if key not in self._alternatives_of:
            replacement = replacement_of(item)
            cycle = Cycle(self.context.profile_of(item), replacement, self.units.state.view(replacement))
            # Prepare only the filters. No score is needed, and the scores of a new template are not cached.
            filters = [plugin.NAME for plugin in cycle.profile.filters]
            cycle.cycle_state = assemble(cycle.profile, prepare_some(cycle.profile, replacement, cycle.view, filters))
            masks = (possible_rows(cycle), cycle.filter() == 0)
            uids = cycle.view.columns.uids
            possible, feasible = ({uids[row] for row in np.flatnonzero(mask)[:2].tolist()} for mask in masks)
            self._alternatives_of[key] = possible, feasible
        return self._alternatives_of[key]

    def _domain(self, uid: str, label: str) -> str | None:
        candidate = self.units.state.candidates.get(uid)
        return None if candidate is None else (candidate.labels or {}).get(label)

    def place(self, member: Placed) -> None:
        """Place one more member, until the next `show`."""
        cycle = self.context.cycle(member.item)
        # Only Reserve plugins choose volumes and devices, and only on a candidate that has passed their filters.
        takes_claims = bool(cycle.profile.reservers) and not refilter(cycle, member.candidate)
        self._place(member, cycle if takes_claims else None)

    def _place(self, member: Placed, passed: Cycle | None) -> None:
        """Place a member.

        `passed` is the cycle in which it passed the filters, if it is to take volumes and devices.
        """
        assumed = () if passed is None else passed.reserve(passed.view.columns.row_of_uid[member.candidate])
        self.context.trial.place(member.item, member.candidate, assumed)
        self._cached = None
        self._placed.append(member)


def replacement_of(item: Item) -> Item:
    """Return the item that a controller would create in place of an evicted one."""
    return replace(item, uid="", assigned_name="", assigned_uid="", nominated="")


async def needed(gone: Sequence[T], can_stay: Callable[[Sequence[T], Collection[T]], Awaitable[bool]]) -> list[T]:
    """Try to put back each element of `gone`, in order. Return the elements that must stay away.

    `can_stay(batch, still_away)` says whether a batch can be put back while the others in `still_away` stay away. All
    elements are tried as one batch first, and a batch that cannot stay is halved. So a few needed victims among
    thousands take few calls.
    """
    away = dict.fromkeys(gone)
    batches = [gone] if gone else []
    while batches:
        batch = batches.pop()
        if await can_stay(batch, away.keys() - batch):
            for spared in batch:
                del away[spared]
        elif len(batch) > 1:
            # The first half goes on top of the stack, so that it is tried first.
            batches += [batch[len(batch) // 2 :], batch[: len(batch) // 2]]
    return list(away)


class _Slack:
    """The capacity that a placement leaves on its candidates, for the resources that its members request there.

    It rules out putting a unit back by arithmetic alone, before any filter runs.
    """

    def __init__(self, scenario: Scenario, placed: Sequence[Placed]) -> None:
        self._left: dict[str, dict[str, int]] = {}
        """What is left of each resource, by the candidate's UID."""
        free = {}
        for pool, item in {member.item.pool: member.item for member in placed}.items():
            view = scenario.context.trial.view(item)
            # `unkept` is the free capacity, less what standing reservations keep from the item.
            free[pool] = view, unkept(scenario.context.profile_of(item), view)
        for member in placed:
            (view, amounts) = free[member.item.pool]
            left = self._left.setdefault(member.candidate, {})
            row = view.columns.row_of_uid.get(member.candidate)
            for resource, amount in scenario.context.profile_of(member.item).checked_requests(member.item):
                if row is not None and (index := view.columns.resources.get(resource)) is not None:
                    left[resource] = left.get(resource, amounts.item(index, row)) - amount

    def take(self, units: Sequence[Unit]) -> bool:
        """Put units back if the capacity allows it. Return whether it does."""
        if self._add(units, -1):
            return True
        self.give(units)
        return False

    def give(self, units: Sequence[Unit]) -> None:
        """Undo `take`."""
        self._add(units, 1)

    def _add(self, units: Sequence[Unit], sign: int) -> bool:
        """Add the units' requests, times `sign`, to what is left. Return whether none of those amounts is negative."""
        enough = True
        for unit in units:
            for item, home in zip(unit.items, unit.candidates, strict=True):
                left = self._left.get(home)
                if not left:
                    continue
                for resource, amount in item.requests:
                    if resource in left:
                        left[resource] += sign * amount
                        enough = enough and left[resource] >= 0
        return enough
