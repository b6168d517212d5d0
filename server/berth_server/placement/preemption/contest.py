"""Predicts whether another scheduler would take the capacity that a plan frees, and steers the search away from it.

kube-scheduler ignores Berth's nominations. For example, Berth evicts a Pod of a Deployment, and kube-scheduler binds
its replacement to the freed place before the preemptor gets there. That eviction was in vain.

A *rival* is a Pod that another scheduler will place, and one that would take a part of the preemptor's place is an
*intruder*. A *guard* keeps rivals away: Berth's extender, or the taint of a preemption. The planner repeats these
steps:

1. It searches for a plan among the victims that `Contest.allows`.
2. `Contest.is_lost` plays the plan on a trial. It removes the victims, and places the rivals that are being bound, the
   victims' replacements, and the pending rivals. Then it checks that the preemptor still fits.
3. If it does not, `allows` rules out those victims or candidates from then on.

A plan is also lost if it evicts where a place was really taken lately (`lost_places`). This module only reads the
state.
"""

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.eligibility import is_rival
from berth_server.kinds.pod.preemption import is_replaced_at_once, tolerates_taint
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.rivals import Rivals, displaced, has_extender, place_rival
from berth_server.placement.preemption.lost_places import paused_until
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.steps import possible_rows
from berth_server.state.holds import above_holds
from berth_server.state.trial import Trial

ROUNDS: Final = 6
"""How many plans are tried. Each costs a whole search."""
_NARROW_ROUNDS: Final = 3
"""After this many lost plans, the search avoids every candidate that an intruder could use, not only one."""


@dataclass(eq=False)
class Contest:
    """What one preemptor has learnt about other schedulers. With `taints`, its candidates will be tainted."""

    _reader: Reader
    _rivals: Rivals
    _priority: int
    _profile: str
    _pause: Pause
    _taints: bool
    lost: int = 0
    """How many plans had intruders."""
    paused_until: int | None = None
    """If a plan needed a place that was lost lately: when its pause ends, in wall microseconds."""
    _avoided: set[str] = field(default_factory=set)
    """The names of the candidates on which nobody is evicted."""
    _spared: set[str] = field(default_factory=set)
    """The UIDs of the victims whose replacements have intruded."""
    _fits_now: dict[Hashable, bool] = field(default_factory=dict)
    """The cache of `_fits_somewhere`."""

    def allows(self, victim: Item) -> bool:
        """Whether the next plan may evict an item."""
        if victim.assigned_name in self._avoided or victim.uid in self._spared:
            return False
        # Lost places are looked up only once a plan has needed one.
        if self.paused_until and paused_until(self._reader.state, victim):
            return False
        # Once one replacement has intruded, any other that fits nowhere now will too, so rule those victims out as
        # well. Until then, skip that costly check.
        if self._spared and self._is_replaced(victim):
            return self._fits_somewhere(self._replacement(victim))
        return True

    async def is_lost(self, plan: Preemption) -> bool:
        """Whether intruders would keep the preemptor from its place. If so, `allows` rules this plan out."""
        if self._is_paused(plan):
            return True
        replaced = [victim for victim in plan.items if self._is_replaced(victim)]
        pending = self._pending_rivals(plan)
        binding = self._rivals_being_bound(plan)
        if not (replaced or pending or binding):
            return False
        trial = Trial(self._reader.state)
        candidates = {member.candidate for member in plan.placed}
        held = self._held_for_others() - candidates
        for items in chunks([*plan.items, *plan.awaited]):
            await self._pause()
            for item in items:
                trial.remove(item.uid)

        for rival in binding:
            trial.place(rival.item, rival.candidate)
        landed = [*binding, *await self._place_replacements(trial, plan, replaced, candidates | held)]
        for alike in pending:
            landed += await self._place_pending(trial, alike, candidates)
        # A replacement that lands in the place of another preemptor wastes the evictions of that preemptor.
        intruders = [rival for rival in landed if rival.candidate in held]
        intruders = intruders or await self._intruders(trial, plan, landed)
        if intruders:
            self._learn(intruders)
        return bool(intruders)

    def _is_paused(self, plan: Preemption) -> bool:
        """Whether the plan evicts where a place was lost. If so, the next search avoids all such candidates."""
        state = self._reader.state
        ends = [end for victim in plan.items if (end := paused_until(state, victim))]
        if ends:
            self.paused_until = max(ends)
        return bool(ends)

    async def _place_replacements(
        self, trial: Trial, plan: Preemption, victims: list[Item], feared: set[str]
    ) -> list[Placed]:
        """Place the replacements of `victims` in a trial that lacks the plan's victims, and return where they land.

        Each result has the victim in place of its replacement. `feared` has the candidates that Berth wants for its own
        items. The replacements that come at once, as those of a ReplicaSet do, are placed while the victims still
        terminate. The others are placed after the victims have gone.
        """
        reader = self._reader
        landed = list[Placed]()
        # A terminating item uses its resources, but no longer counts in the spreading of its workload. So it is put
        # back without its labels.
        terminating = [*plan.items, *plan.awaited] if victims else []
        for item in terminating:
            await self._pause()
            candidate = reader.state.occupancy.assigned_to(item) or ""
            trial.place(replace(item, uid=f"terminating {item.uid}", labels={}), candidate)
        later = []
        for victim in victims:
            await self._pause()
            is_early = is_replaced_at_once(victim)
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
        """Return the rivals that have `landed` on the candidate of the first member that no longer fits, if any."""
        invaded = {rival.candidate for rival in landed}
        mark = trial.mark()
        members = [member for member in plan.placed if member.candidate in invaded]
        for member, is_displaced in zip(members, displaced(self._reader, trial, members, self._profile), strict=True):
            if is_displaced:
                trial.undo(mark)
                return [rival for rival in landed if rival.candidate == member.candidate]
            await self._pause()
        trial.undo(mark)
        return []

    def _rivals_being_bound(self, plan: Preemption) -> list[Placed]:
        """Return the rivals whose scheduler has chosen one of the plan's candidates already. No taint stops those.

        kube-scheduler nominates an item while it writes the item's claims. A nominee that waits for terminating victims
        does not count, because it will be filtered again.
        """
        reader = self._reader
        state = self._reader.state
        # With the extender, Berth itself binds the other scheduler's Pods, and keeps them out of held capacity.
        if has_extender(state, plan.placed[0].item.kind):
            return []
        binding = []
        for candidate in filter(None, map(state.candidates.get, {member.candidate: None for member in plan.placed})):
            rivals = [item for item in state.holds.nominees_on(candidate) if is_rival(item, reader.kind(item))]
            occupants = filter(None, map(state.items.get, state.occupancy.ledger.items_on(candidate.uid)))
            if rivals and not any(item.terminating for item in occupants):
                binding += [Placed(rival, candidate.uid) for rival in rivals]
        return binding

    def _held_for_others(self) -> set[str]:
        """Return the candidates to which items of Berth are nominated."""
        reader = self._reader
        state = self._reader.state
        nominated = filter(None, map(state.candidate_uids.get, state.holds.where(state.items.keys())))
        nominees = ((uid, item) for uid in nominated for item in state.holds.nominees_on(state.candidates[uid]))
        return {uid for uid, item in nominees if reader.kind(item).eligibility.is_ours(item)}

    def _pending_rivals(self, plan: Preemption) -> list[list[Item]]:
        """Return the pending rivals that no guard would keep away, as one list for each template, in queue order."""
        state = self._reader.state
        pools = {member.item.pool: None for member in plan.placed}
        templates = (alike for pool in pools for alike in self._rivals.pending(pool))
        unguarded = (alike for alike in templates if self._is_unguarded(next(iter(alike))))
        # A simulation may have removed some rivals. The order must not depend on when this process saw them.
        known = (
            sorted((rival for rival in alike if rival.uid in state.items), key=_queue_order) for alike in unguarded
        )
        return sorted(filter(None, known), key=lambda alike: _queue_order(alike[0]))

    async def _place_pending(self, trial: Trial, alike: Collection[Item], candidates: set[str]) -> list[Placed]:
        """Place pending rivals of one template on the candidates, until one does not fit. Return where they land."""
        landed = []
        for item in alike:
            await self._pause()
            mark = trial.mark()
            candidate = place_rival(self._reader, trial, item, candidates)
            if candidate is None:
                break
            if self._fits_somewhere(item):
                trial.undo(mark)  # it fits already, so it is being bound or waits for something other than capacity
                break
            landed.append(Placed(item, candidate))
        return landed

    def _learn(self, intruders: Sequence[Placed]) -> None:
        """Rule out, for the next search, the victims or candidates that let these intruders in."""
        self.lost += 1
        candidates = self._reader.state.candidates
        for intruder in intruders:
            if intruder.item.assigned:  # a victim, which stands for its replacement
                self._spared.add(intruder.item.uid)
            elif self.lost < _NARROW_ROUNDS and intruder.candidate in candidates:
                self._avoided.add(candidates[intruder.candidate].name)
        if self.lost >= _NARROW_ROUNDS:
            pending = {intruder.item.template: intruder.item for intruder in intruders if not intruder.item.assigned}
            for rival in pending.values():
                # Avoid every candidate on which evictions could make this rival fit. Its scheduler ignores Berth's
                # holds, and so does the copy that `above_holds` returns.
                cycle = self._reader.new_cycle(above_holds(rival))
                self._avoided.update(cycle.view.columns.names[row] for row in np.flatnonzero(possible_rows(cycle)))

    def _is_replaced(self, victim: Item) -> bool:
        """Whether a controller will hand another scheduler a copy of the victim that no guard keeps away."""
        is_theirs = bool(victim.owners) and not self._reader.kind(victim).eligibility.is_replacement_ours(victim)
        return is_theirs and self._is_unguarded(victim)

    def _is_unguarded(self, rival: Item) -> bool:
        """Whether neither the extender nor the taint would keep a rival away."""
        state = self._reader.state
        # The extender keeps held capacity only from rivals that do not outrank the preemptor.
        if has_extender(state, rival.kind) and state.groups.priority_of(rival) <= self._priority:
            return False
        return not self._taints or tolerates_taint(rival, self._reader.kind(rival).schedulers)

    def _replacement(self, victim: Item) -> Item:
        return self._reader.kind(victim).simulation.recreated(victim)

    def _fits_somewhere(self, rival: Item) -> bool:
        """Whether a rival fits on some candidate now, without any eviction."""
        key = rival.namespace, rival.template, rival.uid
        if key not in self._fits_now:
            try:
                codes = self._reader.new_cycle(above_holds(rival)).filter()  # 0 for each feasible candidate
                self._fits_now[key] = not codes.all()
            except PluginError:
                self._fits_now[key] = False
        return self._fits_now[key]


def _queue_order(rival: Item) -> tuple[int, int, str]:
    return -rival.priority, rival.arrival, rival.uid
