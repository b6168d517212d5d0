"""Finds out whether a preemptor could be bound, so that nobody is evicted for an item that the API server refuses.

For example, a webhook may refuse every binding in a namespace. So `Actuator` sends a preemptor's binding as a dry run
before it evicts. For a gang, one member stands for all.

A dry run of a binding passes through authorization and admission, so a webhook can make it hang. It must never be
awaited in a scheduling cycle. So there are two ways in:

- Usually the preemption starts, keeps its capacity, and awaits `dry_run` in the background. If that fails, or has no
  answer after KEEP_SECONDS, the preemption is called off.
- From then on, `objection` stops the preemptors of that namespace before they start, and only reads stored results.
  It sends a preemptor's own dry run in the background, whose success clears that preemptor and wakes it.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.ports import KubeError
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.writes import Binding
from berth_server.placement.binding.brake import BindBrake
from berth_server.placement.binding.failures import status_of
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import try_bind
from berth_server.queue.scheduling_queue import SchedulingQueue

KEEP_SECONDS: Final = 2.0
"""How long a preemption may keep capacity without an answer. Then it is called off, and the dry run goes on alone."""


@dataclass(eq=False)
class BindCheck:
    """Sends the dry runs, and remembers their results. An argument `entry_uid` is the preemptor's queue entry."""

    _reader: Reader
    _dispatcher: Dispatcher
    _brake: BindBrake
    _queue: SchedulingQueue
    _why_failed: dict[str, str] = field(default_factory=dict)
    """Why the last dry run of a waiting item failed, by its UID."""
    _failed_binds_at_success: dict[str, int] = field(default_factory=dict)
    """For each item whose dry run has succeeded, by UID: how many of its real binds had failed until then.

    The success counts only while that number is unchanged.
    """
    _in_flight: dict[str, asyncio.Event] = field(default_factory=dict)
    """The dry runs in flight, by the UID of the item. The event is set by the answer, or after KEEP_SECONDS."""
    _namespace_of_overdue: dict[str, str] = field(default_factory=dict)
    """For each dry run in flight that has exceeded KEEP_SECONDS, by the item's UID: the item's namespace."""

    def objection(self, entry_uid: str, plan: Preemption) -> str:
        """Return why the plan's members are not expected to be bound, or "".

        A failed dry run is repeated in the background, and its success wakes the preemptor. Starting the
        preemption to find that out would keep the capacity again and again.
        """
        member = self._choose_member_to_try(plan)
        item = member.item
        failures = self._brake.failures(item.uid)
        # A dry run says nothing about failures of claims, which happen in PreBind, and some members have no dry run.
        # In those cases the history of real binds decides.
        if failures.has_used_up_retries and (failures.in_pre_bind or not self._needs_dry_run(member)):
            return f"the last {failures.count} binds of {item.title} have failed"

        # While one dry run of a namespace fails or hangs, its other preemptors must not keep the capacity one by one.
        if not self._has_bad_dry_run_in(item.namespace) or self._is_cleared_to_bind(member):
            return ""
        self._start_dry_run(entry_uid, member)
        # The item counts as failed until its own dry run succeeds, so that this success wakes the preemptor.
        return self._why_failed.setdefault(item.uid, _describe_no_success(item))

    def _has_bad_dry_run_in(self, namespace: str) -> bool:
        """Whether the dry run of any item in a namespace hangs or has failed."""
        if namespace in self._namespace_of_overdue.values():
            return True
        for uid in self._why_failed:
            item = self._reader.state.items.get(uid)
            if item is not None and item.namespace == namespace:
                return True
        return False

    async def dry_run(self, entry_uid: str, plan: Preemption) -> str:
        """Return "" if the API server would bind, or else why not. This takes at most KEEP_SECONDS."""
        member = self._choose_member_to_try(plan)
        if self._is_cleared_to_bind(member):
            return ""

        await self._start_dry_run(entry_uid, member).wait()
        if self._is_cleared_to_bind(member):
            return ""
        return self._why_failed.get(member.item.uid, _describe_no_success(member.item))

    def forget(self, uid: str) -> None:
        """Forget the dry runs of an item."""
        self._why_failed.pop(uid, None)
        self._failed_binds_at_success.pop(uid, None)

    def _is_cleared_to_bind(self, member: Placed) -> bool:
        """Whether a member's dry run has succeeded and still counts, or the member needs none."""
        uid = member.item.uid
        if not self._needs_dry_run(member):
            return True
        return self._failed_binds_at_success.get(uid) == self._brake.failures(uid).count

    def _start_dry_run(self, entry_uid: str, member: Placed) -> asyncio.Event:
        """Start a member's dry run, unless one is in flight. Return the event to wait for."""
        item = member.item
        if item.uid not in self._in_flight:
            self._in_flight[item.uid] = asyncio.Event()
            target = self._find_target_name(member)
            self._dispatcher.tasks.start(self._send_and_record(entry_uid, item, target), f"dry run of {item.uid}")
        return self._in_flight[item.uid]

    async def _send_and_record(self, entry_uid: str, item: Item, target: str) -> None:
        """Send one dry run and record its result. A success wakes a preemptor that had to wait for it."""

        def stop_waiting() -> None:
            self._namespace_of_overdue[item.uid] = item.namespace
            self._in_flight[item.uid].set()

        clock = self._reader.clock
        timer = clock.call_at(clock.monotonic() + KEEP_SECONDS, stop_waiting)
        try:
            why = await self._send(item, target)
            has_delayed_preemptor = item.uid in self._why_failed or item.uid in self._namespace_of_overdue
        finally:
            timer.cancel()
            self._namespace_of_overdue.pop(item.uid, None)
            self._in_flight.pop(item.uid).set()

        self.forget(item.uid)
        if not is_waiting(self._reader.state.items.get(item.uid)):
            return  # `forget` will not be called for this item again, so a stored result would stay for ever
        if why:
            self._why_failed[item.uid] = why
            return
        self._failed_binds_at_success[item.uid] = self._brake.failures(item.uid).count
        if has_delayed_preemptor:
            self._queue.activate(entry_uid, clock.monotonic(), reset=True)  # `reset` ends the entry's backoff

    async def _send(self, item: Item, target: str) -> str:
        """Return "" if the API server accepts the dry run, or else why not."""
        try:
            await self._dispatcher.send(try_bind(item, target), Lane.BIND)
        except KubeError as error:
            status = status_of(error)
            return f"the API server refuses to bind {item.title}: {status}" if status else _describe_no_success(item)
        return ""

    def _choose_member_to_try(self, plan: Preemption) -> Placed:
        """Return the member whose bind is likeliest to fail: one whose dry run has failed, or else by failed binds."""

        def likelihood_of_failure(member: Placed) -> tuple[bool, int]:
            return member.item.uid in self._why_failed, self._brake.failures(member.item.uid).count

        return max(plan.placed, key=likelihood_of_failure)

    def _needs_dry_run(self, member: Placed) -> bool:
        """Whether a member has a binding to try. A Run has none, because it is assigned through its status."""
        return bool(self._find_target_name(member))

    def _find_target_name(self, member: Placed) -> str:
        """Return the name of a member's candidate, or "" if that is gone or the assignment is no binding."""
        candidate = self._reader.state.candidates.get(member.candidate)
        if candidate is None:
            return ""
        assignment = self._reader.kind(member.item).writes.assignment(member.item, candidate)
        return candidate.name if isinstance(assignment, Binding) else ""


def _describe_no_success(item: Item) -> str:
    return f"the API server has not accepted a dry run to bind {item.title}"
