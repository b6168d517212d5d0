"""Finds the first woken class that fits, so that a freed place costs one attempt however many classes wait.

A freed slot wakes 400 Runs that all differ. If each were tried, 399 would fail. So woken classes stay in the *line* of
their pool, and `find` picks the one to which `class_probe` *offers* the place:

1. Rule out all classes that need more than any candidate has free.
2. Run the filters for the first of the rest. If it fits, it gets the offer.
3. Otherwise rule out all classes that the same filters would reject, and repeat step 2.

The search goes on when the offered entry has been planned. What was ruled out stays so until a hinted event.

A class in line is not tried, so its status message can grow old. After each search, the class that has been in line
longest is therefore tried all the same, once the queue is idle. The sweep corrects the others.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from typing import TYPE_CHECKING, Final

import msgspec

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import FREEING
from berth_server.objects.frozen import Mutable
from berth_server.queue.backlog import Backlog, Heads
from berth_server.queue.backoff import LIMIT
from berth_server.queue.events import ClusterEvent, QueueingHint, Scope
from berth_server.queue.order import Order
from berth_server.queue.precedence import SCREENED_WORK
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import EntryClass, HintTable

if TYPE_CHECKING:
    from berth_server.queue.screen import Screen

_MORE_ROOM: Final = frozenset(QueueingHint(change, Scope.POOL) for change in FREEING)
CLASSES_A_STEP: Final = 64
"""For how many classes `find` runs the filters before it lets other work go on."""


class _Line(Mutable):
    """The classes of one pool that have a footprint."""

    backlogs: dict[Hashable, Backlog] = msgspec.field(default_factory=dict)
    """By their sort."""
    woken: OrderedDict[EntryClass, None] = msgspec.field(default_factory=OrderedDict)
    """The classes in line, the longest first."""
    searched: dict[Backlog, None] = msgspec.field(default_factory=dict)
    """The backlogs that may have an open head."""


class Offers:
    """The lines of all pools. It moves no entry."""

    def __init__(self, queues: SubQueues, hints: HintTable, notify: Callable[[], None]) -> None:
        self._queues = queues
        self._hints = hints
        self.screen: Screen | None = None
        """Without one, each woken class is tried."""
        self._notify = notify
        self._lines: dict[tuple[str, str], dict[PoolKey, _Line]] = {}
        """By (kind, namespace), which an event can affect as a whole."""
        self._pinned: dict[Hashable, dict[EntryClass, None]] = {}
        """The classes by the cause of their pin."""
        self._offered: dict[PoolKey, set[str]] = {}
        """The UIDs of the entries that have an offer, and are not planned yet."""
        self.to_search: dict[PoolKey, None] = {}
        """The pools in which `find` has work to do."""
        self._to_refresh: dict[PoolKey, None] = {}
        queues.waiting.on_class_removed = self._unfile

    def _line_of(self, pool: PoolKey) -> _Line | None:
        lines = self._lines.get((pool.kind, pool.namespace))
        return lines.get(pool) if lines else None

    # --- the search -------------------------------------------------------------------------------------------------

    def find(self, pool: PoolKey, now: float) -> EntryClass | None:
        """Return the first class in line that may fit, unless an earlier entry has an offer.

        If the pool is still in `to_search` after a None, the search has only paused.
        """
        self.to_search.pop(pool, None)
        line = self._line_of(pool)
        if line is None or not line.searched:
            return None
        for backlog in line.searched:
            self._rule_out_by_capacity(backlog)

        offered = [self._queues.order_before(self._queues.records[uid]) for uid in self._offered.get(pool, ())]
        for _ in range(CLASSES_A_STEP):
            first = _first_open(line)
            if first is None or any(order < first for order in offered):
                return None
            uid = first[-1]
            if not self._try_to_rule_out(uid, now):
                return self._queues.waiting.class_of(uid)
        self._ask_for_search(pool)
        return None

    def _rule_out_by_capacity(self, backlog: Backlog) -> None:
        assert self.screen is not None
        uid = backlog.any_open() if backlog.is_reopened else None
        backlog.is_reopened = False
        if uid is not None:
            _entry_class, heads = self._class_of(uid)
            if room := self.screen.room(uid, heads.footprint):
                backlog.rule_out(room)

    def _try_to_rule_out(self, uid: str, now: float) -> bool:
        """Rule out an entry's class, and all that fail for the same reason. Return False if it needs an attempt."""
        assert self.screen is not None
        entry_class, heads = self._class_of(uid)
        room = self.screen.too_little_room(uid, heads.footprint)
        if room is None:
            return False
        heads.backlog.rule_out(room)
        heads.backlog.hints |= self._hints.of(room.reasons)
        if heads.are_open:
            return False  # the entry has another signature by now, and its attempt moves it to another class

        # Thousands of classes may each have an obstacle of their own. Beyond the allowance, such a class backs off.
        allowance = self._queues.precedence.allowance
        if room.parts and allowance.covers_equal_levels(now):
            allowance.charge(SCREENED_WORK, now, now)
        elif room.parts:
            self.leave_line(entry_class)
            self._queues.clear_again_at(entry_class, now + LIMIT)
        return True

    def _class_of(self, uid: str) -> tuple[EntryClass, Heads]:
        entry_class = self._queues.waiting.class_of(uid)
        assert entry_class is not None
        assert entry_class.heads is not None
        return entry_class, entry_class.heads

    def _ask_for_search(self, pool: PoolKey) -> None:
        if pool not in self.to_search:
            self.to_search[pool] = None
            self._notify()

    def happened(self, event: ClusterEvent) -> None:
        """Search the classes in line again that the event may help."""
        lines = self._lines.get((event.pool.kind, event.pool.namespace))
        if not lines:
            return
        from_other_pool = {QueueingHint(event.kind, Scope.NAMESPACE)}
        from_own_pool = {QueueingHint(event.kind, Scope.POOL), *from_other_pool}
        for pool, line in lines.items():
            matching = from_own_pool if event.pool.name in ("", pool.name) else from_other_pool
            for backlog in line.backlogs.values():
                if not backlog.hints.isdisjoint(matching) and backlog.reopen():
                    line.searched[backlog] = None
                    self._ask_for_search(pool)
                    self.ask_for_refresh(pool)

    # --- offers -----------------------------------------------------------------------------------------------------

    def begin(self, pool: PoolKey, uid: str) -> None:
        """Note that an entry has an offer. Later classes wait until it ends."""
        self._offered.setdefault(pool, set()).add(uid)

    def offered_in(self, pool: PoolKey) -> Iterable[str]:
        """Return the UIDs of the pool's entries that have an offer."""
        return self._offered.get(pool, ())

    def has_offer(self, pool: PoolKey, uid: str) -> bool:
        """Whether the entry has an offer."""
        return uid in self._offered.get(pool, ())

    def end(self, pool: PoolKey, uid: str) -> None:
        """End the entry's offer, if it has one."""
        if self._offered and self.has_offer(pool, uid):
            self._offered[pool].remove(uid)
            if not self._offered[pool]:
                del self._offered[pool]
            if self.is_searching(pool):
                self._ask_for_search(pool)

    def is_searching(self, pool: PoolKey) -> bool:
        """Whether a class in the pool's line may still fit."""
        line = self._line_of(pool)
        return line is not None and bool(line.searched)

    # --- who is in line ---------------------------------------------------------------------------------------------

    def join_line(self, entry_class: EntryClass) -> None:
        """Put a woken class that has a footprint in line."""
        pool = entry_class.pools[0]
        line = self._line_of(pool)
        heads = entry_class.heads
        assert line is not None
        assert heads is not None
        self._queues.waiting.stop_waking(entry_class)  # from now on, an event costs nothing for this class
        entry_class.is_in_line = True
        line.woken[entry_class] = None
        line.searched[heads.backlog] = None
        heads.set_woken(is_woken=True)
        heads.backlog.hints.update(entry_class.hints, _MORE_ROOM)
        self._ask_for_search(pool)
        self.ask_for_refresh(pool)

    def leave_line(self, entry_class: EntryClass) -> None:
        """Take a class out of the line, if it is there."""
        if not entry_class.is_in_line:
            return
        pool = entry_class.pools[0]
        line = self._line_of(pool)
        assert line is not None
        assert entry_class.heads is not None
        entry_class.is_in_line = False
        entry_class.heads.set_woken(is_woken=False)
        del line.woken[entry_class]
        if not line.woken:
            line.searched.clear()
            self.to_search.pop(pool, None)
            self._to_refresh.pop(pool, None)

    def has_line(self, pool: PoolKey) -> bool:
        """Whether any class is in the pool's line."""
        line = self._line_of(pool)
        return line is not None and bool(line.woken)

    # --- status messages --------------------------------------------------------------------------------------------

    def ask_for_refresh(self, pool: PoolKey) -> None:
        """Have one class of the pool's line tried for the sake of its message."""
        if pool not in self._to_refresh and self.has_line(pool):
            self._to_refresh[pool] = None
            self._notify()

    def pool_to_refresh(self) -> PoolKey | None:
        """Return a pool that is to be refreshed, and whose search has ended."""
        return next((pool for pool in self._to_refresh if not self.is_searching(pool)), None)

    def take_refresh(self) -> EntryClass | None:
        """Return a class that is to be tried for the sake of its message."""
        pool = self.pool_to_refresh()
        line = None if pool is None else self._line_of(pool)
        if pool is None or line is None:
            return None
        del self._to_refresh[pool]
        return next(iter(line.woken))

    # --- footprints -------------------------------------------------------------------------------------------------

    def file(self, entry_class: EntryClass, rejected_uid: str) -> None:
        """Store the footprint of a class that has just been blocked."""
        self.leave_line(entry_class)
        signature = entry_class.signature
        if self.screen is None or signature is None or entry_class.is_of_groups:
            return
        footprint = self.screen.footprint(rejected_uid)
        if entry_class.heads is not None and entry_class.heads.footprint == footprint:
            return
        self._unfile(entry_class)
        if footprint is None:
            return

        pool = entry_class.pools[0]
        line = self._lines.setdefault((pool.kind, pool.namespace), {}).setdefault(pool, _Line())
        if footprint.sort not in line.backlogs:
            line.backlogs[footprint.sort] = Backlog(self._queues.shares, len(footprint.amounts), len(signature))
        entry_class.heads = Heads(line.backlogs[footprint.sort], footprint, signature, entry_class.waiting)
        if footprint.pin is not None:
            self._pinned.setdefault(footprint.pin.cause, {})[entry_class] = None

    @property
    def has_pins(self) -> bool:
        """Whether any class has a pin."""
        return bool(self._pinned)

    def unpin(self, cause: Hashable) -> list[EntryClass]:
        """Drop the footprints whose pin has this cause, and return their classes."""
        classes = list(self._pinned.get(cause, ()))
        for entry_class in classes:
            self._unfile(entry_class)
        return classes

    def _unfile(self, entry_class: EntryClass) -> None:
        heads = entry_class.heads
        if heads is None:
            return
        self.leave_line(entry_class)
        entry_class.heads = None
        heads.remove()
        if pin := heads.footprint.pin:
            del self._pinned[pin.cause][entry_class]
            if not self._pinned[pin.cause]:
                del self._pinned[pin.cause]
        if not heads.backlog:
            self._drop_backlog(entry_class.pools[0], heads.footprint.sort)

    def _drop_backlog(self, pool: PoolKey, sort: Hashable) -> None:
        lines = self._lines[pool.kind, pool.namespace]
        line = lines[pool]
        line.searched.pop(line.backlogs.pop(sort), None)
        if not line.backlogs:
            del lines[pool]
        if not lines:
            del self._lines[pool.kind, pool.namespace]


def _first_open(line: _Line) -> Order | None:
    """Return the order of the line's first open head, and stop searching the backlogs that have none."""
    firsts = {backlog: first for backlog in line.searched if (first := backlog.first_open())}
    line.searched = dict.fromkeys(firsts)
    return min(firsts.values(), default=None)
