"""The sweep for trees of groups: a dry run of a few that wait, to find one that would fit.

Members are placed greedily, so a change that cures no rejection can still make room: an earlier member goes elsewhere,
and a later one fits. A tree that is found here is therefore counted, but it is not proof of a bug.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from berth_server.objects.group import Group
from berth_server.placement.context.core import Core
from berth_server.placement.queueing.group_keys import GroupKeys

TREES_A_SWEEP: Final = 16


class GroupSweeper:
    """Goes round all trees that wait for a cure, oldest first."""

    def __init__(self, core: Core, keys: GroupKeys, would_fit: Callable[[Group], Awaitable[bool]]) -> None:
        self._core = core
        self._keys = keys
        self._would_fit = would_fit
        self._left: list[Group] = []

    async def sweep(self) -> int:
        """Look at the next trees and activate those that would fit; return how many."""
        core, waits = self._core, self._core.queue.waits_for_event
        if not self._left:
            self._left = sorted((each for each in core.state.groups if waits(each.uid)), key=lambda each: each.arrival)
        looked, self._left = self._left[:TREES_A_SWEEP], self._left[TREES_A_SWEEP:]
        rescued = 0
        for root in looked:
            await asyncio.sleep(0)
            if waits(root.uid) and await self._would_fit(root) and waits(root.uid):
                rescued += 1
                self._keys.retry_now(root.uid)
                core.metrics.queue_activations["sweep"].inc()
                core.log.warning("a group fits and no event woke it", group=root.title)
        return rescued
