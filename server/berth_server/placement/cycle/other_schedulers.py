"""Keeps Berth from racing for freed capacity with foreign items: the pending items that another scheduler will place.

For example, a Pod ends and frees 4 cpu on a Node. One Pod of Berth and one of kube-scheduler each wait for 4 cpu. The
same event wakes both schedulers, and the API server accepts both binds, so the Node is overcommitted.

Another scheduler ignores Berth's kept places, unless Berth is its extender or has tainted the Node. Without such a
guard, Berth lets the foreign item go first: it puts its own entry back for a few seconds, and then sees whether the
capacity is still free.

Preemption runs similar trials, with `place_foreign_item` and `place_beside_foreign_items`.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from functools import cache
from math import floor, inf
from typing import Any, Final

import numpy as np

from berth_server.framework.extension_points import FEASIBLE, PluginError
from berth_server.framework.recheck import refilter
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.eligibility import is_foreign_and_pending
from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.item import Item, Requests
from berth_server.objects.related import Related
from berth_server.placement.context.attempts import CycleResult, put_back
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.queue.wait import WaitReason
from berth_server.state.cluster import ClusterState
from berth_server.state.kept_places import above_kept_places
from berth_server.state.trial import Trial

HEAD_START_SECONDS: Final = 3.0
"""How long after capacity is freed a foreign item goes first. One that takes longer has seen Berth's bind by then."""
LOOK_AGAIN_SECONDS: Final = 0.5
"""How often an entry that gives way is tried again."""
MAX_YIELD_SECONDS: Final = 10.0
"""How long one entry gives way in all. On a busy candidate, the entry gives way to one foreign item after another."""
MAX_CYCLES: Final = 64
"""For how many foreign items one attempt runs a cycle, without a pause. With more, it assumes a race."""
_SCORE_MARGIN: Final = 10
"""By how much a candidate may score below the best one, and still be chosen by another scheduler.

That scheduler breaks ties at random, and sees a slightly different cluster.
"""


class ForeignItems:
    """Postpones a placement while another scheduler may be binding to the same freed capacity.

    An entry is put back only if all of this holds:

    1. Another scheduler can take its place unnoticed: see `_is_unguarded`.
    2. Capacity was freed there within the last HEAD_START_SECONDS.
    3. The entry has given way for less than MAX_YIELD_SECONDS.
    4. In a trial, the foreign items that fit there leave too little for the entry's items, or are too many to try
       (MAX_CYCLES).
    """

    def __init__(self, reader: Reader, ingest: Ingest) -> None:
        ingest.subscribe(self._on_update)
        self._reader = reader
        self._table = ForeignItemTable()
        self._freed_at: dict[str, float] = {}
        """When capacity was last freed while a foreign item was pending, by the candidate's UID."""
        self._yield_times = _YieldTimes()

    def _on_update(self, change: Update) -> None:
        """Follow the foreign items, and the candidates on which they may fit now."""
        self.follow(change.before, change.after)
        if not self._table:
            self._freed_at.clear()
            return
        for event in change.events:
            if event.change in FREEING:
                self._freed_at[event.subject] = self._reader.clock.monotonic()
            elif event.change is ChangeKind.CANDIDATE_REMOVED:
                self._freed_at.pop(event.subject, None)

    def follow(self, before: Item | None, after: Item | None) -> None:
        """Add, update or remove one item in the table of foreign items."""
        if before is not None:
            self._table.discard(before.uid)
        if after is not None and not after.assigned and is_foreign_and_pending(after, self._reader.kind(after)):
            self._table.add(after)

    def pending(self, pool: PoolKey) -> list[Collection[Item]]:
        """Return the foreign items in a pool, by template, the highest priority first. Valid until the next await."""
        return self._table.in_pool(pool)

    def postponed(self, uid: str, placed: Sequence[Placed], profile: str) -> CycleResult[Any] | None:
        """Return a result that puts the entry back if a foreign item may be taking its place right now."""
        if not self._freed_at:
            return None
        now = self._reader.clock.monotonic()
        at_risk = [member for member in placed if self._is_unguarded(member.item) and self._is_just_freed(member, now)]

        may_yield = at_risk and not self._yield_times.has_yielded_enough(uid, now)
        if may_yield and self._would_be_displaced(at_risk, profile):
            self._yield_times.note_yield(uid, now)
            retry_at = self._next_look(at_risk, now)
            return put_back(WaitReason.HEAD_START, "another scheduler may be binding to the same capacity", retry_at)

        self._yield_times.reset(uid)
        return None

    def _is_unguarded(self, item: Item) -> bool:
        """Whether a foreign item can take the item's place unnoticed.

        The extender decides every race for a candidate's capacity. But the other scheduler allocates devices before the
        extender sees the bind.
        """
        if not has_extender(self._reader.state, item.kind):
            return True
        needs_devices = self._reader.profile_of(item).may_release(item)  # true if Berth allocates devices for the item
        return needs_devices and not item.nominated

    def _is_just_freed(self, member: Placed, now: float) -> bool:
        freed_at = self._freed_at.get(member.candidate)
        return freed_at is not None and now < freed_at + HEAD_START_SECONDS

    def _next_look(self, at_risk: Sequence[Placed], now: float) -> float:
        """Return when to try an entry again.

        The intervals count from when the capacity was freed. So all entries that wait for this capacity return at the
        same moment, and the queue's order decides among them.
        """
        freed_at = max(self._freed_at[member.candidate] for member in at_risk)
        intervals_passed = floor((now - freed_at) / LOOK_AGAIN_SECONDS)
        return freed_at + (intervals_passed + 1) * LOOK_AGAIN_SECONDS

    def _would_be_displaced(self, placed: Sequence[Placed], profile: str) -> bool:
        """Whether the foreign items that fit on the candidates of `placed` would leave too little for Berth's items.

        The foreign items are placed in a trial first, the highest priority first. Then Berth's items are checked beside
        them.
        """
        trial = Trial(self._reader.state)
        candidates = {member.candidate for member in placed}
        templates = self._templates_that_may_fit(placed[0].item.pool, candidates)
        if len(templates) > MAX_CYCLES:
            return True

        taken_candidates: set[str] = set()
        cycles = 0
        for foreign_items in templates:
            for foreign in _likely_competitors(foreign_items):
                cycles += 1
                if cycles > MAX_CYCLES:
                    return True
                candidate = place_foreign_item(self._reader, trial, foreign, candidates)
                if candidate is None:
                    break  # the other foreign items of this template do not fit either
                taken_candidates.add(candidate)

        beside_foreign_items = [member for member in placed if member.candidate in taken_candidates]
        is_each_displaced = place_beside_foreign_items(self._reader, trial, beside_foreign_items, profile)
        return any(is_each_displaced)

    def _templates_that_may_fit(self, pool: PoolKey, candidates: Collection[str]) -> list[Collection[Item]]:
        """Leave out the foreign items that are too large for all `candidates`. In a full cluster, nearly all are."""

        @cache
        def has_capacity_anywhere(requests: Requests) -> bool:
            return any(self._has_capacity(candidate, requests) for candidate in candidates)

        return [
            foreign_items
            for foreign_items in self.pending(pool)
            if has_capacity_anywhere(first_of(foreign_items).requests)
        ]

    def _has_capacity(self, uid: str, requests: Requests) -> bool:
        """Whether the candidate with this UID has enough free resources for `requests`. It runs no filter."""
        state = self._reader.state
        capacity = state.candidates[uid].capacity or {}
        use = state.occupancy.ledger.use(uid)
        return all(use.get(name, 0) + amount <= capacity.get(name, inf) for name, amount in requests)


def _likely_competitors(foreign_items: Collection[Item]) -> Collection[Item]:
    """Return those foreign items of one template that are expected to go for freed capacity."""
    first = first_of(foreign_items)
    was_rejected = bool(first.message)
    if was_rejected:
        return foreign_items
    # Items that their scheduler has not rejected yet may be a burst, which it will spread over all candidates.
    return [first]


def place_foreign_item(
    reader: Reader, trial: Trial, foreign: Item, contested: AbstractSet[str], *, only_contested: bool = True
) -> str | None:
    """Place a foreign item in the trial on a `contested` candidate. Return the candidate's UID, or None if none fits.

    `contested` has the UIDs of the candidates that Berth wants for its own items. Without `only_contested`, the foreign
    item may go to any candidate, but prefers a contested one unless another scores clearly better.
    """
    # The other scheduler does not see Berth's kept places, so use a copy of the foreign item against which none counts.
    cycle = reader.new_cycle(above_kept_places(foreign), trial=trial)
    columns = cycle.view.columns
    rows_of_contested = [columns.row_of_uid[uid] for uid in contested if uid in columns.row_of_uid]
    contested_rows = np.array(sorted(rows_of_contested), np.intp)
    rows = contested_rows if only_contested else np.arange(len(columns))

    try:
        feasible = rows[cycle.filter(rows) == FEASIBLE]
        ranked = cycle.score(feasible)
        if not len(ranked.rows):
            return None
        is_contested = np.isin(ranked.rows, contested_rows)
        scores = ranked.total + np.where(is_contested, _SCORE_MARGIN, 0)
        row = int(ranked.rows[np.argmax(scores)])
        trial.place(foreign, columns.uids[row], cycle.reserve(row))
    except PluginError:
        return None  # nothing is known about this foreign item, and it must not fail the attempt of another item
    return columns.uids[row]


def place_beside_foreign_items(reader: Reader, trial: Trial, placed: Iterable[Placed], profile: str) -> Iterator[bool]:
    """Place members in a trial that has foreign items, and yield for each whether other items now keep it away."""
    for member in placed:
        cycle = reader.new_cycle(member.item, profile, trial)
        try:
            # Ignore the rejections that no item in the way can cause, such as a missing affinity target. The trial may
            # lack the other members, so those prove nothing.
            is_displaced = refilter(cycle, member.candidate, waived=cycle.profile.unresolvable) is not None
        except PluginError:
            is_displaced = False  # the check of the placement itself reports it
        trial.place(member.item, member.candidate, member.assumed)
        yield is_displaced


def extender_marker(kind: str) -> Related:
    """Return the related object which records that the extender is on. Dumps and simulations then know it too."""
    pool = PoolKey(kind, namespace="", name="")
    return Related(pool, kind="Extender", namespace="", name="", uid="", version=0, value=None)


def has_extender(state: ClusterState, kind: str) -> bool:
    """Whether the extender guards the kept places of this kind of item."""
    return extender_marker(kind).key in state.related


class ForeignItemTable:
    """Stores the foreign items by their template.

    A Deployment may have 1,000 pending Pods. They all fit alike, so if one does not fit, `ForeignItems` can
    skip the rest.

    Each foreign item is stored under exactly one template, and each template has at least one foreign item.
    """

    def __init__(self) -> None:
        self._items_by_template: dict[Hashable, dict[str, Item]] = {}
        """The foreign items of each template, by their UIDs."""
        self._template_by_uid: dict[str, Hashable] = {}

    def __bool__(self) -> bool:
        return bool(self._items_by_template)

    def add(self, foreign: Item) -> None:
        """Add a foreign item that is not in the table."""
        template = _template_of(foreign)
        self._template_by_uid[foreign.uid] = template
        self._items_by_template.setdefault(template, {})[foreign.uid] = foreign

    def discard(self, uid: str) -> None:
        """Remove the foreign item with this UID, if there is one."""
        if uid not in self._template_by_uid:
            return
        template = self._template_by_uid.pop(uid)
        foreign_items = self._items_by_template[template]
        del foreign_items[uid]
        if not foreign_items:
            del self._items_by_template[template]

    def in_pool(self, pool: PoolKey) -> list[Collection[Item]]:
        """Return the foreign items of each template in a pool, the highest priority first."""
        templates = [foreign_items.values() for foreign_items in self._items_by_template.values()]
        in_pool = [foreign_items for foreign_items in templates if first_of(foreign_items).pool == pool]
        return sorted(in_pool, key=lambda foreign_items: -first_of(foreign_items).priority)


def first_of(foreign_items: Collection[Item]) -> Item:
    """Return the first of the foreign items of one template, which stands for them all."""
    return next(iter(foreign_items))


def _template_of(foreign: Item) -> Hashable:
    if not foreign.owners:
        return foreign.namespace, foreign.template
    # The labels are left out. The Pods of a StatefulSet or an indexed Job differ in a label, which nearly never decides
    # where they fit. Replicas usually share one spec object, so its `id` saves a slow comparison.
    return foreign.namespace, (foreign.owners, id(foreign.spec), foreign.requests, foreign.priority)


class _YieldTimes:
    """Since when each queue entry has given way, so that a stream of foreign items cannot starve an entry."""

    def __init__(self) -> None:
        self._began_at: dict[str, float] = {}
        """By the UID of the entry. The earliest time comes first."""

    def has_yielded_enough(self, uid: str, now: float) -> bool:
        return uid in self._began_at and now >= self._began_at[uid] + MAX_YIELD_SECONDS

    def note_yield(self, uid: str, now: float) -> None:
        self._began_at.setdefault(uid, now)
        # Forget the entries that never came back, because they were deleted or no longer fit.
        while True:
            oldest_uid = next(iter(self._began_at))
            if self._began_at[oldest_uid] >= now - 2 * MAX_YIELD_SECONDS:
                return
            del self._began_at[oldest_uid]

    def reset(self, uid: str) -> None:
        self._began_at.pop(uid, None)


_KindAndCandidate = tuple[str, str]
"""A kind of item, and the name of a candidate."""


class SharedNodeCounter:
    """Counts the shared candidates. Call `add` with each item of the cluster, and then `unguarded`.

    Both Berth and another scheduler have placed items on these, and can bind to the same free capacity at once.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._used_by_berth: set[_KindAndCandidate] = set()
        self._used_by_others: set[_KindAndCandidate] = set()

    def add(self, item: Item) -> None:
        """Note which scheduler uses the item's candidate."""
        eligibility = self._reader.kind(item).eligibility
        if not _competes_for_capacity(item):
            return
        if eligibility.is_exempt(item):
            return  # a system Pod, which is left to kube-scheduler on purpose

        # What counts is who would place the item's replacement. After routing was turned on, that is Berth.
        if eligibility.is_replacement_ours(item):
            self._used_by_berth.add((item.kind, item.assigned_name))
        else:
            self._used_by_others.add((item.kind, item.assigned_name))

    def unguarded(self) -> int:
        """Count the shared candidates that the extender does not guard."""
        shared = self._used_by_berth & self._used_by_others
        return sum(1 for kind, _candidate in shared if not has_extender(self._reader.state, kind))


def is_foreign(reader: Reader, item: Item) -> bool:
    """Whether another scheduler has placed the item, and it is no daemon."""
    return _competes_for_capacity(item) and not reader.kind(item).eligibility.is_ours(item)


def _competes_for_capacity(item: Item) -> bool:
    """Whether an item uses capacity and is no daemon. Every Node has daemons, and they rarely wait for capacity."""
    return item.uses_capacity and not item.is_daemon
