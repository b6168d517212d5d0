"""Runs the real filters on the cluster as it would be without some victims. Every result of a search is confirmed here.

A search works on requests alone, so it can be wrong. For example, two victims free enough CPU, but a third Pod has the
host port that the preemptor needs, or a victim was the target of the preemptor's affinity. A `Scenario` removes the
victims from a trial, an overlay of the state, places the preemptor's members there, and runs the filters.

A scenario starts from the cluster without the preemptor's own nominations and without the items that are leaving
anyway. All questions share one trial. A method that is given victims first calls `switch_trial_to`, and does not switch
back, because the next question usually differs by only a few units. So `only_capacity_matters`, `place` and any cycle
of the context see what the last question has left, and the caller must discard the trial afterwards.

A *unit* is a set of victims that can only go together: one Pod, or a gang that is evicted whole.
"""

from collections.abc import Awaitable, Callable, Collection, Container, Hashable, Iterable, Sequence
from typing import NamedTuple

from berth_server.framework.cycle import Cycle
from berth_server.framework.recheck import CandidateGone, Rejected, refilter
from berth_server.groups.algorithm.context import CHUNK, PlacementContext
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.mobility import Mobility
from berth_server.placement.preemption.search.sparing import Slack, find_needed
from berth_server.placement.preemption.search.units import BlockerIndex, Unit, Units
from berth_server.placement.preemption.search.work import FILTER_WORK

_Check = Callable[[Collection[Unit], Sequence[Placed]], Awaitable[bool]]


class _CachedCycle(NamedTuple):
    """The scheduling cycle of one member, with the generation of the state for which it was made."""

    item: Item
    generation: int
    cycle: Cycle


class Scenario:
    """Answers whether members fit without some victims. Each answer leaves the trial switched to those victims."""

    def __init__(self, context: PlacementContext, units: Units) -> None:
        self.context = context
        self.units = units
        self.work = 0
        """The work of all searches for the preemptor so far. Each part adds what it does."""
        self.is_cut_short = False
        """Whether a limit has ended a search for a group that might have found a cheaper solution."""
        self._has_claims: dict[Hashable, bool] = {}
        """Whether a Reserve plugin applies to the members of a template."""
        # All searches for the preemptor share the caches of these two.
        self.blockers = BlockerIndex(context, units)
        self.mobility = Mobility(context, units.state)

        # What the trial shows now.
        self._removed: set[Unit] = set()
        self._placed: list[Placed] = []
        self._cached_cycle: _CachedCycle | None = None
        """The last cycle of `find_rejection`, to reuse for the next candidate. Any change of the trial drops it."""

    async def find_rejection(
        self, victims: Collection[Unit], earlier: Sequence[Placed], member: Placed, ignored_codes: Container[int]
    ) -> CandidateGone | Rejected | None:
        """Return why a member fails on its candidate, without `victims` and after the `earlier` members, or None."""
        await self.context.pause()
        await self.switch_trial_to(victims, earlier)
        return refilter(self._cycle_of(member.item), member.candidate, ignored_codes)

    def _cycle_of(self, item: Item) -> Cycle:
        generation = self.units.state.generation
        cached = self._cached_cycle
        if cached is not None and cached.item is item and cached.generation == generation:
            return cached.cycle
        self._cached_cycle = _CachedCycle(item, generation, self._new_cycle(item))
        return self._cached_cycle.cycle

    def _new_cycle(self, item: Item) -> Cycle:
        self.work += FILTER_WORK
        return self.context.cycle(item)

    async def all_fit(self, victims: Collection[Unit], placed: Sequence[Placed]) -> bool:
        """Whether all members, placed in order, pass all filters once `victims` are gone."""
        await self.switch_trial_to(victims)
        for member in placed:
            await self.context.pause()
            cycle = self._new_cycle(member.item)
            if refilter(cycle, member.candidate) is not None:
                return False
            self._place_with_claims(member, cycle)
        return True

    def only_capacity_matters(self, placed: Iterable[Placed]) -> bool:
        """Whether only capacity can reject these members, as the trial is now."""
        member_by_template = {member.item.template: member.item for member in placed}
        for item in member_by_template.values():
            if item.effects:
                return False  # it has an affinity, a host port or a claim
            if not self.context.cycle(item).cycle_state.row_local:
                return False  # a filter's result on one candidate depends on other candidates
        return True

    async def spare_by_capacity(self, victims: Sequence[Unit], placed: Sequence[Placed]) -> list[Unit]:
        """Like `spare`, for members that only capacity can reject. No filter runs."""
        await self.switch_trial_to(victims)
        slack = Slack(self.context, placed)
        return [unit for unit in victims if not slack.try_put_back([unit])]

    async def spare(self, victims: Sequence[Unit], placed: Sequence[Placed], check: _Check | None = None) -> list[Unit]:
        """Put back each unit, in order, that the placement does not need. Return the units that must still go.

        `check` replaces `all_fit`. It may ignore capacity.
        """
        all_fit = check or self.all_fit
        await self.switch_trial_to(victims)
        slack = Slack(self.context, placed)  # reads from the trial what is free without all the victims

        async def can_stay(batch: Sequence[Unit], still_removed: Collection[Unit]) -> bool:
            await self.context.pause()
            if not slack.try_put_back(batch):
                return False
            if await all_fit(still_removed, placed):
                return True
            slack.evict_again(batch)
            return False

        # Sparing a unit can make another needless, for example by raising the minimum of a spread constraint. So
        # repeat until a round spares nobody.
        remaining = list(victims)
        while True:
            needed = await find_needed(remaining, can_stay)
            if len(needed) == len(remaining):
                return remaining
            remaining = needed

    async def switch_trial_to(self, victims: Collection[Unit], placed: Sequence[Placed] = ()) -> None:
        """Make the trial show exactly these victims as gone, and these members as placed."""
        removed = set(victims)
        if removed != self._removed or self._placed != list(placed):
            self._cached_cycle = None
        await self._switch_removed_to(removed)
        self._switch_placed_to(placed)

    async def _switch_removed_to(self, removed: set[Unit]) -> None:
        trial = self.context.trial
        changed_items = 0
        for unit in self._removed.symmetric_difference(removed):
            for item in unit.items:
                if unit in removed:
                    trial.remove(item.uid)
                else:
                    trial.restore(item.uid)
                changed_items += 1
                if changed_items % CHUNK == 0:
                    # Pay for the changes now. Thousands at once would make the next view, or the cleanup, a long step.
                    trial.view(item)
                    trial.drop_checkpoints()
                    await self.context.pause()
        self._removed = removed
        self.work += changed_items

    def _switch_placed_to(self, placed: Sequence[Placed]) -> None:
        """Keep the placements that the trial and `placed` both begin with, and replace the rest."""
        while not _starts_with(placed, self._placed):
            last = self._placed.pop()
            self.context.trial.unplace(last.item.uid)
        for member in placed[len(self._placed) :]:
            self.place(member)

    def place(self, member: Placed) -> None:
        """Place one more member, until the next `switch_trial_to`."""
        template = member.item.template
        # Only Reserve plugins choose volumes and devices, and only on a candidate that has passed their filters.
        if self._has_claims.get(template, True):
            cycle = self._new_cycle(member.item)
            self._has_claims[template] = bool(cycle.reservers())
            if not refilter(cycle, member.candidate):
                self._place_with_claims(member, cycle)
                return
        self.context.trial.place(member.item, member.candidate, ())
        self._record_placed(member)

    def _place_with_claims(self, member: Placed, passed_cycle: Cycle) -> None:
        """Place a member that has passed the filters, and let it take its volumes and devices."""
        row = passed_cycle.view.columns.row_of_uid[member.candidate]
        assumptions = passed_cycle.reserve(row)
        self.context.trial.place(member.item, member.candidate, assumptions)
        self._record_placed(member)

    def _record_placed(self, member: Placed) -> None:
        self._cached_cycle = None
        self._placed.append(member)
        self.work += 2  # placing it, and taking it back


def _starts_with(placed: Sequence[Placed], prefix: list[Placed]) -> bool:
    return len(prefix) <= len(placed) and prefix == list(placed[: len(prefix)])
