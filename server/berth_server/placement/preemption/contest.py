"""Steers a preemption away from the capacity that another scheduler would take once it is freed.

A foreign Pod, which another scheduler places, may take the capacity that an eviction frees. It is then an intruder.
Only Berth's extender, or a taint on the Node, keeps foreign Pods away.

kube-scheduler ignores Berth's nominations. For example, Berth evicts a Pod of a Deployment, and kube-scheduler binds
its replacement to the freed place before the preemptor gets there. That eviction was in vain.

The planner repeats these steps:

1. It searches for a plan among the victims that `Contest.allows`.
2. `Contest.rule_out_if_lost` plays the plan on a trial. It removes the victims, and places the foreign Pods that are
   being bound, the victims' replacements, and the pending foreign Pods. Then it checks that the preemptor still fits.
3. If it does not, the place would be lost to the foreign Pods, and `allows` rules out those victims or candidates from
   then on.

A plan is also lost if a replacement would land on a candidate to which another item of Berth is nominated, or if it
evicts where a place was really taken lately (`lost_place`). This module only reads the state.
"""

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.eligibility import is_foreign_and_pending
from berth_server.kinds.pod.preemption import is_replaced_at_once
from berth_server.kinds.pod.preemption_taint import tolerates_taint
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.other_schedulers import (
    ForeignItems,
    has_extender,
    place_beside_foreign_items,
    place_foreign_item,
)
from berth_server.placement.preemption.search.filter_summaries import possible_rows
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import place_name_of
from berth_server.state.cluster import ClusterState
from berth_server.state.kept_places import above_kept_places
from berth_server.state.trial import Trial

ROUNDS: Final = 6
"""How many plans are tried. Each costs a whole search."""
_LOST_PLANS_BEFORE_AVOIDING_ALL: Final = 3
"""After this many lost plans, the search avoids every candidate that an intruder could use, not only one."""

_LOST_PLACE: Final = "LostPlace"


@dataclass(eq=False)
class Contest:
    """What one preemptor has learnt about other schedulers."""

    _reader: Reader
    _foreign_items: ForeignItems
    _priority: int
    _profile: str
    _pause: Pause
    _will_taint: bool
    """Whether the candidates of the plan will be tainted."""
    lost_plans: int = 0
    """How many plans had intruders."""
    lost_place_paused_until: int | None = None
    """If a plan needed a place that was lost lately: when its pause ends, in wall microseconds."""
    _avoided_candidate_names: set[str] = field(default_factory=set)
    """The candidates on which nobody is evicted, because a foreign Pod that exists already would intrude there."""
    _spared_victim_uids: set[str] = field(default_factory=set)
    """The UIDs of the victims whose replacements have intruded."""
    _cached_fits_somewhere: dict[Hashable, bool] = field(default_factory=dict)
    """The cache of `_fits_somewhere`."""

    def allows(self, victim: Item) -> bool:
        """Whether the next plan may evict an item."""
        if place_name_of(victim) in self._avoided_candidate_names or victim.uid in self._spared_victim_uids:
            return False
        # Lost places are looked up only once a plan has needed one.
        if self.lost_place_paused_until and paused_until(self._reader.state, victim):
            return False
        # Once one replacement has intruded, any other that fits nowhere now will too, so rule those victims out as
        # well. Until then, skip that costly check.
        if self._spared_victim_uids and self._is_replaced(victim):
            return self._fits_somewhere(self._build_replacement(victim))
        return True

    async def rule_out_if_lost(self, plan: Preemption) -> bool:
        """If the preemptor would not get its place, make `allows` rule this plan out, and return True."""
        if self._rule_out_lost_places(plan):
            return True
        intruders = await self._predict_intruders(plan)
        if not intruders:
            return False
        self._rule_out(intruders)
        return True

    def _rule_out_lost_places(self, plan: Preemption) -> bool:
        """If the plan evicts where a place was lost, make `allows` rule out all such candidates, and return True."""
        pause_ends = []
        for victim in plan.items:
            pause_end = paused_until(self._reader.state, victim)
            if pause_end:
                pause_ends.append(pause_end)
        if not pause_ends:
            return False
        self.lost_place_paused_until = max(pause_ends)
        return True

    async def _predict_intruders(self, plan: Preemption) -> list[Placed]:
        """Play the plan on a trial. Return the intruders with their candidates. A victim stands for its replacement."""
        replaced_victims = [victim for victim in plan.items if self._is_replaced(victim)]
        pending_by_template = self._find_pending_foreign_pods(plan)
        being_bound = self._find_foreign_pods_being_bound(plan)
        if not (replaced_victims or pending_by_template or being_bound):
            return []

        trial = Trial(self._reader.state)
        own_candidates = {member.candidate for member in plan.placed}
        candidates_of_others = self._find_nominated_candidates() - own_candidates
        await self._remove_leaving_items(trial, plan)

        for pod in being_bound:
            trial.place(pod.item, pod.candidate)
        landed = list(being_bound)
        landed += await self._place_replacements(trial, plan, replaced_victims, own_candidates | candidates_of_others)
        for pods in pending_by_template:
            landed += await self._place_pending(trial, pods, own_candidates)

        # A replacement that lands in the place of another preemptor wastes the evictions of that preemptor.
        in_places_of_others = [pod for pod in landed if pod.candidate in candidates_of_others]
        if in_places_of_others:
            return in_places_of_others
        return await self._find_pods_that_displace_a_member(trial, plan, landed)

    # --- who the foreign Pods are --------------------------------------------------------------------------------

    def _find_pending_foreign_pods(self, plan: Preemption) -> list[list[Item]]:
        """Return the pending foreign Pods that no guard would keep away, by template, in queue order."""
        pools = dict.fromkeys(member.item.pool for member in plan.placed)
        by_template = []
        for pool in pools:
            for pods in self._foreign_items.pending(pool):
                example = next(iter(pods))
                if not self._is_unguarded(example):
                    continue
                # A simulation may have removed some foreign Pods.
                existing = [pod for pod in pods if pod.uid in self._reader.state.items]
                if existing:
                    by_template.append(sorted(existing, key=_queue_order))
        # The order must not depend on when this process saw the foreign Pods.
        return sorted(by_template, key=lambda pods: _queue_order(pods[0]))

    def _find_foreign_pods_being_bound(self, plan: Preemption) -> list[Placed]:
        """Return the foreign Pods whose scheduler has chosen one of the plan's Nodes already. No taint stops those.

        kube-scheduler nominates an item while it writes the item's claims. A nominee that waits for terminating victims
        does not count, because it will be filtered again.
        """
        state = self._reader.state
        # With the extender, Berth itself binds the other scheduler's Pods, and keeps them out of kept places.
        if has_extender(state, plan.placed[0].item.kind):
            return []

        being_bound = []
        for uid in dict.fromkeys(member.candidate for member in plan.placed):
            candidate = state.candidates.get(uid)
            if candidate is None:
                continue
            pods = [
                item
                for item in state.kept_places.nominees_on(candidate)
                if is_foreign_and_pending(item, self._reader.kind(item))
            ]
            if pods and not any(item.terminating for item in state.items_placed_on(uid)):
                being_bound += [Placed(pod, uid) for pod in pods]
        return being_bound

    def _find_nominated_candidates(self) -> set[str]:
        """Return the UIDs of the candidates to which items of Berth are nominated."""
        state = self._reader.state
        candidate_uids = set()
        for name in state.kept_places.candidates_kept_for(state.items.keys()):
            uid = state.candidate_uids.get(name)
            if not uid:
                continue
            nominees = state.kept_places.nominees_on(state.candidates[uid])
            if any(self._reader.kind(item).eligibility.is_ours(item) for item in nominees):
                candidate_uids.add(uid)
        return candidate_uids

    # --- playing the plan -----------------------------------------------------------------------------------------

    async def _remove_leaving_items(self, trial: Trial, plan: Preemption) -> None:
        for items in chunks([*plan.items, *plan.awaited]):
            await self._pause()
            for item in items:
                trial.remove(item.uid)

    async def _place_replacements(
        self, trial: Trial, plan: Preemption, victims: list[Item], wanted_candidates: set[str]
    ) -> list[Placed]:
        """Place the replacements of `victims`, and return each victim with the candidate where its replacement lands.

        `wanted_candidates` are those that Berth wants for its own items.
        """
        if not victims:
            return []
        landed = []

        # Some replacements, such as those of a ReplicaSet, come at once, while the victims still terminate.
        terminating_uids = await self._put_back_as_terminating(trial, [*plan.items, *plan.awaited])
        postponed_victims = []
        for victim in victims:
            await self._pause()
            placed = None
            if is_replaced_at_once(victim):
                placed = self._place_replacement(trial, victim, wanted_candidates)
            if placed is None:
                postponed_victims.append(victim)
            else:
                landed.append(placed)

        # The others are placed after the victims have gone.
        for uid in terminating_uids:
            trial.unplace(uid)
        for victim in postponed_victims:
            await self._pause()
            if placed := self._place_replacement(trial, victim, wanted_candidates):
                landed.append(placed)
        return landed

    async def _put_back_as_terminating(self, trial: Trial, items: list[Item]) -> list[str]:
        """Place a copy of each item where the item runs, and return the UIDs of the copies.

        A terminating item uses its resources, but no longer counts in the spreading of its workload. So the copy has no
        labels.
        """
        copy_uids = []
        for item in items:
            await self._pause()
            candidate_uid = self._reader.state.occupancy.assigned_to(item) or ""
            copy = replace(item, uid=f"terminating {item.uid}", labels={})
            trial.place(copy, candidate_uid)
            copy_uids.append(copy.uid)
        return copy_uids

    def _place_replacement(self, trial: Trial, victim: Item, wanted_candidates: set[str]) -> Placed | None:
        replacement = self._build_replacement(victim)
        candidate_uid = place_foreign_item(self._reader, trial, replacement, wanted_candidates, only_contested=False)
        return Placed(victim, candidate_uid) if candidate_uid else None

    async def _place_pending(self, trial: Trial, pods: Collection[Item], candidates: set[str]) -> list[Placed]:
        """Place pending foreign Pods of one template until one does not fit. Return where they land."""
        landed = []
        for item in pods:
            await self._pause()
            mark = trial.mark()
            candidate = place_foreign_item(self._reader, trial, item, candidates)
            if candidate is None:
                break
            if self._fits_somewhere(item):
                trial.undo(mark)  # it fits already, so it is being bound or waits for something other than capacity
                break
            landed.append(Placed(item, candidate))
        return landed

    async def _find_pods_that_displace_a_member(
        self, trial: Trial, plan: Preemption, landed: Sequence[Placed]
    ) -> list[Placed]:
        """Return the foreign Pods that have `landed` where the first member no longer fits, if one does not."""
        invaded_candidates = {pod.candidate for pod in landed}
        members = [member for member in plan.placed if member.candidate in invaded_candidates]
        mark = trial.mark()
        is_each_displaced = place_beside_foreign_items(self._reader, trial, members, self._profile)
        for member, is_displaced in zip(members, is_each_displaced, strict=True):
            if is_displaced:
                trial.undo(mark)
                return [pod for pod in landed if pod.candidate == member.candidate]
            await self._pause()
        trial.undo(mark)
        return []

    # --- learning from a lost plan --------------------------------------------------------------------------------

    def _rule_out(self, intruders: Sequence[Placed]) -> None:
        """Rule out, for the next search, the victims or candidates that let these intruders in."""
        self.lost_plans += 1
        # An intruder that is assigned is a victim, which stands for its replacement.
        self._spared_victim_uids.update(intruder.item.uid for intruder in intruders if intruder.item.assigned)

        pending_intruders = [intruder for intruder in intruders if not intruder.item.assigned]
        if self.lost_plans < _LOST_PLANS_BEFORE_AVOIDING_ALL:
            self._avoid_candidates_of(pending_intruders)
        else:
            self._avoid_all_candidates_usable_by(pending_intruders)

    def _avoid_candidates_of(self, intruders: Sequence[Placed]) -> None:
        for intruder in intruders:
            if candidate := self._reader.state.candidates.get(intruder.candidate):
                self._avoided_candidate_names.add(candidate.name)

    def _avoid_all_candidates_usable_by(self, intruders: Sequence[Placed]) -> None:
        """Avoid every candidate on which evictions could make one of the intruders fit."""
        one_per_template = {intruder.item.template: intruder.item for intruder in intruders}
        for pod in one_per_template.values():
            cycle = self._new_cycle_ignoring_kept_places(pod)
            rows = np.flatnonzero(possible_rows(cycle))
            self._avoided_candidate_names.update(cycle.view.columns.names[row] for row in rows)

    # --- about a single foreign Pod ------------------------------------------------------------------------------

    def _is_replaced(self, victim: Item) -> bool:
        """Whether a controller will hand another scheduler a copy of the victim that no guard keeps away."""
        is_theirs = bool(victim.owners) and not self._reader.kind(victim).eligibility.is_replacement_ours(victim)
        return is_theirs and self._is_unguarded(victim)

    def _is_unguarded(self, pod: Item) -> bool:
        """Whether neither the extender nor the taint would keep a foreign Pod away."""
        state = self._reader.state
        # The extender protects a kept place only from foreign Pods that do not outrank the preemptor.
        if has_extender(state, pod.kind) and state.groups.priority_of(pod) <= self._priority:
            return False
        return not self._will_taint or tolerates_taint(pod, self._reader.kind(pod).schedulers)

    def _build_replacement(self, victim: Item) -> Item:
        return self._reader.kind(victim).simulation.recreated(victim)

    def _fits_somewhere(self, pod: Item) -> bool:
        """Whether a foreign Pod fits on some candidate now, without any eviction."""
        key = pod.namespace, pod.template, pod.uid
        if key not in self._cached_fits_somewhere:
            try:
                rejection_codes = self._new_cycle_ignoring_kept_places(pod).filter()
                is_rejected_everywhere = rejection_codes.all()
                self._cached_fits_somewhere[key] = not is_rejected_everywhere
            except PluginError:
                self._cached_fits_somewhere[key] = False
        return self._cached_fits_somewhere[key]

    def _new_cycle_ignoring_kept_places(self, pod: Item) -> Cycle:
        """Return a cycle in which Berth's kept places do not count, because the Pod's scheduler ignores them."""
        return self._reader.new_cycle(above_kept_places(pod))


def _queue_order(pod: Item) -> tuple[int, int, str]:
    return -pod.priority, pod.arrival, pod.uid


def lost_place(candidate: Candidate, until: int) -> Related:
    """Return the object that pauses preemption on a candidate. `until` is in wall microseconds.

    Another scheduler has taken what a preemption freed there. Evicting there again would probably be in vain too, so
    nobody is evicted there for `repeatPause`. `PlaceReviewer` stores the record, and `Contest` reads it. It is a
    related object in the state, so previews, simulations and dumps know it too.
    """
    pool = candidate.pool
    return Related(pool, _LOST_PLACE, pool.namespace, candidate.name, uid="", version=0, value=until)


def paused_until(state: ClusterState, victim: Item) -> int | None:
    """Return when preemption may go on where an item runs, or None if it is not paused."""
    # A related object's key is (kind of item, kind of object, namespace, name).
    pause = state.related.get((victim.kind, _LOST_PLACE, victim.pool.namespace, place_name_of(victim)))
    return None if pause is None else pause.value
