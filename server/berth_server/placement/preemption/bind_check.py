"""Finds out whether a preemptor could be bound, so that nobody is evicted for an item that the API server refuses.

For example, a webhook may refuse every binding in a namespace. So `Actuator` sends a preemptor's binding as a dry run
before it evicts. For a gang, one member stands for all.

A dry run of a binding passes through authorization and admission, so a webhook can make it hang. It must never be
awaited in a scheduling cycle, which only reads the last result, with `objection`.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.ports import KubeError
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.writes import Binding
from berth_server.placement.binding.failures import status_of
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import try_bind
from berth_server.queue.pending import PendingQueue

HOLD_SECONDS: Final = 2.0
"""How long a preemption may hold capacity without an answer. Then it is called off, and the dry run goes on alone."""


@dataclass(eq=False)
class BindCheck:
    """Sends the dry runs, and remembers their results. An argument `preemptor` is the UID of a key of the queue."""

    _reader: Reader
    _dispatcher: Dispatcher
    _health: BindHealth
    _queue: PendingQueue
    _failed: dict[str, str] = field(default_factory=dict)
    """Why the last dry run of a waiting item failed, by its UID."""
    _admitted: dict[str, int] = field(default_factory=dict)
    """For each item whose dry run has succeeded, by UID: how many of its real binds had failed until then.

    Another failed bind changes that number, so the success no longer counts.
    """
    _running: dict[str, asyncio.Event] = field(default_factory=dict)
    """The dry runs in flight, by the UID of the item. The event is set by the answer, or after HOLD_SECONDS."""
    _late: dict[str, str] = field(default_factory=dict)
    """For each dry run in flight that has exceeded HOLD_SECONDS, by the item's UID: the item's namespace."""

    def objection(self, preemptor: str, plan: Preemption) -> str:
        """Return why the plan's members are not expected to be bound, or "".

        A failed dry run is repeated in the background, and its success wakes the key `preemptor`. Starting the
        preemption to find that out would hold the capacity again and again.
        """
        member = self._most_doubtful(plan)
        failures = self._health.failures(member.item.uid)
        # A dry run says nothing about failures of claims (`in_pre_bind`), and a Run, whose assignment is no binding,
        # has no dry run. In those cases the history of real binds decides.
        if failures.is_persistent and (failures.in_pre_bind or not self._target(member)):
            return f"the last {failures.count} binds of {member.item.title} have failed"
        item = member.item
        # While one dry run of a namespace fails or hangs, its other preemptors must not hold the capacity in turns.
        failed_items = filter(None, map(self._reader.state.items.get, self._failed))
        is_doubtful = item.namespace in self._late.values() or any(
            other.namespace == item.namespace for other in failed_items
        )
        if not is_doubtful or self._is_admitted(member):
            return ""
        self._start(preemptor, member)
        return self._failed.setdefault(item.uid, _not_accepted(item))

    async def dry_run(self, preemptor: str, plan: Preemption) -> str:
        """Return "" if the API server would bind, or else why not. This takes at most HOLD_SECONDS."""
        member = self._most_doubtful(plan)
        if not self._is_admitted(member):
            await self._start(preemptor, member).wait()
        return "" if self._is_admitted(member) else self._failed.get(member.item.uid, _not_accepted(member.item))

    def forget(self, uid: str) -> None:
        """Forget the dry runs of an item."""
        self._failed.pop(uid, None)
        self._admitted.pop(uid, None)

    def _is_admitted(self, member: Placed) -> bool:
        """Whether a member's dry run has succeeded and still counts, or the member needs none."""
        uid = member.item.uid
        if not self._target(member):
            return True
        return self._admitted.get(uid) == self._health.failures(uid).count

    def _start(self, preemptor: str, member: Placed) -> asyncio.Event:
        """Start a member's dry run, unless one is in flight. Return the event to wait for."""
        item = member.item
        if item.uid not in self._running:
            self._running[item.uid] = asyncio.Event()
            self._dispatcher.tasks.start(self._run(preemptor, item, self._target(member)), f"dry run of {item.uid}")
        return self._running[item.uid]

    async def _run(self, preemptor: str, item: Item, target: str) -> None:
        """Send one dry run and record its result. A success wakes a preemptor that had to wait for it."""

        def stop_waiting() -> None:
            self._late[item.uid] = item.namespace
            self._running[item.uid].set()

        clock = self._reader.clock
        timer = clock.call_at(clock.monotonic() + HOLD_SECONDS, stop_waiting)
        try:
            why = await self._send(item, target)
            was_put_off = item.uid in self._failed or item.uid in self._late
        finally:
            timer.cancel()
            self._late.pop(item.uid, None)
            self._running.pop(item.uid).set()

        self.forget(item.uid)
        if not is_waiting(self._reader.state.items.get(item.uid)):
            return  # `forget` will not be called for this item again, so a stored result would stay for ever
        if why:
            self._failed[item.uid] = why
            return
        self._admitted[item.uid] = self._health.failures(item.uid).count
        if was_put_off:
            self._queue.activate(preemptor, clock.monotonic(), reset=True)  # `reset` ends the key's backoff

    async def _send(self, item: Item, target: str) -> str:
        """Return "" if the API server accepts the dry run, or else why not."""
        try:
            await self._dispatcher.send(try_bind(item, target), Lane.BIND)
        except KubeError as error:
            status = status_of(error)
            return f"the API server refuses to bind {item.title}: {status}" if status else _not_accepted(item)
        return ""

    def _most_doubtful(self, plan: Preemption) -> Placed:
        """Return the member whose bind is likeliest to fail: one whose dry run has failed, or else by failed binds."""

        def doubt(member: Placed) -> tuple[bool, int]:
            return member.item.uid in self._failed, self._health.failures(member.item.uid).count

        return max(plan.placed, key=doubt)

    def _target(self, member: Placed) -> str:
        """Return the name of a member's candidate, or "" if that is gone or the assignment is no binding."""
        candidate = self._reader.state.candidates.get(member.candidate)
        if candidate is None:
            return ""
        assignment = self._reader.kind(member.item).writes.assignment(candidate)
        return candidate.name if isinstance(assignment, Binding) else ""


def _not_accepted(item: Item) -> str:
    return f"the API server has not accepted a dry run to bind {item.title}"
