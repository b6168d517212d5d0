"""Periodically dry-runs a few unschedulable group trees, and activates those that fit.

Normally a queueing hint (a rule that names the cluster events that can help) activates a tree. But members are placed
greedily, so an event that matches no hint can still help: it sends an earlier member elsewhere, which leaves space for
a later member. So it is not necessarily a bug if this sweep finds a tree that fits. Each such tree is counted in a
metric and logged.

A tree that the queue rules out by counting gets no attempts, so its status grows old. The sweep has it tried if it
waits for other reasons by now.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from berth_server.objects.group import Group
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait

TREES_A_SWEEP: Final = 16


@dataclass(eq=False)
class GroupSweeper:
    """Cycles through the trees that are waiting for an event, oldest first."""

    _reader: Reader
    _queue: SchedulingQueue
    _telemetry: Telemetry
    _entries: GroupEntries
    _dry_run: Callable[[Group], Awaitable[Wait | bool]]
    _unchecked_roots: list[Group] = field(default_factory=list)
    """The roots that the current pass has yet to check. When the list is empty, the next pass begins."""

    async def sweep(self) -> int:
        """Check the next batch of trees, activate those that would fit, and return their number."""
        activated = 0
        for root in self._take_next_batch():
            await asyncio.sleep(0)
            result = await self._result_if_waiting(root)
            shown = self._queue.wait_of(root.uid)
            if result is True:
                self._activate(root)
                activated += 1
            elif result and shown and set(result.reasons) != set(shown.reasons):
                self._queue.refresh(root.uid, self._reader.clock.monotonic())
        return activated

    def _take_next_batch(self) -> list[Group]:
        if not self._unchecked_roots:
            waiting_roots = [group for group in self._reader.state.groups if self._queue.waits_for_event(group.uid)]
            self._unchecked_roots = sorted(waiting_roots, key=lambda group: group.arrival)
        batch = self._unchecked_roots[:TREES_A_SWEEP]
        self._unchecked_roots = self._unchecked_roots[TREES_A_SWEEP:]
        return batch

    async def _result_if_waiting(self, root: Group) -> Wait | bool:
        if not self._queue.waits_for_event(root.uid):
            return False
        result = await self._dry_run(root)
        # The dry run pauses, and an event may have woken the tree meanwhile.
        return self._queue.waits_for_event(root.uid) and result

    def _activate(self, root: Group) -> None:
        self._entries.retry_now(root.uid)
        self._telemetry.metrics.queue_activations["group_sweep"].inc()
        self._telemetry.log.warning("the sweep activated a group that fits", group=root.title)
