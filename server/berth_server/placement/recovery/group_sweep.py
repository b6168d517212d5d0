"""Periodically dry-runs a few unschedulable group trees, and activates those that fit.

Normally a queueing hint (a rule that names the cluster events that can help) activates a tree. But members are placed
greedily, so an event that matches no hint can still help: it sends an earlier member elsewhere, which leaves space for
a later member. So it is not necessarily a bug if this sweep finds a tree that fits. Each such tree is counted in a
metric and logged.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from berth_server.objects.group import Group
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.queue.pending import PendingQueue

TREES_A_SWEEP: Final = 16


@dataclass(eq=False)
class GroupSweeper:
    """Cycles through the trees that are waiting for an event, oldest first."""

    _reader: Reader
    _queue: PendingQueue
    _telemetry: Telemetry
    _keys: GroupKeys
    _would_fit: Callable[[Group], Awaitable[bool]]
    _left: list[Group] = field(default_factory=list)
    """The roots that the current pass has yet to check. When the list is empty, the next pass begins."""

    async def sweep(self) -> int:
        """Check the next batch of trees, activate those that would fit, and return their number."""
        waits = self._queue.waits_for_event
        if not self._left:
            self._left = sorted(
                (group for group in self._reader.state.groups if waits(group.uid)), key=lambda group: group.arrival
            )
        batch = self._left[:TREES_A_SWEEP]
        self._left = self._left[TREES_A_SWEEP:]
        rescued = 0
        for root in batch:
            await asyncio.sleep(0)
            # `_would_fit` pauses, and an event may wake the tree meanwhile. So ask the queue again afterwards.
            if waits(root.uid) and await self._would_fit(root) and waits(root.uid):
                rescued += 1
                self._keys.retry_now(root.uid)
                self._telemetry.metrics.queue_activations["group_sweep"].inc()
                self._telemetry.log.warning("the sweep activated a group that fits", group=root.title)
        return rescued
