"""Predicts whether another scheduler would take the capacity that a plan frees, and steers the search away from it.

The danger comes from rivals that are pending already, and from the replacements that controllers create for the
victims. A rival that takes a part of the preemptor's place is an *intruder*.
"""

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.rivals import Rivals, displaced, has_extender, place_rival
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.steps import possible_rows
from berth_server.state.holds import above_holds
from berth_server.state.trial import Trial

ROUNDS: Final = 6
"""How many plans are tried. Each costs a whole search."""
_NARROW_ROUNDS: Final = 3
"""After this many lost plans, the search avoids every candidate that the intruders could use, not only theirs."""


@dataclass(eq=False)
class Contest:
    """One preemptor against the other schedulers. With `taints`, its candidates will be tainted."""

    _reader: Reader
    _rivals: Rivals
    _priority: int
    _profile: str
    _pause: Pause
    _taints: bool
    lost: int = 0
    """How many plans had intruders."""
    _avoided: set[str] = field(default_factory=set)
    """The names of the candidates on which nobody is evicted."""
    _spared: set[str] = field(default_factory=set)
    """The UIDs of the victims whose replacements have intruded."""
    _fits_now: dict[Hashable, bool] = field(default_factory=dict)

    def allows(self, victim: Item) -> bool:
        """Whether the next plan may evict an item."""
        if victim.assigned_name in self._avoided or victim.uid in self._spared:
            return False
        # Once one replacement has intruded, others that fit nowhere will too. Until then, save their evaluation.
        return not (self._spared and self._is_replaced(victim)) or self._fits_somewhere(self._replacement(victim))

    async def is_lost(self, plan: Preemption) -> bool:
        """Whether intruders would keep the preemptor from its place. If so, `allows` rules this plan out."""
        reader, state = self._reader, self._reader.state
        replaced = [victim for victim in plan.items if self._is_replaced(victim)]
        pending = self._pending(plan)
        if not replaced and not pending:
            return False
        trial, landed = Trial(state), list[Placed]()

        # A controller replaces a victim while it still terminates.
        stranded: list[Collection[Item]] = []
        for victim in replaced:
            await self._pause()
            if (candidate := place_rival(reader, trial, self._replacement(victim))) is None:
                stranded.append([victim])
            else:
                landed.append(Placed(victim, candidate))
        for items in chunks([*plan.items, *plan.awaited]):
            await self._pause()
            for item in items:
                trial.remove(item.uid)

        candidates = {member.candidate for member in plan.placed}
        for alike in (*pending, *stranded):
            landed += await self._fill(trial, alike, candidates)
        intruders = [rival for rival in landed if rival.candidate in candidates]
        invaded = {intruder.candidate for intruder in intruders}
        members = (member for member in plan.placed if member.candidate in invaded)
        for is_displaced in displaced(reader, trial, members, self._profile):
            if is_displaced:
                self._learn(intruders)
                return True
            await self._pause()
        return False

    def _pending(self, plan: Preemption) -> list[list[Item]]:
        """Return the pending rivals that no guard would keep away, by template."""
        state, pools = self._reader.state, {member.item.pool: None for member in plan.placed}
        templates = (alike for pool in pools for alike in self._rivals.pending(pool))
        unguarded = (alike for alike in templates if self._is_unguarded(next(iter(alike))))
        return [[rival for rival in alike if rival.uid in state.items] for alike in unguarded]

    async def _fill(self, trial: Trial, alike: Collection[Item], candidates: set[str]) -> list[Placed]:
        """Place rivals of one template until one does not fit. A victim stands for its replacement."""
        landed = []
        for item in alike:
            await self._pause()
            mark = trial.mark()
            candidate = place_rival(self._reader, trial, self._replacement(item) if item.assigned else item, candidates)
            if candidate is None:
                break
            if not item.assigned and self._fits_somewhere(item):
                trial.undo(mark)  # it is being bound, or waits for something other than capacity
                break
            landed.append(Placed(item, candidate))
        return landed

    def _learn(self, intruders: Sequence[Placed]) -> None:
        self.lost += 1
        candidates = self._reader.state.candidates
        for intruder in intruders:
            if intruder.item.assigned:
                self._spared.add(intruder.item.uid)
            elif self.lost < _NARROW_ROUNDS and intruder.candidate in candidates:
                self._avoided.add(candidates[intruder.candidate].name)
        if self.lost >= _NARROW_ROUNDS:
            pending = {intruder.item.template: intruder.item for intruder in intruders if not intruder.item.assigned}
            for rival in pending.values():
                cycle = self._reader.new_cycle(above_holds(rival))
                self._avoided.update(cycle.view.columns.names[row] for row in np.flatnonzero(possible_rows(cycle)))

    def _is_replaced(self, victim: Item) -> bool:
        """Whether a controller will hand another scheduler a copy of the victim that no guard keeps away."""
        is_foreign = bool(victim.owners) and not self._reader.kind(victim).eligibility.is_ours(victim)
        return is_foreign and self._is_unguarded(victim)

    def _is_unguarded(self, rival: Item) -> bool:
        state = self._reader.state
        if has_extender(state, rival.kind) and state.groups.priority_of(rival) <= self._priority:
            return False
        return not self._taints or self._reader.kind(rival).preemption.tolerates_taint(rival)

    def _replacement(self, victim: Item) -> Item:
        return self._reader.kind(victim).simulation.recreated(victim)

    def _fits_somewhere(self, rival: Item) -> bool:
        key = rival.namespace, rival.template, rival.uid
        if key not in self._fits_now:
            try:
                self._fits_now[key] = not self._reader.new_cycle(above_holds(rival)).filter().all()
            except PluginError:
                self._fits_now[key] = False
        return self._fits_now[key]
