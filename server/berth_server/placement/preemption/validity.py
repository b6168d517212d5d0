"""Checks that a plan of preemption still holds: its victims may be evicted, and the preemptor then fits.

The cluster changes while a plan is made and carried out. For example, a victim ends by itself, the preemptor is
deleted, or another Pod takes its place. `Validator` has three checks:

- `objection` runs when the plan is adopted, and again just before the victims are removed.
- `lost_place` runs while the preemptor waits for its victims to go.
- `lingers` runs when they have gone, but the preemptor still does not fit.

The *members* are the items that the plan places. The first two checks return a reason in words, or "" if all is well.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import Ineligible
from berth_server.framework.recheck import recheck
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.assembly import ReadyTree, seat_of
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import leaves
from berth_server.kinds.pod.preemption import is_doomed, released_soon
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.departures import Departures
from berth_server.placement.preemption.marks import running_members
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit, Units, VictimRules, disruption_root
from berth_server.state.reservations import Reservation, Reservations, State
from berth_server.state.trial import Trial
from berth_server.state.view_sources import Departed


def pending_of(preemptor: Item | ReadyTree) -> list[Item]:
    """Return the items that a preemptor wants to place."""
    if isinstance(preemptor, Item):
        return [preemptor]
    return [item for leaf in leaves(preemptor.tree) for item in leaf.pending]


def departed_for(reader: Reader, members: Iterable[Item]) -> Departed:
    """Return the ended items whose devices and volumes a plan for these members may treat as released.

    Return None if the members need neither devices nor volumes.
    """
    templates = {item.template: item for item in members}.values()
    by_template = [released_soon(item, reader.state) for item in templates]
    known = [uids for uids in by_template if uids is not None]
    return frozenset[str]().union(*known) if known else None


async def misfit(
    reader: Reader,
    profile: str,
    placed: Sequence[Placed],
    gone: Iterable[str],
    pause: Pause,
    departed: Departed = None,
) -> str:
    """Describe the first member that a filter rejects once the items with the UIDs `gone` are gone, or return "".

    With `departed`, the devices and attach slots of items that have ended count as released.
    """
    trial = Trial(reader.state, departed=departed)
    for chunk in chunks(list(gone)):
        await pause()
        for uid in chunk:
            trial.remove(uid)
    for member in placed:
        await pause()
        try:
            cycle = reader.new_cycle(member.item, profile, trial)
            why = recheck(reader.kind(member.item), cycle, member.candidate)
            if isinstance(why, Ineligible):
                return f"{member.item.title} has constraints that are {why.detail}"
            if why is not None:
                return f"{member.item.title} no longer fits where it was to go"
            row = cycle.view.columns.row_of_uid[member.candidate]
            trial.place(member.item, member.candidate, cycle.reserve(row))
        except PluginError as error:
            return str(error)
    return ""


class Validator(Frozen):
    """Compares plans with the current state. Changes nothing."""

    reader: Reader
    departures: Departures
    reservations: Reservations
    hard_budgets: bool

    def gone(self, preemptor: Item | ReadyTree, plan: Preemption) -> set[str]:
        """Return the UIDs of the items to remove from a trial before the plan's placement is checked.

        Those are the victims, the items that are leaving or giving way, and the preemptor's own waiting members, whose
        nominations must not count against them.
        """
        state = self.reader.state
        # Another preemptor may have been nominated to the same candidates since, together with victims of its own.
        leaving = self.departures.on(member.candidate for member in plan.placed)
        leaving.update(filter(self.departures.is_leaving, (item.uid for item in plan.awaited)))
        leaving.update(reservation.item.uid for reservation in self.yielding(plan))
        own = (item.uid for item in pending_of(preemptor) if item.uid not in state.reserved)
        return {*leaving, *(item.uid for item in plan.items), *(uid for uid in own if is_waiting(state.items.get(uid)))}

    def yielding(self, plan: Preemption) -> list[Reservation]:
        """Return the reservations that must give way to a plan: those of callers, and those that wait for claims."""
        reserved = (self.reservations.of_item(item.uid) for item in plan.awaited if not item.assigned)
        lasting = (held for held in reserved if held and (held.is_callers or held.state is State.PRE_BINDING))
        # A reservation is revocable only while no bind has been sent for its item or its tree.
        return list(filter(self.reservations.is_revocable, lasting))

    def revoked(self, plan: Preemption) -> list[Reservation]:
        """Return the `yielding` reservations that belong to callers. They get every check that protects a victim."""
        return [held for held in self.yielding(plan) if held.is_callers]

    async def objection(
        self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, pause: Pause, *, is_begun: bool = False
    ) -> str:
        """Return why the plan must not be carried out, or "" if it holds.

        `is_begun` means that a victim may have been removed already. Until then, it is also an objection that a cheaper
        plan may exist by now: the members fit without the victims, or a victim has left by itself.
        """
        if isinstance(preemptor, ReadyTree) and not await self._has_same_needs(preemptor, plan, pause):
            return "the group has changed"
        state = self.reader.state
        # A member that has a seat is assigned or reserved already.
        waiting = [
            member for member in plan.placed if seat_of(state, state.items.get(member.item.uid, member.item)) is None
        ]
        gone = self.gone(preemptor, plan)
        victims = {item.uid for item in plan.items}
        victims.update(held.item.uid for held in self.revoked(plan))
        if victims and not is_begun:
            why_with_victims = await misfit(self.reader, profile, waiting, gone - victims, pause, plan.departed)
            if not why_with_victims:
                return "the victims are no longer in the way"
        why = await misfit(self.reader, profile, waiting, gone, pause, plan.departed)
        # Nothing below pauses, so these results are still true when the caller acts.
        return why or self._changed_member(plan) or self.victim_objection(plan, is_begun=is_begun)

    def victim_objection(self, plan: Preemption, *, is_begun: bool = False) -> str:
        """Return why the plan's victims may no longer be evicted, or ""."""
        return self._changed_victim(plan, is_begun=is_begun) or ("" if is_begun else self._exceeded_budget(plan))

    async def lost_place(
        self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, pause: Pause, without: Iterable[str] = ()
    ) -> str:
        """Return why the waiting members will not fit once their victims and the items `without` are gone, or ""."""
        waiting = self._still_waiting(plan)
        # A stuck item has outlasted its grace period, so its capacity no longer counts as coming free.
        gone = (self.gone(preemptor, plan) - self.departures.stuck).union(without)
        why = await misfit(self.reader, profile, waiting, gone, pause)
        # `_departed` reads all claims of the cluster, and most reviews find that the members fit without it.
        departed = self._departed(plan) if why else None
        return why if departed is None else await misfit(self.reader, profile, waiting, gone, pause, departed)

    async def lingers(self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, pause: Pause) -> bool:
        """Whether the members are kept out only by what victims release after they have gone, such as devices.

        The members are checked together, because the first ones may fit while the last one still waits.
        """
        waiting = self._still_waiting(plan)
        gone = self.gone(preemptor, plan) - self.departures.stuck
        if not await misfit(self.reader, profile, waiting, gone, pause):
            return False
        return not await misfit(self.reader, profile, waiting, gone, pause, self._departed(plan))

    def _departed(self, plan: Preemption) -> Departed:
        """Return what a plan may count on being released soon, now that some of its victims may have gone.

        A controller frees a victim's devices a while after the victim has gone. Only those devices are worth waiting
        for: one that a higher priority has taken meanwhile does not come back.
        """
        state = self.reader.state
        # Another preemptor on the same candidate may have taken this plan's devices, and left its own victims'.
        ended = departed_for(self.reader, (member.item for member in plan.placed))
        if ended is None:
            return None
        # An item that has only lost its reservation has not ended, but Berth is about to free its claims.
        expected = (state.items.get(item.uid) for item in (*plan.items, *plan.awaited))
        return ended.union(item.uid for item in expected if item is not None and is_waiting(item))

    def _still_waiting(self, plan: Preemption) -> list[Placed]:
        """Return the placements of the members that are neither assigned nor reserved, with their current versions."""
        state = self.reader.state
        items = (state.items.get(member.item.uid) for member in plan.placed)
        return [
            Placed(item, member.candidate)
            for item, member in zip(items, plan.placed, strict=True)
            if item is not None and is_waiting(item) and item.uid not in state.reserved
        ]

    async def _has_same_needs(self, then: ReadyTree, plan: Preemption, pause: Pause) -> bool:
        """Whether the tree's groups are unchanged, and the plan's members bring each as close to its minimum as before.

        `then` is the tree as it was when the plan was made.
        """
        placed = {member.item.uid for member in plan.placed}
        # If several gang runs overlap in the tree, assemble it again for the run that the plan places.
        members = (uid for run in then.runs for uid in run)
        of_run = next((uid for uid in members if uid in placed), "")
        now = await Trees(self.reader).assembled_in_steps(then.objects[then.tree.uid], pause, of_run)
        if not isinstance(now, ReadyTree) or _specs(now) != _specs(then):
            return False

        # Counts, by PodGroup UID, the members that would still be missing once the plan's members are placed.
        def lacking(ready: ReadyTree) -> Counter[str]:
            return Counter(
                {
                    leaf.uid: leaf.needed - sum(item.uid in placed for item in leaf.pending)
                    for leaf in leaves(ready.tree)
                }
            )

        # Unary plus and the subtraction of Counters both drop the entries that are not positive.
        newly_lacking = +lacking(now) - +lacking(then)
        return not newly_lacking

    def _changed_member(self, plan: Preemption) -> str:
        """Return why a member no longer wants its planned place, or ""."""
        state = self.reader.state
        for member in plan.placed:
            item = state.items.get(member.item.uid)
            if item is None or (item.spec, item.labels) != (member.item.spec, member.item.labels):
                return f"{member.item.title} has changed or is gone"
            if is_doomed(item, state):
                return f"the namespace of {item.title} is terminating"
            # A member may be reserved or assigned already, but only where the plan has it.
            placed_on = seat_of(state, item)
            if placed_on is None:
                is_as_planned = is_waiting(item)
            else:
                is_as_planned = placed_on == member.candidate and not item.terminating
            if not is_as_planned:
                return f"{member.item.title} no longer waits"
        return ""

    def _changed_victim(self, plan: Preemption, *, is_begun: bool) -> str:
        is_same = all(self._is_same(unit, plan.priority, is_begun=is_begun) for unit in plan.victims)
        return "" if is_same else "a victim has changed"

    def _is_same(self, unit: Unit, priority: int, *, is_begun: bool) -> bool:
        """Whether a victim unit may still be evicted as chosen: same items, same candidates, and a lower priority."""
        state = self.reader.state
        for chosen in unit.items:
            item = state.items.get(chosen.uid)
            if item is None or not item.holds_capacity or item.terminating:
                if is_begun:
                    continue  # this preemption may have removed it
                return False
            root = disruption_root(state, item)
            has_other_unit = (root and root.uid) != (unit.group and unit.group.uid)
            if has_other_unit or item.assigned_name != chosen.assigned_name:
                return False
            if state.groups.priority_of(item) >= priority or not self.reader.kind(item).eligibility.can_evict(item):
                return False
        if unit.group is None:
            return True
        # A member that has joined the group since would survive, and the group must go whole.
        others = {member.uid for member in running_members(state, unit.group)} - {item.uid for item in unit.items}
        return all(map(self.departures.is_leaving, others))

    def _exceeded_budget(self, plan: Preemption) -> str:
        """With `hardBudgets`, return an objection if the evictions would now exceed a budget. Otherwise return ""."""
        if not self.hard_budgets:
            return ""
        state = self.reader.state
        units = Units(state, plan.priority, VictimRules())
        # A victim that has become ready since, or a new budget, counts too.
        charged = Counter(key for item in plan.items for key in units.budgets_of(state.items[item.uid]))
        is_exceeded = any(count > units.allowed[key] for key, count in charged.items())
        return "a PodDisruptionBudget no longer allows the evictions" if is_exceeded else ""


def _specs(ready: ReadyTree) -> object:
    """Return a tree's groups without their resourceVersions, for comparison."""
    return {uid: replace(group, version=0) for uid, group in ready.objects.items()}
