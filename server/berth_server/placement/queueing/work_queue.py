"""The work list: which key is next, and until when whoever took it may keep it.

It lives beside the state because it needs every event; the driver, in process or remote, only takes from it. What falls
due here (holds, leases, backoffs, messages) happens when `placement.context.timekeeper` says that its time has come. How keys
come in is `handlers`, where they go after an attempt is `endings`.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from berth_server.api import results
from berth_server.api.ports import LEASE_SECONDS
from berth_server.api.requests import ExistingItem
from berth_server.placement.context.attempts import Attempt
from berth_server.placement.context.core import Core
from berth_server.placement.context.notifier import Notifier
from berth_server.placement.queueing.event_handlers import EventHandlers
from berth_server.placement.queueing.group_endings import give_back
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.requeuer import Requeuer
from berth_server.placement.queueing.stale_view import StaleViewTracker
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.key import Popped
from berth_server.queue.outcomes import Error

NO_ROOM: Final = (0, frozenset[str]())


class WorkQueue:
    """Hands keys out and ends what falls due; its parts feed the queue and move keys whose attempt is done."""

    def __init__(self, core: Core, reporter: Reporter) -> None:
        self._core = core
        self._reporter = reporter
        self.news = Notifier(core.clock)
        self.behind = StaleViewTracker()
        self.groups = GroupKeys(core, self.news)
        reporter.members = self.groups.waiting
        self._requeuer = Requeuer(core, reporter, self.behind, self.groups)
        self.popped = self.ended = 0
        """Attempts since the start."""
        self.handlers = EventHandlers(core, reporter, self.news, self.behind, self.groups)

    # --- keys out -------------------------------------------------------------------------------------------------

    async def pop(self, *, max_items: int, wait: float, lease: float) -> Sequence[results.PoppedItem]:
        """See ports.Service."""
        deadline = self._core.clock.monotonic() + wait
        while True:
            popped = self.take(max_items, lease)
            while not popped and self._passes_on():
                await asyncio.sleep(0)
                popped = self.take(max_items, lease)
            if popped or deadline <= self._core.clock.monotonic():
                return popped
            await self.news.until(deadline)

    def take(self, max_items: int, lease: float = LEASE_SECONDS) -> Sequence[results.PoppedItem]:
        """Take what is next now, without waiting."""
        core = self._core
        core.reader.run_due_timers()
        now = core.clock.monotonic()
        found = []
        paused = core.breaker.paused()
        room, besides = core.breaker.room(max_items) if self._core.queue.ready(now) else NO_ROOM
        for popped in self._core.queue.pop(now, room, besides, paused):
            core.breaker.taken(popped.key.pool.kind, popped.key.uid)
            found.append(self._begin(popped, now, lease))
        self._reporter.look()
        self.popped += len(found)
        return found

    def _begin(self, popped: Popped, now: float, lease: float) -> results.PoppedItem:
        core, uid = self._core, popped.key.uid
        attempt = core.attempts.start(popped.attempt, uid, now=now, lease=lease, is_group=popped.key.is_group)
        if popped.key.is_group:
            root = core.state.groups.by_uid(uid)
            named = ExistingItem(root.kind, root.namespace, root.name, uid)
            return results.PoppedItem(attempt.id, named, 1, attempt.lease_until, is_group=True)
        item = core.state.items[uid]
        named = ExistingItem(item.kind, item.namespace, item.name, uid)
        independent = core.kind(item).is_independent(item)
        return results.PoppedItem(attempt.id, named, item.attempt, attempt.lease_until, is_independent=independent)

    def _passes_on(self) -> bool:
        """Whether the queue has more than it looked at: those that joined their class took its time."""
        now = self._core.clock.monotonic()
        return self._core.queue.ready(now, self._core.breaker.paused()) and self._core.breaker.room(1)[0] > 0

    def reserved(self, attempt_id: str) -> None:
        """Somebody has got room under that attempt: those that are like it are next."""
        attempt = self._core.attempts.find(attempt_id)
        if attempt is not None:
            self._core.queue.reserved(attempt.number, self._core.clock.monotonic())
            self.news.notify()

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        try:
            await self._requeuer.end(self._core.attempts.end(attempt_id))
        finally:
            self.news.notify()
        self.ended += 1

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service."""
        now = self._core.clock.monotonic()
        for attempt in filter(None, map(self._core.attempts.find, attempt_ids)):
            self._lose(attempt, now)
        self.news.notify()

    def _lose(self, attempt: Attempt, now: float) -> None:
        """Give back what is not bound; a write that is out goes on, and its end activates the key."""
        self._core.attempts.end(attempt.id)
        give_back(self._core, attempt)
        self._core.queue.done(attempt.number, Error("the lease of the attempt ended"), now)

    # --- time -----------------------------------------------------------------------------------------------------

    def next_due(self) -> float:
        """See Timed."""
        core = self._core
        return min(
            core.reservations.next_due(),
            core.attempts.next_end(),
            self._core.queue.next_due(),
            self.groups.next_due(),
            core.breaker.next_probe(),
            self._reporter.next_due(),
        )

    def pass_time(self, now: float) -> None:
        """See Timed: holds, leases, backoffs, retry delays, probes and messages."""
        core = self._core
        core.reservations.pass_time(now)
        core.ingest.flush_events()
        for attempt in core.attempts.overdue(now):
            self._lose(attempt, now)
        self.groups.pass_time(now)
        self._core.queue.pass_time(now)
        self._reporter.pass_time(now)
        self.news.notify()

    def counts(self) -> dict[str, int]:
        """Return how many keys are in each state, and how many events are kept for attempts in flight."""
        states = {state.name.lower(): count for state, count in self._core.queue.counts().items()}
        return {**states, "inflight_events": self._core.queue.inflight_events}
