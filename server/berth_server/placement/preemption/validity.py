"""Checks that a plan of preemption still holds: its victims may be evicted, and the preemptor then fits.

The cluster changes while a plan is made and carried out. For example, a victim ends by itself, the preemptor is
deleted, or another Pod takes its place. `Validator` has a check for each stage of a preemption:

1. `objection` runs when the plan is adopted, before the victims are marked, and before they are removed. It checks the
   needs of the preemptor's groups, the fit, the members, the victims and their budgets.
2. `why_place_is_lost` runs while the preemptor waits for its victims to go. It checks only the fit.
3. `awaits_only_release` runs when they have gone, but the preemptor still does not fit. Their devices or volumes may
   not be released yet.

The first two return a reason in words, or "" if all is well.

A *unit* is a set of victims that can only go together: one Pod, or a gang that is evicted whole.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from berth_server.framework.extension_points import PluginError
from berth_server.framework.recheck import recheck
from berth_server.groups.algorithm.context import Pause, chunks
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.seats import seat_of
from berth_server.groups.model.tree import leaves
from berth_server.kinds.pod.preemption import is_doomed, released_soon
from berth_server.objects.eligibility import Ineligible
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.related import RelatedKey
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.post_filter import pending_of
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.departures import Departures
from berth_server.placement.preemption.marks import running_members
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit, Units, VictimRules, disruption_root
from berth_server.state.reservation_records import Reservation, State
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial
from berth_server.state.view_sources import Departed


class Validator(Frozen):
    """Compares plans with the current state. Changes nothing.

    A plan has three sets of items. The members (`placed`) get a place. The victims are evicted: `victims` has them as
    units, and `items` one by one. The `awaited` items free capacity without an eviction.

    Besides victims, reservations can be in a plan's way. Those yield: they end, and nobody is evicted. But revoking the
    reservation of a caller needs the same checks as an eviction.
    """

    reader: Reader
    departures: Departures
    reservations: Reservations
    hard_budgets: bool

    def uids_assumed_gone(self, preemptor: Item | ReadyTree, plan: Preemption) -> set[str]:
        """Return the UIDs of the items to remove from a trial before the plan's placement is checked.

        Those are the victims, the items that are leaving or giving way, and the preemptor's own waiting members, whose
        nominations must not count against them.
        """
        state = self.reader.state
        # Another preemptor may have been nominated to the same candidates since, together with victims of its own.
        gone = set(self.departures.on(member.candidate for member in plan.placed))
        gone.update(item.uid for item in plan.awaited if self.departures.is_leaving(item.uid))
        gone.update(reservation.item.uid for reservation in self.yielding_reservations(plan))
        gone.update(item.uid for item in plan.items)
        for member in pending_of(preemptor):
            if member.uid not in state.reserved and is_waiting(state.items.get(member.uid)):
                gone.add(member.uid)
        return gone

    def yielding_reservations(self, plan: Preemption) -> list[Reservation]:
        """Return the reservations that must give way to a plan: those of callers, and those that wait for claims.

        The plan lists their items in `awaited`, beside those that are terminating or are the victims of another plan.
        """
        reservations = []
        for item in plan.awaited:
            if item.assigned or self.departures.is_leaving(item.uid):
                continue
            reservation = self.reservations.of_item(item.uid)
            if reservation is None:
                continue
            is_lasting = reservation.is_callers or reservation.state is State.PRE_BINDING
            # A reservation is revocable only while no bind has been sent for its item or its tree.
            if is_lasting and self.reservations.is_revocable(reservation):
                reservations.append(reservation)
        return reservations

    def revoked_reservations(self, plan: Preemption) -> list[Reservation]:
        """Return the `yielding_reservations` that belong to callers. They get every check that protects a victim."""
        return [held for held in self.yielding_reservations(plan) if held.is_callers]

    async def objection(
        self,
        preemptor: Item | ReadyTree,
        plan: Preemption,
        profile: str,
        pause: Pause,
        *,
        may_have_evicted: bool = False,
    ) -> str:
        """Return why the plan must not be carried out, or "" if it holds.

        Until the preemption `may_have_evicted`, it is also an objection that a cheaper plan may exist by now: the
        members fit although the victims stay, or a victim has left by itself.
        """
        if isinstance(preemptor, ReadyTree) and not await self._has_same_needs(preemptor, plan, pause):
            return "the group has changed"

        unseated = self._unseated_members(plan)
        gone = self.uids_assumed_gone(preemptor, plan)
        victims = {item.uid for item in plan.items}
        victims.update(reservation.item.uid for reservation in self.revoked_reservations(plan))
        if victims and not may_have_evicted:
            others_gone = gone - victims
            fits_if_victims_stay = not await misfit(self.reader, profile, unseated, others_gone, pause, plan.departed)
            if fits_if_victims_stay:
                return "the victims are no longer in the way"
        misfit_without_victims = await misfit(self.reader, profile, unseated, gone, pause, plan.departed)
        if misfit_without_victims:
            return misfit_without_victims

        # Nothing below pauses, so these results are still true when the caller acts.
        return self._member_objection(plan) or self.victim_objection(plan, may_have_evicted=may_have_evicted)

    def _unseated_members(self, plan: Preemption) -> list[Placed]:
        """Return the members that are neither assigned nor reserved, in the versions that were planned.

        Unlike `_still_waiting`, this keeps a member that is gone or terminating, which `_member_objection` reports.
        """
        state = self.reader.state
        unseated = []
        for member in plan.placed:
            current = state.items.get(member.item.uid, member.item)
            if seat_of(state, current) is None:
                unseated.append(member)
        return unseated

    def victim_objection(self, plan: Preemption, *, may_have_evicted: bool = False) -> str:
        """Return why the plan's victims may no longer be evicted, or ""."""
        for unit in plan.victims:
            if not self._is_still_evictable(unit, plan.priority, may_have_evicted=may_have_evicted):
                return "a victim has changed"
        if self.hard_budgets and not may_have_evicted and self._exceeds_budget(plan):
            return "a PodDisruptionBudget no longer allows the evictions"
        return ""

    async def why_place_is_lost(
        self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, pause: Pause, without: Iterable[str] = ()
    ) -> str:
        """Return why the waiting members will not fit once their victims and the items `without` are gone, or ""."""
        waiting = self._still_waiting(plan)
        gone = self._uids_still_expected_to_go(preemptor, plan)
        gone.update(without)
        why = await misfit(self.reader, profile, waiting, gone, pause)
        if not why:
            return ""
        # Only now allow for devices and volumes that will be released, because that reads all claims of the cluster.
        departed = self._expected_releases(plan)
        if departed is None:
            return why
        return await misfit(self.reader, profile, waiting, gone, pause, departed)

    async def awaits_only_release(
        self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, pause: Pause
    ) -> bool:
        """Whether the members are kept out only by what victims release after they have gone, such as devices.

        The members are checked together, because the first ones may fit while the last one still waits.
        """
        waiting = self._still_waiting(plan)
        gone = self._uids_still_expected_to_go(preemptor, plan)
        fits_without_release = not await misfit(self.reader, profile, waiting, gone, pause)
        if fits_without_release:
            return False
        return not await misfit(self.reader, profile, waiting, gone, pause, self._expected_releases(plan))

    def _uids_still_expected_to_go(self, preemptor: Item | ReadyTree, plan: Preemption) -> set[str]:
        """Return `uids_assumed_gone` without the stuck items, which have outlasted their grace period."""
        return self.uids_assumed_gone(preemptor, plan) - self.departures.stuck

    def _expected_releases(self, plan: Preemption) -> Departed:
        """Return the UIDs of the items whose devices and volumes are freed soon, or None if no member needs any.

        `plan.departed` has them as of the planning. Some of the victims may have gone since.

        A controller frees a victim's devices a while after the victim has gone. Only those devices are worth waiting
        for: one that a higher priority has taken meanwhile does not come back.
        """
        state = self.reader.state
        # All ended items count, not only this plan's victims: another preemptor on the same candidate may have taken
        # the devices that this plan has freed, and left those of its own victims.
        ended = departed_for(self.reader, (member.item for member in plan.placed))
        if ended is None:
            return None
        # An item that has only lost its reservation waits again. It has not ended, but Berth will free its claims.
        displaced = (state.items.get(item.uid) for item in (*plan.items, *plan.awaited))
        return ended.union(item.uid for item in displaced if item is not None and is_waiting(item))

    def _still_waiting(self, plan: Preemption) -> list[Placed]:
        """Return the placements of the members that are neither assigned nor reserved, with their current versions."""
        state = self.reader.state
        waiting = []
        for member in plan.placed:
            item = state.items.get(member.item.uid)
            if item is not None and is_waiting(item) and item.uid not in state.reserved:
                waiting.append(Placed(item, member.candidate))
        return waiting

    async def _has_same_needs(self, planned_tree: ReadyTree, plan: Preemption, pause: Pause) -> bool:
        """Whether the tree's groups are unchanged, and the plan brings each as close to its minimum as it did."""
        placed_uids = {member.item.uid for member in plan.placed}
        root = planned_tree.objects[planned_tree.tree.uid]
        # If several gang executions overlap in the tree, assemble it again for the one that the plan places.
        member_of_run = _first_placed_in_runs(planned_tree, placed_uids)
        current_tree = await Trees(self.reader).assembled_in_steps(root, pause, member_of_run)
        if not isinstance(current_tree, ReadyTree):
            return False
        if _groups_without_versions(current_tree) != _groups_without_versions(planned_tree):
            return False

        missing_before = _missing_members(planned_tree, placed_uids)
        missing_now = _missing_members(current_tree, placed_uids)
        return all(count <= missing_before.get(group_uid, 0) for group_uid, count in missing_now.items())

    def _member_objection(self, plan: Preemption) -> str:
        """Return why a member no longer wants its planned place, or ""."""
        state = self.reader.state
        for member in plan.placed:
            item = state.items.get(member.item.uid)
            if item is None or (item.spec, item.labels) != (member.item.spec, member.item.labels):
                return f"{member.item.title} has changed or is gone"
            if is_doomed(item, state):
                return f"the namespace of {item.title} is terminating"
            if not self._still_wants(item, member.candidate):
                return f"{member.item.title} no longer waits"
        return ""

    def _still_wants(self, member: Item, planned_candidate: str) -> bool:
        """Whether a member still waits, or is already reserved or assigned where the plan has it."""
        candidate = seat_of(self.reader.state, member)
        if candidate is None:
            return is_waiting(member)
        return candidate == planned_candidate and not member.terminating

    def _is_still_evictable(self, unit: Unit, preemptor_priority: int, *, may_have_evicted: bool) -> bool:
        """Whether a victim unit may still be evicted as chosen: same items, same candidates, and a lower priority."""
        state = self.reader.state
        for chosen, candidate in zip(unit.items, unit.candidates, strict=True):
            current = state.items.get(chosen.uid)
            if current is None or seat_of(state, current) is None or current.terminating:
                if may_have_evicted:
                    continue  # this preemption may have removed it
                return False
            if chosen.assigned:
                has_moved = current.assigned_name != chosen.assigned_name
            else:
                has_moved = seat_of(state, current) != candidate
            if has_moved or not self._is_same_victim(current, unit, preemptor_priority):
                return False
        return not self._has_new_member(unit)

    def _is_same_victim(self, current: Item, unit: Unit, preemptor_priority: int) -> bool:
        """Whether the `current` version of a victim is as evictable as the version that was chosen."""
        state = self.reader.state
        if _uid_of(disruption_root(state, current)) != _uid_of(unit.group):
            return False  # it belongs to another unit now
        if state.groups.priority_of(current) >= preemptor_priority:
            return False
        return self.reader.kind(current).eligibility.can_evict(current)

    def _has_new_member(self, unit: Unit) -> bool:
        """Whether a member has joined a victim group since. It would survive, although the group must go whole."""
        if unit.group is None:
            return False
        chosen_uids = {item.uid for item in unit.items}
        for member in running_members(self.reader.state, unit.group):
            if member.uid not in chosen_uids and not self.departures.is_leaving(member.uid):
                return True
        return False

    def _exceeds_budget(self, plan: Preemption) -> bool:
        """Whether the evictions would exceed a budget now. A victim may have become ready, or a budget may be new."""
        state = self.reader.state
        budgets = Units(state, plan.priority, VictimRules()).budgets
        evictions = Counter[RelatedKey]()
        for victim in plan.items:
            evictions.update(budgets.covering(state.items[victim.uid]))
        return any(count > budgets.allowed[key] for key, count in evictions.items())


def _first_placed_in_runs(ready: ReadyTree, placed_uids: set[str]) -> str:
    """Return the UID of the first member of the tree's gang executions that is placed, or "" if there is none."""
    for run in ready.executions:
        for uid in run:
            if uid in placed_uids:
                return uid
    return ""


def _missing_members(ready: ReadyTree, placed_uids: set[str]) -> dict[str, int]:
    """Count, by PodGroup UID, the members that a minimum would still lack once these members are placed."""
    missing = {}
    for leaf in leaves(ready.tree):
        placed = sum(1 for item in leaf.pending if item.uid in placed_uids)
        missing[leaf.uid] = max(leaf.needed - placed, 0)
    return missing


def _groups_without_versions(ready: ReadyTree) -> dict[str, Group]:
    """Return a tree's groups without their resourceVersions, for comparison."""
    return {uid: replace(group, version=0) for uid, group in ready.objects.items()}


def _uid_of(group: Group | None) -> str | None:
    return None if group is None else group.uid


async def misfit(
    reader: Reader,
    profile: str,
    placed: Sequence[Placed],
    gone: Iterable[str],
    pause: Pause,
    departed: Departed = None,
) -> str:
    """Describe the first member that a filter rejects once the items with the UIDs `gone` are gone, or return "".

    Removing an item frees its requests at once, but not its devices and volumes: controllers release those a while
    after the item has ended. A check can either take them as they are now, or assume the release. The argument
    `departed` says which. None assumes no release, and a set has the UIDs of the ended items whose devices and volumes
    count as released.
    """
    trial = Trial(reader.state, departed=departed)
    for chunk in chunks(list(gone)):
        await pause()
        for uid in chunk:
            trial.remove(uid)
    for member in placed:
        await pause()
        try:
            rejection = _try_to_place(reader, profile, member, trial)
        except PluginError as error:
            return str(error)
        if rejection:
            return rejection
    return ""


def _try_to_place(reader: Reader, profile: str, member: Placed, trial: Trial) -> str:
    """Place a member in the trial and return "", or return why the filters reject it."""
    cycle = reader.new_cycle(member.item, profile, trial)
    rejection = recheck(reader.kind(member.item), cycle, member.candidate)
    if isinstance(rejection, Ineligible):
        return f"{member.item.title} has constraints that are {rejection.detail}"
    if rejection is not None:
        return f"{member.item.title} no longer fits where it was to go"
    row = cycle.view.columns.row_of_uid[member.candidate]
    trial.place(member.item, member.candidate, cycle.reserve(row))
    return ""


def departed_for(reader: Reader, members: Iterable[Item]) -> Departed:
    """Return the UIDs of the ended items whose devices and volumes a plan for these members may treat as released.

    Even an empty set assumes that unused volumes get detached. Return None, which assumes no release, if the members
    need neither devices nor volumes.
    """
    member_by_template = {item.template: item for item in members}
    released = [released_soon(item, reader.state) for item in member_by_template.values()]
    uid_sets = [uids for uids in released if uids is not None]
    if not uid_sets:
        return None
    return frozenset[str]().union(*uid_sets)
