"""Decides who gets a place that a standing reservation wants too. docs/design/queue.md has the table.

- A caller's reservation counts as a placed item, so it needs no rule.
- A nomination keeps its place, whatever its priority. No reservation is made or moved there: see `promised_to_others`.
- A gang below its minimum may take the places that it lacks, and the reservation keeps the rest: see `_gives_way`.

The waiting gang would pay for each failure if a younger Pod could take the failed member's place. So that *vacated*
place is kept until the replacement is tried, for at most `reserveAfter`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Final

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.groups.model.assembly import ReadyTree, members_below
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.rank import rank_of
from berth_server.groups.model.relatives import leaf_of_member, top_of
from berth_server.groups.model.seats import counted_seat
from berth_server.groups.model.tree import Tree, leaves, seats
from berth_server.kinds.pod.model.neighbours import is_autoscaled
from berth_server.kinds.pod.model.node import NODES
from berth_server.kinds.pod.preemption import blocking_keys
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.reach import uses_dra
from berth_server.placement.standing.planner import StandingPlan
from berth_server.placement.standing.progress import StandingProgress
from berth_server.placement.standing.recipients import Recipient, needed_members
from berth_server.queue.entry import QueueEntry, Rank
from berth_server.state.kept_places import Standing

_VACATED: Final = "/vacated"
"""Follows a gang's UID in the record of its vacated places. The gang may have a standing reservation too."""


class ContestedPlaces:
    """Follows the gangs that are below their minimum while room is kept for other work."""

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
        others = self._kept_places.nominees() - {member.uid for member in recipient.members}
        nominees = (item for item in map(self._state.items.__getitem__, others) if item.nominated)
        ours = (item for item in nominees if self._reader.kind(item).eligibility.is_ours(item))
        nodes = filter(None, (self._state.candidate_named(item.pool, item.nominated) for item in ours))
        promised = {node.uid for node in nodes}
        for other in self._kept_places.standings_in(NODES):
            is_for_gang = other.is_vacated or self.is_broken(other.uid)
            if is_for_gang and other.uid != uid and other.blocks(recipient.entry.priority):
                promised.update(other.kept)
        return frozenset(promised)

    def allows(self, recipient: Recipient, plan: StandingPlan | None, *, is_soft: bool = False) -> bool:
        """Whether a reservation may get this plan. A preemption may have begun during the planning."""
        if is_soft or plan is None:
            return True
        old = self._kept_places.standing(recipient.entry.uid)
        kept = old.kept if old and not old.is_soft else {}
        return all(plan.kept[uid] == kept.get(uid) for uid in self.promised_to_others(recipient) & plan.kept.keys())

    def is_broken(self, uid: str) -> bool:
        """Whether an entry is a gang that is placed below its minimum, and not because it has grown."""
        entry = self._queue.entry(uid)
        return entry is not None and entry.rank is not Rank.FRESH and uid not in self._grown

    def as_new_if_growing(self, entry: QueueEntry) -> QueueEntry:
        """Rank the further members of a running tree as new work. By its age, the tree would pass all that wait."""
        root = self._state.groups.get(entry.uid)
        members = [self._state.items[uid] for uid in members_below(self._state, root)] if root else []
        if self.is_broken(entry.uid) or not any(item.uses_capacity and not item.terminating for item in members):
            return entry
        arrival = min((item.arrival for item in members if is_waiting(item)), default=entry.arrival)
        return replace(entry, rank=Rank.FRESH, arrival=arrival)

    # --- replacements -----------------------------------------------------------------------------------------------

    async def check(self, pause: Pause) -> None:
        """Decide again for all gangs, because plans move, and a gang that is left to a caller gets no attempt."""
        self._note_growth()
        entries = filter(None, map(self._queue.entry, self._minimums))
        passing = {uid for standing in self._kept_places.standings for uid in standing.gives_way_to}
        for uid in sorted(passing.union(entry.uid for entry in entries if entry.rank is not Rank.FRESH)):
            root = self._state.groups.get(uid)
            ready = root and await Trees(self._reader).assembled_in_steps(root, pause)
            if isinstance(ready, ReadyTree):
                self.release_vacated(uid)
            self._give_way(uid, ready if isinstance(ready, ReadyTree) else None)
        for vacated in (each for each in self._kept_places.standings if each.is_vacated):
            self._lost.setdefault(vacated.uid.removesuffix(_VACATED), [])  # its gang may need it no longer

    def make_way_for(self, ready: ReadyTree) -> bool:
        """Let a gang that has found no place use kept room. Return whether it may now use more than before."""
        if seats(ready.tree):
            self._note_growth()
        return self._give_way(ready.tree.uid, ready)

    def _give_way(self, uid: str, ready: ReadyTree | None) -> bool:
        needed = _replacements_in(ready.tree) if ready else None
        has_more = False
        for standing in self._kept_places.standings:
            members = needed if needed and self._gives_way(standing, uid) else frozenset()
            before = standing.gives_way_to.get(uid, frozenset())
            if ready and ready.runs:
                members |= before & set(chain.from_iterable(ready.runs))  # each Job of the group is tried by itself
            if members != before:
                gangs = {gang: each for gang, each in {**standing.gives_way_to, uid: members}.items() if each}
                self._state.put_related(replace(standing, gives_way_to=gangs).related)
                has_more |= not members <= before
        if has_more:
            self._queue.activate(uid, self._reader.clock.monotonic(), reset=True)
            self._ingest.flush_events()
        return has_more

    def _gives_way(self, standing: Standing, uid: str) -> bool:
        gang = self._queue.entry(uid)
        root = self._state.groups.get(uid)
        if gang is None or root is None or standing.is_vacated or standing.uid == uid:
            return False
        if not standing.blocks(gang.priority) or set(standing.pools).isdisjoint(gang.all_pools):
            return False
        placed = list(self._placed_members(root))
        # Such a gang has won its places already, and its binds were interrupted.
        is_half_bound = all(self._reader.kind(each.item).eligibility.is_unstarted(each.item) for each in placed)
        if self.is_broken(uid) and (standing.priority == gang.priority or is_half_bound):
            return True
        return self._waits_for(standing, placed)

    def _placed_members(self, root: Group) -> Iterator[Placed]:
        for member in map(self._state.items.__getitem__, members_below(self._state, root)):
            if seat := counted_seat(self._state, member):
                yield Placed(member, seat)

    def _waits_for(self, standing: Standing, placed: list[Placed]) -> bool:
        """Whether the recipient cannot start on its planned candidates before one of these items has ended."""
        candidates = self._state.candidates
        needed = {uid: Counter(dict(requests)) for uid, requests in standing.kept.items() if uid in candidates}
        for member in (each for each in placed if each.candidate in needed):
            needed[member.candidate].update(dict(member.item.requests))
            capacity = candidates[member.candidate].capacity or {}
            if any(needed[member.candidate][resource] > amount for resource, amount in capacity.items()):
                return True

        # Devices and host ports block on the same candidate, and anti-affinity in a whole topology domain.
        progress = self._progress_of(standing.uid)
        if progress is None or progress.plan.is_blocker is None:
            return False
        blockers = [member for member in placed if progress.plan.is_blocker(member.item)]
        taken = {member.candidate for member in blockers}
        examples = [alike[0] for alike in classify_by_spec([each.item for each in progress.plan.members])]
        keys = {key for member in blockers for example in examples for key in blocking_keys(member.item, example)}
        return not taken.isdisjoint(needed) or not self._domains(taken, keys).isdisjoint(self._domains(needed, keys))

    def _domains(self, uids: Iterable[str], keys: set[str]) -> set[tuple[str, str]]:
        labels = (self._state.candidates[uid].labels or {} for uid in uids)
        return {(key, each[key]) for each in labels for key in keys & each.keys()}

    def _note_growth(self) -> None:
        """A gang that raises its minimum again and again would otherwise take each Node that was drained."""
        minimums = {}
        self._grown.clear()
        for group in self._state.groups if self._kept_places.standings else ():
            minimums[group.uid] = group.minimum
            if group.minimum > self._minimums.get(group.uid, group.minimum):
                root = top_of(self._state, group)
                if self._is_below_minimum(root):
                    minimums[group.uid] = self._minimums[group.uid]
                    self._grown.add(root.uid)
        self._minimums = minimums

    def _is_below_minimum(self, root: Group) -> bool:
        return rank_of(self._state, self._reader.kinds, root) is not Rank.FRESH

    # --- vacated places ---------------------------------------------------------------------------------------------

    def _updated(self, change: Update) -> None:
        member = change.before
        if member is None or not member.group or not member.uses_capacity or not self._kept_places.standings_in(NODES):
            return
        has_left = change.after is None or not change.after.uses_capacity
        if has_left and member.pool == NODES and (leaf := leaf_of_member(self._state, member)):
            root = top_of(self._state, leaf)
            self._lost.setdefault(root.uid, []).append(member)
            if self._kept_places.standing(root.uid + _VACATED) and not any(self._placed_members(root)):
                self.release_vacated(root.uid)  # the whole gang has ended

    def keep_vacated(self, seconds: float, *, has_autoscaler: bool) -> None:
        """Keep the places of lost members for their gangs, where kept room would have to give way otherwise."""
        while self._lost:
            uid, members = self._lost.popitem()
            root = self._state.groups.get(uid)
            if root is None or not self._is_below_minimum(root):
                self.release_vacated(uid)
            elif uid not in self._queue or not self._queue.competes(uid):  # or else its replacements are first in line
                for member in members:
                    self._keep_place_of(member, root, seconds, has_autoscaler=has_autoscaler)
            self._ingest.flush_events()

    def _keep_place_of(self, member: Item, root: Group, seconds: float, *, has_autoscaler: bool) -> None:
        node = self._state.candidate_named(NODES, member.assigned_name)
        rivals = [each for each in self._kept_places.standings_in(NODES) if not each.is_vacated]
        if node is None or not any(each.priority == root.priority for each in rivals):
            return
        is_taken = self._kept_places.nominees_on(node) or any(node.uid in each.kept for each in rivals)
        # Devices are kept only for a claim that exists.
        if is_taken or is_autoscaled(node, has_autoscaler=has_autoscaler) or uses_dra(self._reader.new_cycle(member)):
            return
        old = self._kept_places.standing(root.uid + _VACATED) or self._nothing_vacated(root)
        amounts = Counter(dict(member.requests)) + Counter(dict(old.kept.get(node.uid, ())))
        kept = {**old.kept, node.uid: tuple(sorted(amounts.items()))}
        new = replace(old, kept=kept, assignments=(*old.assignments, (member.uid, node.uid)))
        self._ingest.put_own(new.related, None if old.kept else seconds)

    def _nothing_vacated(self, root: Group) -> Standing:
        """It is the last of its priority, so that it keeps no recipient of that priority from starting."""
        uid = root.uid + _VACATED
        order = QueueEntry(uid, NODES, root.priority, root.arrival).last_of_level().order
        now = self._reader.clock.wall()
        return Standing(uid, root.kind, root.namespace, root.name, root.priority, order, (NODES,), frozenset(), {}, now)

    def release_vacated(self, uid: str) -> None:
        """Open a gang's vacated places, as just before its attempt."""
        if vacated := self._kept_places.standing(uid + _VACATED):
            self._state.remove_related(vacated.related.key)
            self._ingest.flush_events()


def _replacements_in(tree: Tree) -> frozenset[str]:
    """A further Job of a running group lacks its whole minimum, and replaces nothing."""
    has_begun = any(leaf.seats and leaf.needed < leaf.minimum for leaf in leaves(tree))
    return frozenset(member.uid for member in needed_members(tree) if has_begun)
