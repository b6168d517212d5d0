"""The work list: which key is next, and until when whoever took it may keep it.

It lives beside the state because it needs every event; the driver, in process or remote, only takes from it. What falls
due here (holds, leases, backoffs, messages) happens when `placement.timekeeper` says that its time has come. How keys
come in is `arrivals`, where they go after an attempt is `endings`.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from berth_server.placement import answers
from berth_server.placement.core import Core
from berth_server.placement.ports import LEASE_SECONDS
from berth_server.placement.questions import ExistingItem
from berth_server.placement.work.arrivals import Arrivals
from berth_server.placement.work.attempts import Attempt
from berth_server.placement.work.behind import Behind
from berth_server.placement.work.endings import Endings
from berth_server.placement.work.group_endings import give_back
from berth_server.placement.work.group_keys import GroupKeys
from berth_server.placement.work.news import News
from berth_server.placement.work.reporter import Reporter
from berth_server.queue.key import Popped
from berth_server.queue.outcomes import Error

NO_ROOM: Final = (0, frozenset[str]())


class Work:
    """Hands keys out and ends what falls due; its parts feed the queue and move keys whose attempt is done."""

    def __init__(self, core: Core, reporter: Reporter) -> None:
        self._core = core
        self._reporter = reporter
        self.news = News(core.clock)
        self.behind = Behind()
        self.groups = GroupKeys(core, self.news)
        reporter.members = self.groups.waiting
        self._endings = Endings(core, reporter, self.behind, self.groups)
        self.popped = self.ended = 0
        """Attempts since the start."""
        self.arrivals = Arrivals(core, reporter, self.news, self.behind, self.groups)

    # --- keys out -------------------------------------------------------------------------------------------------

    async def pop(self, *, max_items: int, wait: float, lease: float) -> Sequence[answers.PoppedItem]:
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

    def take(self, max_items: int, lease: float = LEASE_SECONDS) -> Sequence[answers.PoppedItem]:
        """Take what is next now, without waiting."""
        core = self._core
        core.reader.let_time_pass()
        now = core.clock.monotonic()
        found = []
        paused = core.brakes.paused()
        room, besides = core.brakes.room(max_items) if self._core.queue.ready(now) else NO_ROOM
        for popped in self._core.queue.pop(now, room, besides, paused):
            core.brakes.taken(popped.key.pool.kind, popped.key.uid)
            found.append(self._begin(popped, now, lease))
        self._reporter.look()
        self.popped += len(found)
        return found

    def _begin(self, popped: Popped, now: float, lease: float) -> answers.PoppedItem:
        core, uid = self._core, popped.key.uid
        attempt = core.attempts.start(popped.attempt, uid, now=now, lease=lease, is_group=popped.key.is_group)
        if popped.key.is_group:
            root = core.state.groups.by_uid(uid)
            named = ExistingItem(root.kind, root.namespace, root.name, uid)
            return answers.PoppedItem(attempt.id, named, 1, attempt.lease_until, is_group=True)
        item = core.state.items[uid]
        named = ExistingItem(item.kind, item.namespace, item.name, uid)
        independent = core.kind(item).is_independent(item)
        return answers.PoppedItem(attempt.id, named, item.attempt, attempt.lease_until, is_independent=independent)

    def _passes_on(self) -> bool:
        """Whether the queue has more than it looked at: those that joined their class took its time."""
        now = self._core.clock.monotonic()
        return self._core.queue.ready(now, self._core.brakes.paused()) and self._core.brakes.room(1)[0] > 0

    def reserved(self, attempt_id: str) -> None:
        """Somebody has got room under that attempt: those that are like it are next."""
        attempt = self._core.attempts.find(attempt_id)
        if attempt is not None:
            self._core.queue.reserved(attempt.number, self._core.clock.monotonic())
            self.news.tell()

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        try:
            await self._endings.end(self._core.attempts.end(attempt_id))
        finally:
            self.news.tell()
        self.ended += 1

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service."""
        now = self._core.clock.monotonic()
        for attempt in filter(None, map(self._core.attempts.find, attempt_ids)):
            self._lose(attempt, now)
        self.news.tell()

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
            core.brakes.next_probe(),
            self._reporter.next_due(),
        )

    def pass_time(self, now: float) -> None:
        """See Timed: holds, leases, backoffs, retry delays, probes and messages."""
        core = self._core
        core.reservations.pass_time(now)
        core.ingest.tell()
        for attempt in core.attempts.overdue(now):
            self._lose(attempt, now)
        self.groups.pass_time(now)
        self._core.queue.pass_time(now)
        self._reporter.pass_time(now)
        self.news.tell()

    def counts(self) -> dict[str, int]:
        """Return how many keys are in each state, and how many events are kept for attempts in flight."""
        states = {state.name.lower(): count for state, count in self._core.queue.counts().items()}
        return {**states, "inflight_events": self._core.queue.inflight_events}
