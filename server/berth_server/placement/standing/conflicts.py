"""Decides who gets a place that a standing reservation wants too. docs/reference/queue.md has the table.

- A caller's reservation counts as a placed item, so it needs no rule.
- A nomination keeps its place, whatever its priority. No reservation is made or moved there: see `promised_to_others`.
  But a reservation that was there first stays, so a new leader may make it again there: see `nominees_that_pass`.
- A gang below its minimum may take the places that it lacks, and the reservation keeps the rest: see `_gives_way`.

Suppose that a member of a running gang fails, and a younger Pod takes its place. The replacement would then take
capacity from the standing reservation of a waiting gang. To prevent that, the vacated place is kept for the running
gang until a replacement is bound, and for at most `reserveAfter`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Final

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.groups.model.assembly import ReadyTree, members_below
from berth_server.groups.model.boost import boost_of
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.relatives import leaf_of_member, topmost_group_of
from berth_server.groups.model.seats import counted_seat
from berth_server.groups.model.tree import replacements_in, seats
from berth_server.kinds.pod.model.neighbours import is_autoscaled
from berth_server.kinds.pod.preemption import blocking_keys
from berth_server.objects.candidate import NODES
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.usable_candidates import uses_dra
from berth_server.placement.standing.limit_scope import LimitScope
from berth_server.placement.standing.planner import StandingPlan
from berth_server.placement.standing.progress import StandingProgress
from berth_server.placement.standing.recipients import Recipient
from berth_server.queue.entry import GroupBoost, QueueEntry
from berth_server.state.kept_places import StandingReservation

_VACATED: Final = "/vacated"
"""Appended to a gang's UID for the record of its vacated places, as a standing reservation may have the plain UID."""


class StandingConflicts:
    """Follows the gangs that are below their minimum while capacity is kept for other work."""

    def __init__(self, context: ContextParts, progress_of: Callable[[str], StandingProgress | None]) -> None:
        self._progress_of = progress_of
        self._reader = context.reader
        self._state = context.state
        self._kept_places = context.state.kept_places
        self._queue = context.queue
        self._ingest = context.ingest
        self._minimums: dict[str, int] = {}
        """By the UID of each group: its minimum when its tree was last complete."""
        self._grown: set[str] = set()
        """The UIDs of the trees that are below a minimum which they have raised."""
        self._lost: dict[str, list[Item]] = {}
        """By the UID of a tree: the members that have left their Nodes since `keep_vacated`."""
        context.ingest.subscribe(self._updated)

    def promised_to_others(self, recipient: Recipient) -> frozenset[str]:
        """Return the UIDs of the Nodes that are nominated, or kept for a gang below its minimum."""
        uid = recipient.entry.uid
        others = self._kept_places.nominees() - {member.uid for member in recipient.members} - recipient.passed_by
        nominees = (item for item in map(self._state.items.__getitem__, others) if item.nominated)
        ours = (item for item in nominees if self._reader.kind(item).eligibility.is_ours(item))
        nodes = filter(None, (self._state.candidate_named(item.pool, item.nominated) for item in ours))
        promised = {node.uid for node in nodes}
        for other in self._kept_places.standings_in(NODES):
            is_for_gang = other.is_vacated or self.lacks_lost_members(other.uid)
            if is_for_gang and other.uid.removesuffix(_VACATED) != uid and other.blocks(recipient.entry.priority):
                promised.update(other.kept)
        return frozenset(promised)

    def nominees_that_pass(self, recipient: Recipient) -> frozenset[str]:
        """Return the UIDs of the nominated items that will end, and that the recipient's reservation cannot block."""
        nominees = map(self._state.items.__getitem__, self._kept_places.nominees())
        priority_of = self._state.groups.priority_of
        passing = (item for item in nominees if item.job_slot or priority_of(item) > recipient.entry.priority)
        return frozenset(item.uid for item in passing if item.ends_by_itself)

    def allows(self, recipient: Recipient, plan: StandingPlan | None, *, only_steers: bool = False) -> bool:
        """Whether a reservation may get this plan. A preemption may have begun during the planning."""
        if only_steers or plan is None:
            return True
        old = self._kept_places.standing(recipient.entry.uid)
        kept = old.kept if old and not old.only_steers else {}
        return all(plan.kept[uid] == kept.get(uid) for uid in self.promised_to_others(recipient) & plan.kept.keys())

    def lacks_lost_members(self, uid: str) -> bool:
        """Whether an entry is a gang that is placed below its minimum, and not because it has raised that."""
        entry = self._queue.entry(uid)
        return entry is not None and entry.boost is not GroupBoost.NONE and uid not in self._grown

    def ranked(self, entry: QueueEntry) -> QueueEntry:
        """Return a tree's entry with the boost and the arrival by which its own reservation is ordered.

        A tree that grows or restarts counts from the arrival of its waiting members. With the age of the tree, it would
        go first and take the capacity that was kept for others.
        """
        members = self._members_of(entry.uid)
        if self.lacks_lost_members(entry.uid):
            return entry if self._is_half_bound(entry.uid) else replace(entry, boost=GroupBoost.DEGRADED)
        arrival = min((item.arrival for item in members if is_waiting(item)), default=entry.arrival)
        of_equals = (each for each in self._kept_places.standings_in(entry.pool) if each.priority == entry.priority)
        is_running = any(item.uses_capacity and not item.terminating for item in members)
        if is_running or any(each.created_at <= arrival for each in of_equals):
            return replace(entry, boost=GroupBoost.NONE, arrival=max(arrival, entry.arrival))
        return entry

    # --- replacements -----------------------------------------------------------------------------------------------

    async def check(self, pause: Pause) -> None:
        """Decide again which gangs may use kept capacity, and release the vacated places that are no longer needed.

        Deciding at each attempt is not enough: reservations move, and a gang that is left to a caller gets no attempt.
        """
        self._note_growth()
        entries = filter(None, map(self._queue.entry, self._minimums))
        passing = {uid for standing in self._kept_places.standings for uid in standing.gives_way_to}
        for uid in sorted(passing.union(entry.uid for entry in entries if entry.boost is not GroupBoost.NONE)):
            root = self._state.groups.get(uid)
            ready = root and await Trees(self._reader).assembled_in_steps(root, pause)
            self._give_way(uid, ready if isinstance(ready, ReadyTree) else None)
        for uid in [each.uid.removesuffix(_VACATED) for each in self._kept_places.standings if each.is_vacated]:
            root = self._state.groups.get(uid)
            if root is None or not self._is_below_minimum(root):
                self._release_vacated(uid)  # for example, all members terminate for a restart

    def make_way_for(self, ready: ReadyTree) -> bool:
        """Let a gang that has found no place use kept capacity. Return whether it may now use more than before."""
        if seats(ready.tree):
            self._note_growth()
        return self._give_way(ready.tree.uid, ready)

    def _give_way(self, uid: str, ready: ReadyTree | None) -> bool:
        needed = replacements_in(ready.tree, LimitScope(self._reader).of_entry) if ready else None
        has_more = False
        for standing in self._kept_places.standings:
            members = needed if needed and self._gives_way(standing, uid) else frozenset()
            before = standing.gives_way_to.get(uid, frozenset())
            if ready and ready.executions:
                members |= before & set(
                    chain.from_iterable(ready.executions)
                )  # each Job of the group is tried by itself
            if members != before:
                gangs = {gang: each for gang, each in {**standing.gives_way_to, uid: members}.items() if each}
                self._state.put_related(replace(standing, gives_way_to=gangs).related)
                has_more |= not members <= before
        if has_more:
            self._queue.activate(uid, self._reader.clock.monotonic(), reset=True)
            self._ingest.flush_events()
        return has_more

    def _gives_way(self, standing: StandingReservation, uid: str) -> bool:
        gang = self._queue.entry(uid)
        if gang is None or standing.is_vacated or standing.uid == uid:
            return False
        if not standing.blocks(gang.priority) or set(standing.pools).isdisjoint(gang.all_pools):
            return False
        goes_first = self.lacks_lost_members(uid) and (standing.priority == gang.priority or self._is_half_bound(uid))
        if goes_first and not any(self._frees_other_place(member, standing) for member in self._members_of(uid)):
            return True
        return self._waits_for(standing, list(self._placed_members(uid)))

    def _is_half_bound(self, uid: str) -> bool:
        """Whether no placed member has started. Such a gang has won its places, and its binds were interrupted."""
        return all(
            self._reader.kind(each.item).eligibility.is_unstarted(each.item) for each in self._placed_members(uid)
        )

    def _frees_other_place(self, member: Item, standing: StandingReservation) -> bool:
        """Whether a member is in its grace period, on a Node that its replacement can have at no cost to others."""
        node = self._state.candidate_named(member.pool, member.assigned_name) if member.uses_capacity else None
        if node is None or (member.gone_by or 0) <= self._reader.clock.wall() or node.uid in standing.kept:
            return False
        return not self._kept_places.nominees_on(node) and node.uid in LimitScope(self._reader).of_items([member])

    def _members_of(self, uid: str) -> list[Item]:
        root = self._state.groups.get(uid)
        return [self._state.items[member] for member in members_below(self._state, root)] if root else []

    def _placed_members(self, uid: str) -> Iterator[Placed]:
        return (Placed(item, seat) for item in self._members_of(uid) if (seat := counted_seat(self._state, item)))

    def _waits_for(self, standing: StandingReservation, placed: list[Placed]) -> bool:
        """Whether the recipient cannot start on its planned candidates before one of these items has ended."""
        planned = standing.kept.keys() & self._state.candidates.keys()
        uids = {member.item.uid for member in placed}
        for uid in planned.intersection(member.candidate for member in placed):
            staying = (item for item in self._state.items_placed_on(uid) if item.uid in uids or not item.ends_by_itself)
            needed = sum((Counter(dict(item.requests)) for item in staying), Counter(dict(standing.kept[uid])))
            if any(needed[name] > amount for name, amount in (self._state.candidates[uid].capacity or {}).items()):
                return True
        return self._is_blocked_by(self._progress_of(standing.uid), planned, placed)

    def _is_blocked_by(self, progress: StandingProgress | None, planned: set[str], placed: list[Placed]) -> bool:
        """Whether a `placed` member keeps the recipient off its `planned` candidates by more than its requests.

        Devices and host ports block on the same candidate, and anti-affinity blocks in a whole topology domain.
        """
        if progress is None or progress.plan.is_blocker is None:
            return False
        blockers = [member for member in placed if progress.plan.is_blocker(member.item)]
        taken = {member.candidate for member in blockers}
        examples = [alike[0] for alike in classify_by_spec([each.item for each in progress.plan.members])]
        keys = {key for member in blockers for example in examples for key in blocking_keys(member.item, example)}
        return not taken.isdisjoint(planned) or not self._domains(taken, keys).isdisjoint(self._domains(planned, keys))

    def _domains(self, uids: Iterable[str], keys: set[str]) -> set[tuple[str, str]]:
        labels = (self._state.candidates[uid].labels or {} for uid in uids)
        return {(key, each[key]) for each in labels for key in keys & each.keys()}

    def _note_growth(self) -> None:
        """Find the trees that are below their minimum because they have raised it, so that they count as new work.

        A gang that raises its minimum again and again would otherwise take each Node that was freed for another.
        """
        minimums = {}
        self._grown.clear()
        for group in self._state.groups:
            minimums[group.uid] = group.minimum
            if group.minimum > self._minimums.get(group.uid, group.minimum):
                root = topmost_group_of(self._state, group)
                if self._is_below_minimum(root):
                    minimums[group.uid] = self._minimums[group.uid]
                    self._grown.add(root.uid)
        self._minimums = minimums

    def _is_below_minimum(self, root: Group) -> bool:
        return boost_of(self._state, self._reader.kinds, root) is not GroupBoost.NONE

    # --- vacated places ---------------------------------------------------------------------------------------------

    def _updated(self, change: Update) -> None:
        member = change.before
        if member is None or not member.group or member.pool != NODES or not self._kept_places.standings:
            return
        is_placed = change.after is not None and change.after.uses_capacity
        if is_placed != member.uses_capacity and (leaf := leaf_of_member(self._state, member)):
            uid = topmost_group_of(self._state, leaf).uid
            if not is_placed and self._reader.kind(member).eligibility.is_ours(member):
                self._lost.setdefault(uid, []).append(member)
            if self._kept_places.standing(uid + _VACATED) and (is_placed or not any(self._placed_members(uid))):
                self._release_vacated(uid)  # the replacements have their places, or the whole gang has ended

    def keep_vacated(self, seconds: float, *, has_autoscaler: bool | None) -> None:
        """Keep the places of lost members for their gangs, where a reservation would have to give way otherwise."""
        while self._lost:
            uid, members = self._lost.popitem()
            root = self._state.groups.get(uid)
            if root is None or not self._is_below_minimum(root):
                self._release_vacated(uid)
            else:
                for member in members:
                    self._keep_place_of(member, root, seconds, has_autoscaler=bool(has_autoscaler))
            self._ingest.flush_events()

    def _keep_place_of(self, member: Item, root: Group, seconds: float, *, has_autoscaler: bool) -> None:
        node = self._state.candidate_named(NODES, member.assigned_name)
        others = [each for each in self._kept_places.standings_in(NODES) if not each.is_vacated]
        if node is None or not any(each.priority == root.priority for each in others):
            return
        is_taken = self._kept_places.nominees_on(node) or any(node.uid in each.kept for each in others)
        # A place with DRA devices cannot be kept, because that needs the claim of a replacement that has yet to come.
        if is_taken or is_autoscaled(node, has_autoscaler=has_autoscaler) or uses_dra(self._reader.new_cycle(member)):
            return
        old = self._kept_places.standing(root.uid + _VACATED) or self._nothing_vacated(root)
        amounts = Counter(dict(member.requests)) + Counter(dict(old.kept.get(node.uid, ())))
        kept = {**old.kept, node.uid: tuple(sorted(amounts.items()))}
        new = replace(old, kept=kept, assignments=(*old.assignments, (member.uid, node.uid)))
        self._ingest.put_own(new.related, None if old.kept else seconds)

    def _nothing_vacated(self, root: Group) -> StandingReservation:
        """Return an empty record of a gang's vacated places.

        The record is the last of its priority, so that it keeps no recipient of that priority from starting.
        """
        uid = root.uid + _VACATED
        order = QueueEntry(uid, NODES, root.priority, root.arrival).last_of_its_priority().order
        now = self._reader.clock.wall()
        return StandingReservation(
            uid, root.kind, root.namespace, root.name, root.priority, order, (NODES,), frozenset(), {}, now
        )

    def _release_vacated(self, uid: str) -> None:
        if vacated := self._kept_places.standing(uid + _VACATED):
            self._state.remove_related(vacated.related.key)
