"""Follows the *rivals*: pending items of other schedulers, which compete with Berth for capacity as it is freed.

For example, a Pod ends and frees 4 cpu on a Node. One Pod of Berth and one of kube-scheduler each wait for 4 cpu. The
same event wakes both schedulers, and the API server accepts both binds, so the Node is overcommitted.

Another scheduler ignores Berth's holds unless a *guard* keeps it away: the extender, or the taint of a preemption. So
without a guard, the rival gets a *head start*: Berth puts its own key back for a few seconds, and then sees whether the
capacity is still free.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from functools import cache
from itertools import count
from math import floor, inf
from typing import Any, Final

import numpy as np

from berth_server.framework.contracts import PluginError
from berth_server.framework.recheck import refilter
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.eligibility import is_rival
from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.item import Item, Requests
from berth_server.objects.related import Related
from berth_server.placement.context.cycle_result import CycleResult, put_back
from berth_server.placement.context.ingest import Ingest, Update
from berth_server.placement.context.reader import Reader
from berth_server.queue.wait import WaitReason
from berth_server.state.cluster import ClusterState
from berth_server.state.holds import above_holds
from berth_server.state.trial import Trial

HEAD_START_SECONDS: Final = 3.0
"""How long after capacity is freed a rival goes first. One that takes longer has seen Berth's bind by then."""
LOOK_AGAIN_SECONDS: Final = 0.5
"""How often a key that gives way is tried again."""
MAX_YIELD_SECONDS: Final = 10.0
"""How long one key gives way in all. On a busy candidate, one head start follows another."""
MAX_CYCLES: Final = 64
"""How many rivals one attempt evaluates, which it does in one step. If there are more, it assumes a race."""
_SCORE_MARGIN: Final = 10
"""Another scheduler breaks ties at random and sees a slightly different cluster, so this close a score may win."""


def extender_marker(kind: str) -> Related:
    """Return the related object which records that the extender is on. Dumps and simulations then know it too."""
    near = PoolKey(kind, namespace="", name="")
    return Related(near, kind="Extender", namespace="", name="", uid="", version=0, value=None)


def has_extender(state: ClusterState, kind: str) -> bool:
    """Whether the extender guards the holds of this kind of item."""
    return extender_marker(kind).key in state.related


class Rivals:
    """Postpones a placement while another scheduler may be binding to the same freed capacity.

    A key gives way for at most MAX_YIELD_SECONDS in a row, so a stream of rivals cannot starve it.
    """

    def __init__(self, reader: Reader, ingest: Ingest) -> None:
        ingest.subscribe(self._updated)
        self._reader = reader
        self._alike: dict[Hashable, dict[str, Item]] = {}
        """Template -> UID -> rival. Rivals of one template fit alike, so if one does not fit, the rest are skipped."""
        self._template_of: dict[str, Hashable] = {}
        """The UID of a rival -> its key in `_alike`."""
        self._freed_at: dict[str, float] = {}
        """When capacity was last freed while a rival was pending, by the candidate's UID."""
        self._yielding_since: dict[str, float] = {}
        """The UID of a queue key -> when it began to give way. The earliest comes first."""

    def _updated(self, change: Update) -> None:
        """Follow the rivals, and the candidates on which they may fit now."""
        self.follow(change.before, change.after)
        if not self._alike:
            self._freed_at.clear()
            return
        for event in change.events:
            if event.change in FREEING:
                self._freed_at[event.subject] = self._reader.clock.monotonic()
            elif event.change is ChangeKind.CANDIDATE_REMOVED:
                self._freed_at.pop(event.subject, None)

    def follow(self, before: Item | None, after: Item | None) -> None:
        """Add, update or remove one item in the table of rivals."""
        if before is not None and before.uid in self._template_of:
            template = self._template_of.pop(before.uid)
            del self._alike[template][before.uid]
            if not self._alike[template]:
                del self._alike[template]
        if after is not None and not after.assigned and is_rival(after, self._reader.kind(after)):
            # The Pods of a StatefulSet or an indexed Job differ in a label, which nearly never decides where they fit.
            shape = (after.owners, id(after.spec), after.requests, after.priority) if after.owners else after.template
            template = after.namespace, shape
            self._template_of[after.uid] = template
            self._alike.setdefault(template, {})[after.uid] = after

    def pending(self, pool: PoolKey) -> list[Collection[Item]]:
        """Return the rivals in a pool, by template, the highest priority first. Valid until the next await."""
        templates = [alike.values() for alike in self._alike.values()]
        in_pool = [alike for alike in templates if next(iter(alike)).pool == pool]
        return sorted(in_pool, key=lambda alike: -next(iter(alike)).priority)

    def postponed(self, uid: str, placed: Sequence[Placed], profile: str) -> CycleResult[Any] | None:
        """Return the result that puts a key back because a rival may be taking its place right now, or else None."""
        if not self._freed_at:
            return None
        now = self._reader.clock.monotonic()
        # Only places that were freed a moment ago can be in a race.
        exposed = (member for member in placed if self._is_exposed(member.item))
        just_freed = [
            member for member in exposed if now < self._freed_at.get(member.candidate, -inf) + HEAD_START_SECONDS
        ]
        has_yielded_enough = now >= self._yielding_since.get(uid, now) + MAX_YIELD_SECONDS
        must_yield = just_freed and not has_yielded_enough and self._race(just_freed, profile)
        if not must_yield:
            self._yielding_since.pop(uid, None)
            return None
        self._yielding_since.setdefault(uid, now)
        while self._yielding_since[oldest := next(iter(self._yielding_since))] < now - 2 * MAX_YIELD_SECONDS:
            del self._yielding_since[oldest]  # that key was deleted, or no longer fits
        # All keys that wait for this capacity return at the same moment, so that the queue's order decides among them.
        freed_at = max(self._freed_at[member.candidate] for member in just_freed)
        intervals_passed = floor((now - freed_at) / LOOK_AGAIN_SECONDS)
        again = freed_at + (intervals_passed + 1) * LOOK_AGAIN_SECONDS
        return put_back(WaitReason.HEAD_START, "another scheduler may be binding to the same capacity", again)

    def _is_exposed(self, item: Item) -> bool:
        """Whether a rival can take the item's place unnoticed.

        The extender decides every race for a candidate's capacity. But the other scheduler allocates devices before the
        extender sees the bind.
        """
        if not has_extender(self._reader.state, item.kind):
            return True
        needs_devices = self._reader.profile_of(item).may_release(item)  # true if Berth allocates devices for the item
        return needs_devices and not item.nominated

    def _race(self, placed: Sequence[Placed], profile: str) -> bool:
        """Whether the rivals that fit on the candidates of `placed` would leave too little for Berth's items.

        The rivals are placed in a trial first, the highest priority first. Then Berth's items are checked beside them.
        """
        reader = self._reader
        trial = Trial(self._reader.state)
        candidates = {member.candidate for member in placed}
        taken = set[str]()
        # Counting saves a cycle for nearly every rival in a full cluster.
        may_fit = cache(lambda requests: any(self._has_capacity(candidate, requests) for candidate in candidates))
        templates = [alike for alike in self.pending(placed[0].item.pool) if may_fit(next(iter(alike)).requests)]
        if len(templates) > MAX_CYCLES:
            return True
        cycles = count(1)
        for alike in templates:
            first = next(iter(alike))
            # Items that their scheduler has not rejected yet may be a burst, which it will spread over all candidates.
            was_rejected = bool(first.message)
            for rival in alike if was_rejected else [first]:
                if next(cycles) > MAX_CYCLES:
                    return True
                candidate = place_rival(reader, trial, rival, candidates)
                if candidate is None:
                    break
                taken.add(candidate)
        return any(displaced(reader, trial, (member for member in placed if member.candidate in taken), profile))

    def _has_capacity(self, uid: str, requests: Requests) -> bool:
        """Whether the candidate with this UID has enough free resources for `requests`. It runs no filter."""
        state = self._reader.state
        capacity = state.candidates[uid].capacity or {}
        use = state.occupancy.ledger.use(uid)
        return all(use.get(name, 0) + amount <= capacity.get(name, inf) for name, amount in requests)


class Sharing:
    """Counts the candidates that have items of both Berth and another scheduler, where such races can happen."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._own = set[tuple[str, str]]()
        """(kind of item, name of a candidate) where Berth's items run. `_foreign` is the same for other schedulers."""
        self._foreign = set[tuple[str, str]]()

    def add(self, item: Item) -> None:
        """Note an item's candidate. It counts as Berth's if its replacement would be, as when routing was turned on."""
        eligibility = self._reader.kind(item).eligibility
        # An exempt item is a system Pod, which is left to kube-scheduler on purpose.
        if _competes(item) and not eligibility.is_exempt(item):
            is_ours = eligibility.is_replacement_ours(item)
            (self._own if is_ours else self._foreign).add((item.kind, item.assigned_name))

    def unguarded(self) -> int:
        """Count the shared candidates, unless the extender guards them."""
        return sum(not has_extender(self._reader.state, kind) for kind, _ in self._own & self._foreign)


def is_foreign(reader: Reader, item: Item) -> bool:
    """Whether another scheduler has placed the item, and it is no daemon."""
    return _competes(item) and not reader.kind(item).eligibility.is_ours(item)


def _competes(item: Item) -> bool:
    """Whether an item uses capacity and is no daemon. Every Node has daemons, and they rarely wait for capacity."""
    return item.holds_capacity and not item.is_daemon


def place_rival(
    reader: Reader, trial: Trial, rival: Item, feared: AbstractSet[str], *, only_there: bool = True
) -> str | None:
    """Place a rival in the trial on one of the `feared` candidates. Return the candidate's UID, or None if none fits.

    `feared` has the UIDs of the candidates that Berth wants for its own items. Without `only_there`, the rival may go
    to any candidate, but prefers a feared one unless another scores clearly better.
    """
    # The other scheduler does not see Berth's holds, so use a copy of the rival against which none counts.
    cycle = reader.new_cycle(above_holds(rival), trial=trial)
    columns = cycle.view.columns
    feared_rows = np.array(sorted(columns.row_of_uid[uid] for uid in feared if uid in columns.row_of_uid), np.intp)
    try:
        rows = feared_rows if only_there else np.arange(len(columns))
        feasible = rows[cycle.filter(rows) == 0]
        ranked = cycle.score(feasible)
        if not len(ranked.rows):
            return None
        bonus = _SCORE_MARGIN * np.isin(ranked.rows, feared_rows)
        row = int(ranked.rows[np.argmax(ranked.total + bonus)])
        trial.place(rival, columns.uids[row], cycle.reserve(row))
    except PluginError:
        return None  # nothing is known about this rival, and it must not fail the attempt of another item
    return columns.uids[row]


def displaced(reader: Reader, trial: Trial, placed: Iterable[Placed], profile: str) -> Iterator[bool]:
    """Place members in a trial that has rivals, and yield for each whether other items now keep it away."""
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
