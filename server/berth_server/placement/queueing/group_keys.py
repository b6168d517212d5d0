"""Keeps one key (queue entry) for each tree of groups that has pending members. The members get no keys of their own.

A key has the UID of the tree's *top*: its root, or the topmost existing group while a parent is missing. A *leaf* is a
PodGroup.

1. `EventHandlers` reports each change of a member or group. If the change can affect the placement, the PodGroup is
   marked as changed.
2. When the timers run next, `flush` updates the key of each changed tree. So a thousand members that arrive together
   cause one update.
3. If a cheap check shows that the tree is incomplete, such as a gang with 3 of its 4 Pods, the key waits without an
   attempt. Otherwise it is activated.

A member is *leaving* if it is terminating or cancelled, or its candidate is gone. It does not count toward the minimum.
An *operator* is any controller of Pods other than a Job.
"""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import replace
from typing import Final

from berth_server.framework.eligibility import Ineligible
from berth_server.groups.model.absent import is_operated
from berth_server.groups.model.assembly import (
    MAX_DEPTH,
    Count,
    IncompleteReason,
    InvalidTree,
    UpperBound,
    below,
    fault_of,
    is_leaving,
    members_below,
    missing,
    root_of,
    seat_of,
)
from berth_server.groups.model.headcount import next_wave
from berth_server.groups.model.rank import rank_of
from berth_server.groups.model.succeeded import has_succeeded, record_of
from berth_server.groups.model.wave import most_done
from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import PLACED_BY, Item, Stage, is_waiting
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Deadlines, Timers
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.queue.key import KeyState, QueueKey
from berth_server.queue.pending import PendingQueue
from berth_server.queue.unschedulable import Signature

RELEASE_SECONDS: Final = 2.0
"""After a member's scheduling gates are removed, its tree waits this long for the other gated members to follow."""
ARRIVAL_SECONDS: Final = 3.0
"""A wave that may be incomplete waits until its members have not changed for this long. See `Wave.may_grow`."""
REPORT_SECONDS: Final = 3.0
"""Members learn that their tree is incomplete once it has not changed for this long. Most trees are complete sooner."""
_CANDIDATE_CHANGES: Final = frozenset({ChangeKind.CANDIDATE_ADDED, ChangeKind.CANDIDATE_REMOVED})
_Named = tuple[str, str]
"""(namespace, name) of a PodGroup."""
MOST_MEMBERS: Final = 256
"""Larger trees get no signature. They are rare, so each is tried separately."""


class GroupKeys:
    """Maintains the queue keys of group trees. `EventHandlers` reports every change of a member or group to it."""

    def __init__(
        self,
        reader: Reader,
        queue: PendingQueue,
        timers: Timers,
        report: Callable[[str, str, str], None],
    ) -> None:
        self._reader = reader
        self._queue = queue
        self._waiting: dict[_Named, set[str]] = {}
        """The UIDs of each PodGroup's unassigned members, including reserved ones. The PodGroup need not exist."""
        self._seen: dict[str, Group] = {}
        """The last observed version of each group, by UID."""
        self._top: dict[str, str] = {}
        """For each PodGroup's UID, the UID of its tree's key."""
        self._changed: dict[str, None] = {}
        """The UIDs of PodGroups whose tree has changed since the keys were last updated."""
        self._delays = timers.deadlines(self._delay_ended)
        """When each member's retry delay ends, by UID."""
        self._latest_ends = timers.deadlines(self._delay_ended)
        """For each retry delay that is over by the wall clock: when it ends by the monotonic clock.

        Until then, a backward jump of the wall clock can put the member back into its delay.
        """
        self._incomplete: dict[str, QueueKey] = {}
        """The keys of trees that lack members. They are cached to avoid recomputing them for each new member."""
        self._releasing = timers.deadlines(self._released)
        """For each tree whose gates are being removed, when it stops waiting for the rest."""
        self._arriving: Deadlines[_Named] = timers.deadlines(self._arrived)
        """For each PodGroup whose operator is creating or deleting Pods, when it is taken to have finished."""
        self._flushing: Deadlines[str] = timers.deadlines(lambda _: self.flush())
        """When `flush` runs next. It has a single entry, so that the changes of one step update each key once."""
        self._reports = timers.deadlines(self._report)
        """For each tree that cannot be evaluated, when its members get the reason and message in `_messages`."""
        self._messages: dict[str, tuple[str, str]] = {}
        self._write_report = report
        """Writes a reason and message to the pending members of a tree, given the UID of its key."""
        self._leaving: dict[str, frozenset[str]] = {}
        """For each tree, the UIDs of the members that were leaving when its key was last updated."""
        self._candidates_changed = False
        self.news: set[str] = set()
        """The UIDs of trees that have changed. `PartialGroups` reads and clears this periodically."""

    # --- changes --------------------------------------------------------------------------------------------------

    def has(self, item: Item) -> bool:
        """Whether a pending item is queued under its group's key instead of its own."""
        if not item.group:
            return False
        if self._reader.kind(item).eligibility.settled(item) is not None:
            return False  # it cannot be scheduled until it changes, so it takes no part in its group
        return self._reader.state.groups.named(POD_GROUP, item.namespace, item.group) is not None

    def key_of(self, item: Item) -> str:
        """Return the UID of the item's queue key. For a pending group member, that is the key of its tree."""
        leaf = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return self._top_of(leaf).uid if leaf is not None and self.has(item) else item.uid

    def member_changed(self, before: Item | None, after: Item | None, reserved_on: str | None) -> None:
        """Handle an added, updated or deleted item. `reserved_on` is the UID of its reserved candidate, if any."""
        was_delayed = before is not None and (before.uid in self._delays or before.uid in self._latest_ends)
        for item in (before, after):
            if item is not None and item.group:
                kind = self._reader.kind(item)
                # The old version never waits, so it is removed first. The new one may be in another PodGroup.
                waits = item is after and kind.eligibility.is_queued(item) and kind.eligibility.settled(item) is None
                self._update_waiting(item, waits=waits)
                self._time_delay(item, waits=waits)
        if before is not None and after is not None and after.group:
            self._note_release(before, after)
        self._note_arrival(before, after)
        old_fields = self._relevant_fields(before, reserved_on)
        new_fields = self._relevant_fields(after, None)
        if old_fields != new_fields or was_delayed:
            for item in (before, after):
                if item is not None and item.group:
                    self._mark_changed(self._reader.state.groups.named(POD_GROUP, item.namespace, item.group))

    def cluster_changed(self, change: Update) -> None:
        """Note that candidates were added or removed, because a member counts only while its candidate exists."""
        if self._waiting and any(event.change in _CANDIDATE_CHANGES for event in change.events):
            self._candidates_changed = True
            self._flushing.set_earliest("", self._reader.clock.monotonic())

    def freed(self, item: Item) -> None:
        """Update the key of a member whose retry delay ended, or whose reservation ended without an assignment."""
        self._mark_changed(self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or ""))

    def group_changed(self, uid: str, *, by_job: bool = False) -> list[Item]:
        """Handle an added, updated or deleted group. Return the members that now belong under a different key.

        A member has a key of its own while its PodGroup does not exist. `by_job` means that not the group itself has
        changed, but one of its Jobs or other controllers.
        """
        groups = self._reader.state.groups
        before = self._seen.pop(uid, None)
        after = groups.get(uid)
        if after is not None:
            self._seen[uid] = after
        else:
            # The group may still have a key, if an attempt was in flight when its PodGroups were deleted.
            self._update_key(uid, self._reader.clock.monotonic())
        if before is not None and after is not None:
            is_unchanged = _relevant_of_group(before) == _relevant_of_group(after)
            if is_unchanged and not by_job:
                return []
        moved: list[Item] = []
        for group in filter(None, (before, after)):
            # A composite with no PodGroups below it can make its whole tree invalid, so update the tree's PodGroups.
            for leaf in self._leaves(group) or self._leaves(self._top_of(group)):
                self._mark_changed(leaf)
            is_added_or_deleted = before is None or after is None
            if group.kind == POD_GROUP and is_added_or_deleted:
                uids = self._waiting.get((group.namespace, group.name), ())
                moved += [self._reader.state.items[uid] for uid in sorted(uids)]
        return moved

    def _update_waiting(self, item: Item, *, waits: bool) -> None:
        """Add the item to, or remove it from, the pending members of its PodGroup."""
        name = (item.namespace, item.group or "")
        if waits:
            self._waiting.setdefault(name, set()).add(item.uid)
        elif name in self._waiting:
            self._waiting[name].discard(item.uid)
            if not self._waiting[name]:
                del self._waiting[name]

    def _note_release(self, before: Item, after: Item) -> None:
        """If a member's gates were just removed, make its tree wait up to RELEASE_SECONDS for the other members.

        Gates are removed from one Pod at a time, and the members should be decided together.
        """
        if before.gates and not after.gates and self.has(after):
            self._releasing.set(self.key_of(after), self._reader.clock.monotonic() + RELEASE_SECONDS)

    def _note_arrival(self, before: Item | None, after: Item | None) -> None:
        """If an operator's Pod has joined or left a PodGroup, note that more may follow within ARRIVAL_SECONDS.

        An operator creates and deletes one Pod at a time, and the members should be decided together.
        """
        if _group_if_live(before) == _group_if_live(after):
            return
        for item in (before, after):
            if item is None or not item.group or not is_operated(item):
                continue
            name = (item.namespace, item.group)
            # Running members that keep ending must not hold back the waiting ones forever.
            if is_waiting(item) or name not in self._arriving:
                self._arriving.set(name, self._reader.clock.monotonic() + ARRIVAL_SECONDS)

    def _arrived(self, name: _Named) -> None:
        """Handle the end of ARRIVAL_SECONDS for a PodGroup."""
        leaf = self._reader.state.groups.named(POD_GROUP, *name)
        # Update only a tree that waits as incomplete. For a tree that does not fit, that would end its backoff.
        if leaf is not None and self._top_of(leaf).uid in self._incomplete:
            self._mark_changed(leaf)

    def _relevant_fields(self, item: Item | None, reserved_on: str | None) -> object:
        """Return the properties of a member that affect its group, to compare them before and after a change.

        For a placed member, that is mainly its candidate. So the bind of a reserved member does not count as a change.
        """
        if item is None or not item.group:
            return None
        candidate_uid = reserved_on or seat_of(self._reader.state, item)
        if candidate_uid is not None:
            return item.group, item.owner_uid, candidate_uid, item.terminating or item.cancelled
        if item.stage is Stage.TERMINAL:
            return item.group, None, has_succeeded(item)
        return item.group, item.owner_uid, item.retried_by, item.spec, item.stage, item.terminating, item.cancelled

    def _mark_changed(self, leaf: Group | None) -> None:
        """Have the next `flush` update the key of this PodGroup's tree."""
        if leaf is not None:
            self._changed[leaf.uid] = None
            self._flushing.set_earliest("", self._reader.clock.monotonic())

    # --- keys -----------------------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Update the keys of all trees that have changed."""
        if self._candidates_changed:
            self._check_leaving()
        if self._changed:
            self._update_keys(self._reader.clock.monotonic())

    def _delay_ended(self, uid: str) -> None:
        item = self._reader.state.items[uid]
        self._time_delay(item, waits=True)  # a jump of the wall clock may have extended the delay
        self.freed(item)

    def _released(self, uid: str) -> None:
        """Handle the end of RELEASE_SECONDS for a tree, which no longer waits for its gated members."""
        top = self._reader.state.groups.get(uid)
        if top is None:
            return
        for leaf in self._leaves(top):
            self._mark_changed(leaf)

    def _report(self, uid: str) -> None:
        self._write_report(uid, *self._messages.pop(uid))

    def report_later(self, uid: str, reason: str = "", message: str = "") -> None:
        """Show in the status of a tree's pending members why it cannot be evaluated, unless the tree changes soon.

        Without a message, cancel the report.
        """
        if not message:
            self._reports.cancel(uid)
            self._messages.pop(uid, None)
            return
        self._messages[uid] = reason, message
        if uid not in self._reports:
            self._reports.set(uid, self._reader.clock.monotonic() + REPORT_SECONDS)

    def _check_leaving(self) -> None:
        """Update the keys of the trees in which a member has lost or regained its candidate."""
        self._candidates_changed = False
        leaves = filter(None, (self._reader.state.groups.named(POD_GROUP, *name) for name in self._waiting))
        for uid, leaf in {self._top_of(leaf).uid: leaf for leaf in leaves}.items():
            if self._leaving_now(uid) != self._leaving.get(uid, frozenset()):
                self._mark_changed(leaf)

    def _leaving_now(self, uid: str) -> frozenset[str]:
        """Return the UIDs of the leaving members of the tree with this key."""
        state = self._reader.state
        top = self._reader.state.groups.get(uid)
        uids: list[str] = []
        if top is None:
            return frozenset()
        for leaf in self._leaves(top):
            waiting = self._waiting.get((leaf.namespace, leaf.name), ())
            # Skip the pass over a PodGroup whose members all wait.
            if state.groups.size(leaf) > len(waiting):
                uids += [member for member in state.groups.linked(leaf) if is_leaving(state, state.items[member])]
        return frozenset(uids)

    def _update_keys(self, now: float) -> None:
        changed = self._changed
        self._changed = {}
        tops: dict[str, None] = {}
        for uid in changed:
            # The PodGroup may have moved to another tree, so update its former key too.
            tops[self._top.pop(uid, "")] = None
            leaf = self._reader.state.groups.get(uid)
            if leaf is not None:
                self._top[uid] = self._top_of(leaf).uid
                tops[self._top[uid]] = None
        for uid in filter(None, tops):
            self.news.add(uid)
            self._update_key(uid, now)

    def waiting(self, uid: str) -> list[Item]:
        """Return the pending, unreserved members under the key with this UID, in no particular order."""
        state = self._reader.state
        members = (member for uids in self._waiting_by_leaf(uid) for member in uids)
        return [state.items[member] for member in members if member not in state.reserved]

    def _waiting_by_leaf(self, uid: str) -> list[Collection[str]]:
        """Return the UIDs of the unassigned members, as one collection for each PodGroup under this key."""
        top = self._reader.state.groups.get(uid)
        leaves = [] if top is None else [leaf for leaf in self._leaves(top) if self._top.get(leaf.uid) == uid]
        return [self._waiting.get((leaf.namespace, leaf.name), ()) for leaf in leaves]

    def key(self, uid: str) -> QueueKey | None:
        """Return the current queue key of a tree, or None if it has no member to place now."""
        top = self._reader.state.groups.get(uid)
        waiting = self.waiting(uid)
        waiting = [item for item in waiting if item.uid not in self._delays]
        if top is None or not waiting:
            return None
        pools = {item.pool for item in waiting}
        has_topology_key = any(group.key for group in below(self._reader.state, top))
        if has_topology_key:
            # Changes of a Node's topology labels are events for the whole kind, not for one pool.
            pools |= {PoolKey(pool.kind, "", "") for pool in pools}
        first, *others = sorted(pools, reverse=True)
        rank = rank_of(self._reader.state, self._reader.kinds, top)  # a partly bound gang goes first
        sort_key = min(map(self._reader.sort_key, waiting)) if self._reader.sorts_queue else 0
        ordinal = self._reader.arrivals.ordinal(uid)
        return QueueKey(
            uid,
            pool=first,
            priority=top.priority,
            arrival=top.arrival,
            is_group=True,
            others=tuple(others),
            rank=rank,
            sort_key=sort_key,
            ordinal=ordinal,
        )

    def signature(self, uid: str) -> Signature:
        """Return the values that determine whether a tree fits, or None if it must be tried separately.

        Trees with equal signatures get the same verdict, so the queue tries one on behalf of all. Raises PluginError.
        """
        top = self._reader.state.groups.get(uid)
        waiting = self.waiting(uid)
        if top is None or fault_of(self._reader.state, top):
            return None  # the tree is gone or invalid
        if any(item.uid in self._delays for item in waiting):
            return None  # a member is in its retry delay
        left_to_caller = why_left_to_caller(self._reader, [*below(self._reader.state, top), *waiting])
        return None if left_to_caller else signature(self._reader, top, waiting)

    def retry_now(self, uid: str) -> None:
        """Activate the key of a tree, and end its backoff."""
        self._queue.activate(uid, self._reader.clock.monotonic(), reset=True)

    def _time_delay(self, item: Item, *, waits: bool) -> None:
        """Update the timers for the end of a member's retry delay."""
        clock = self._reader.clock
        self._delays.cancel(item.uid)
        self._latest_ends.cancel(item.uid)
        if not waits:
            return
        # With a wall time of 0, only the monotonic clock can have ended the delay: see `_latest_ends`.
        for ends, wall in ((self._delays, clock.wall()), (self._latest_ends, 0)):
            delay = self._reader.kind(item).eligibility.delayed(item, wall=wall, monotonic=clock.monotonic())
            if isinstance(delay, Ineligible) and delay.retry_at is not None:
                ends.set(item.uid, delay.retry_at)
                return

    def _update_key(self, uid: str, now: float) -> None:
        """Remove the key of a tree, activate it, or let it wait as incomplete."""
        queue = self._queue
        top = self._reader.state.groups.get(uid)
        why_incomplete = None if top is None else self._why_incomplete(top)
        key = self._incomplete.pop(uid, None)
        self.report_later(uid)  # without a message, this cancels the earlier report
        self._leaving.pop(uid, None)
        if top is None:
            self._releasing.cancel(uid)
        elif any(self._waiting_by_leaf(uid)) and (leaving := self._leaving_now(uid)):
            self._leaving[uid] = leaving
        # A tree that is still incomplete reuses its cached key.
        if why_incomplete is None or key is None or not any(self._waiting_by_leaf(uid)):
            key = self.key(uid)
        if key is None:
            # An attempt in flight may have reserved all members. In that case, Done removes or requeues the key.
            if queue.state_of(uid) is not KeyState.IN_FLIGHT or top is None:
                queue.remove(uid, now)
            return
        if why_incomplete is None:
            queue.add(key, now)
            # Only an attempt sets a tree's conditions, so try this tree even if equivalent trees are already waiting.
            queue.activate(uid, now)
        else:
            self._incomplete[uid] = key
            queue.hold(key, *why_incomplete, now)
            self.report_later(uid, *why_incomplete)

    def _why_incomplete(self, top: Group) -> tuple[str, str] | None:
        """Return a reason and message if a cheap check shows that the tree is incomplete, otherwise None."""
        state = self._reader.state
        root = root_of(state, top)
        if not isinstance(root, (Group, InvalidTree)):  # a parent is missing
            return root.why.value, root.message
        if top.uid in self._releasing:
            members = map(state.items.__getitem__, members_below(state, top))
            if gated := next((item for item in members if item.gates), None):
                return IncompleteReason.GATED.value, f"{gated.title} has scheduling gates, which may be removed next"
            self._releasing.cancel(top.uid)
        if root is not top or fault_of(state, top):
            return None  # the tree is invalid, which its attempt reports
        message = missing(state, top, self._most_members) or self._still_arriving(top)
        return (IncompleteReason.WAITING_FOR_MEMBERS.value, message) if message else None

    def _most_members(self, leaf: Group) -> Count:
        """Return an upper bound on the members that count toward a PodGroup's minimum (`Wave.size`).

        Most groups need no pass over their members for it.
        """
        state = self._reader.state
        size = state.groups.size(leaf)
        # Members that have succeeded may count toward the minimum even after their deletion.
        most = size + most_done(state, leaf)
        waiting = self._waiting.get((leaf.namespace, leaf.name), ())
        could_have_started = 0 < len(waiting) < size
        if most < leaf.minimum and could_have_started and all(is_operated(state.items[uid]) for uid in waiting):
            return next_wave(state, leaf)  # count exactly, because a gang run that has started may do without some
        return UpperBound(most)

    def _still_arriving(self, top: Group) -> str:
        """Return a message if a part of a wave could start while the rest is being created, or else ""."""
        for leaf in self._leaves(top):
            name = (leaf.namespace, leaf.name)
            is_changing = name in self._arriving and name in self._waiting
            if leaf.gang and is_changing and next_wave(self._reader.state, leaf).may_grow(leaf.minimum):
                return f"the members of {leaf.title} have just changed, so it waits {ARRIVAL_SECONDS:.0f} s for more"
        return ""

    # --- trees ----------------------------------------------------------------------------------------------------

    def _top_of(self, leaf: Group) -> Group:
        """Return the topmost existing ancestor of a leaf, or the leaf itself if its parents form a cycle."""
        group = leaf
        for _ in range(MAX_DEPTH):
            parent = self._reader.state.groups.parent(group)
            if parent is None:
                return group
            group = parent
        return leaf

    def _leaves(self, group: Group) -> list[Group]:
        return [below_group for below_group in below(self._reader.state, group) if below_group.kind == POD_GROUP]


def _group_if_live(item: Item | None) -> str | None:
    """Return the PodGroup of a member that has not ended and is not being deleted."""
    return None if item is None or item.stage is Stage.TERMINAL or item.terminating else item.group


def _relevant_of_group(group: Group) -> object:
    """Return the properties of a group that affect its placement."""
    # Besides the spec, that is the record of succeeded members, and the label that leaves the group to a caller.
    return replace(group, version=0), record_of(group), group.labels.get(PLACED_BY)


def signature(reader: Reader, top: Group, waiting: Sequence[Item]) -> Signature:
    """Return the signature of a tree, or None if the tree must be tried separately.

    Only a tree with no placed members has a signature. The members of each PodGroup must also be alike, because
    otherwise their order affects the result. Raises PluginError.
    """
    if not 0 < len(waiting) <= MOST_MEMBERS:
        return None
    if any(reader.state.holds.is_nominee(item.uid) for item in waiting):
        return None  # capacity is held for this tree, which an equal tree could not use
    if len(waiting) < _size(reader, top):
        return None  # some members are placed or have finished
    if top.tasks:
        return None  # equal members may differ in their task
    # An item's signature omits labels that no placed item selects. But a member may select the labels of other members,
    # and then all labels must be compared.
    may_select_labels = any(item.terms or not reader.kind(item).eligibility.is_independent(item) for item in waiting)
    if any(item.spec != waiting[0].spec for item in waiting):
        return None  # the tree's message names one of its members, so other trees cannot share it
    of_tree = _subtree_signature(reader, top, labelled=may_select_labels)
    return None if None in of_tree else (top.priority, *of_tree)


def _subtree_signature(reader: Reader, group: Group, *, labelled: bool) -> tuple[Hashable, ...]:
    """Return the signature of a subtree. It contains None if the members of a PodGroup differ.

    If `labelled` is set, the signature includes the members' labels.
    """
    rules = (group.minimum, group.key)
    if group.kind != POD_GROUP:
        parts = [_subtree_signature(reader, child, labelled=labelled) for child in reader.state.groups.children(group)]
        return (None,) if any(None in part for part in parts) else (*rules, *parts)
    members = [reader.state.items[uid] for uid in reader.state.groups.members(group)]
    # A member with the spec and labels of the first has its signature too, so that is not computed again.
    differing = [item for item in members if (item.spec, item.labels) != (members[0].spec, members[0].labels)]
    distinct = {
        (item.pool, reader.signature(item), labelled and frozenset(item.labels.items()))
        for item in (*members[:1], *differing)
    }
    return (None,) if len(distinct) > 1 else (*rules, len(members), *distinct)


def _size(reader: Reader, group: Group) -> int:
    """Return the number of members in a subtree, including an upper bound on deleted members that count as done."""
    if group.kind == POD_GROUP:
        return reader.state.groups.size(group) + most_done(reader.state, group)
    return sum(_size(reader, child) for child in reader.state.groups.children(group))
