"""Predicts whether another scheduler would take the capacity that a plan frees, and steers the search away from it.

The danger comes from rivals that are pending already, from the replacements that controllers create for the victims,
and from new rivals. A rival that takes a part of the preemptor's place is an *intruder*.
"""

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.rivals import Rivals, displaced, has_extender, is_foreign, place_rival, workload_key
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.steps import possible_rows
from berth_server.state.holds import above_holds
from berth_server.state.trial import Trial

ROUNDS: Final = 6
"""How many plans are tried. Each costs a whole search."""
_NARROW_ROUNDS: Final = 3
"""After this many lost plans, the search avoids every candidate that the intruders could use, not only theirs."""
_BUSY_WORKLOADS: Final = 3
"""If this many workloads of the last minute would have intruded, the next probably comes before the victims go."""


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
    _avoids_shared: bool = False
    """Whether nobody is evicted where another scheduler has items."""
    _shared: dict[str, bool] = field(default_factory=dict)
    _fits_now: dict[Hashable, bool] = field(default_factory=dict)

    def allows(self, victim: Item) -> bool:
        """Whether the next plan may evict an item."""
        if victim.assigned_name in self._avoided or victim.uid in self._spared:
            return False
        if self._avoids_shared and self._is_shared(self._reader.state.occupancy.assigned_to(victim) or ""):
            return False
        # Once one replacement has intruded, others that fit nowhere will too. Until then, save their evaluation.
        return not (self._spared and self._is_replaced(victim)) or self._fits_somewhere(self._replacement(victim))

    async def is_lost(self, plan: Preemption) -> bool:
        """Whether intruders would keep the preemptor from its place. If so, `allows` rules this plan out."""
        # Nobody knows what a rush brings next, but it comes to the candidates that its scheduler uses.
        is_exposed = not self._is_guarded(plan) and self._rivals.is_rush()
        if is_exposed and any(self._is_shared(member.candidate) for member in plan.placed):
            self.lost, self._avoids_shared = self.lost + 1, True
            return True
        replaced = [victim for victim in plan.items if self._is_replaced(victim)]
        pending, expected = self._pending(plan), self._expected(plan)
        binding = self._binding(plan)
        if not (replaced or pending or expected or binding):
            return False
        trial, candidates = Trial(self._reader.state), {member.candidate for member in plan.placed}
        held = self._held_for_others() - candidates
        for items in chunks([*plan.items, *plan.awaited]):
            await self._pause()
            for item in items:
                trial.remove(item.uid)

        for rival in binding:
            trial.place(rival.item, rival.candidate)
        landed = [*binding, *await self._replace(trial, plan, replaced, candidates | held)]
        for alike in pending:
            landed += await self._fill(trial, alike, candidates)
        # A replacement that lands in the place of another preemptor makes that one's evictions vain.
        intruders = [rival for rival in landed if rival.candidate in held]
        intruders = intruders or await self._intruders(trial, plan, landed)
        intruders = intruders or await self._newcomers(trial, plan, expected)
        if intruders:
            self._learn(intruders)
        return bool(intruders)

    async def _replace(self, trial: Trial, plan: Preemption, victims: list[Item], feared: set[str]) -> list[Placed]:
        """Place the victims' replacements in a trial without the victims. Each victim stands for its replacement."""
        reader, landed = self._reader, list[Placed]()
        # A terminating item uses its resources, but no longer counts in the spreading of its workload.
        terminating = [*plan.items, *plan.awaited] if victims else []
        for item in terminating:
            await self._pause()
            candidate = reader.state.occupancy.assigned_to(item) or ""
            trial.place(replace(item, uid=f"terminating {item.uid}", labels={}), candidate)
        later = []
        for victim in victims:
            await self._pause()
            is_early = reader.kind(victim).preemption.is_replaced_at_once(victim)
            if is_early and (home := place_rival(reader, trial, self._replacement(victim), feared, only_there=False)):
                landed.append(Placed(victim, home))
            else:
                later.append(victim)
        for item in terminating:
            trial.unplace(f"terminating {item.uid}")
        for victim in later:
            await self._pause()
            if home := place_rival(reader, trial, self._replacement(victim), feared, only_there=False):
                landed.append(Placed(victim, home))
        return landed

    async def _intruders(self, trial: Trial, plan: Preemption, landed: Sequence[Placed]) -> list[Placed]:
        """Return the rivals of a trial that are on the plan's candidates, if they displace a member."""
        invaded, mark = {rival.candidate for rival in landed}, trial.mark()
        members = [member for member in plan.placed if member.candidate in invaded]
        for member, is_displaced in zip(members, displaced(self._reader, trial, members, self._profile), strict=True):
            if is_displaced:
                trial.undo(mark)
                return [rival for rival in landed if rival.candidate == member.candidate]
            await self._pause()
        trial.undo(mark)
        return []

    async def _newcomers(self, trial: Trial, plan: Preemption, expected: Sequence[Item]) -> list[Placed]:
        """Return the recent rivals that would each intrude if they came again, if they are enough to expect that."""
        candidates, intruders = {member.candidate for member in plan.placed}, list[Placed]()
        enough = self._enough_newcomers()
        for rival in expected:
            await self._pause()
            mark, copy = trial.mark(), self._replacement(rival)
            # Scores do not count here. A workload has several items, and the freed candidate is among the emptiest.
            if home := place_rival(self._reader, trial, copy, candidates):
                intruders += await self._intruders(trial, plan, [Placed(copy, home)])
            trial.undo(mark)
            if len(intruders) == enough:
                return intruders
        return []

    def _binding(self, plan: Preemption) -> list[Placed]:
        """Return the rivals whose scheduler has chosen one of the plan's candidates already. No taint stops those.

        kube-scheduler nominates an item while it writes its claims. A nominee that waits for victims is filtered again.
        """
        reader, state = self._reader, self._reader.state
        if has_extender(state, plan.placed[0].item.kind):
            return []
        binding = []
        for candidate in filter(None, map(state.candidates.get, {member.candidate: None for member in plan.placed})):
            rivals = [item for item in state.nominations.on(candidate) if reader.kind(item).eligibility.is_rival(item)]
            occupants = filter(None, map(state.items.get, state.occupancy.ledger.items_on(candidate.uid)))
            if rivals and not any(item.terminating for item in occupants):
                binding += [Placed(rival, candidate.uid) for rival in rivals]
        return binding

    def _expected(self, plan: Preemption) -> list[Item]:
        """Return the rivals that stand for new ones. A guard keeps nearly all of those away."""
        if self._is_guarded(plan):
            return []
        kind, evicted = plan.placed[0].item.kind, set(map(workload_key, plan.items))
        recent = [rival for rival in self._rivals.recent() if rival.kind == kind and workload_key(rival) not in evicted]
        return recent if len(recent) >= self._enough_newcomers() else []

    def _is_guarded(self, plan: Preemption) -> bool:
        return self._taints or has_extender(self._reader.state, plan.placed[0].item.kind)

    def _is_shared(self, candidate: str) -> bool:
        if candidate not in self._shared:
            state = self._reader.state
            items = filter(None, map(state.items.get, state.occupancy.ledger.items_on(candidate)))
            self._shared[candidate] = any(is_foreign(self._reader, item) for item in items)
        return self._shared[candidate]

    def _enough_newcomers(self) -> int:
        """During a rush, more workloads come before the victims go, so one that would intrude is warning enough."""
        return 1 if self._rivals.is_rush() else _BUSY_WORKLOADS

    def _held_for_others(self) -> set[str]:
        """Return the candidates to which items of Berth are nominated."""
        reader, state = self._reader, self._reader.state
        nominated = filter(None, map(state.candidate_uids.get, state.nominations.where(state.items.keys())))
        nominees = ((uid, item) for uid in nominated for item in state.nominations.on(state.candidates[uid]))
        return {uid for uid, item in nominees if reader.kind(item).eligibility.is_ours(item)}

    def _pending(self, plan: Preemption) -> list[list[Item]]:
        """Return the pending rivals that no guard would keep away, by template."""
        state, pools = self._reader.state, {member.item.pool: None for member in plan.placed}
        templates = (alike for pool in pools for alike in self._rivals.pending(pool))
        unguarded = (alike for alike in templates if self._is_unguarded(next(iter(alike))))
        return [[rival for rival in alike if rival.uid in state.items] for alike in unguarded]

    async def _fill(self, trial: Trial, alike: Collection[Item], candidates: set[str]) -> list[Placed]:
        """Place pending rivals of one template on the candidates, until one does not fit."""
        landed = []
        for item in alike:
            await self._pause()
            mark = trial.mark()
            candidate = place_rival(self._reader, trial, item, candidates)
            if candidate is None:
                break
            if self._fits_somewhere(item):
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
        is_theirs = bool(victim.owners) and not self._reader.kind(victim).eligibility.is_ours(victim)
        return is_theirs and self._is_unguarded(victim)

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
