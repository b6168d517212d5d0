"""Periodically checks whether any unschedulable item would fit now. `GroupSweeper` does the same for trees of groups.

This is a safety net for queueing hints, the rules that name the cluster events after which an item is retried. If an
item fits, a hint failed to wake it. That is a bug, so it is counted in a metric and logged. Normal scheduling does not
depend on the sweep, so the sweep can be slow.

The queue rules out most woken items without an attempt. If such an item waits for other reasons than its status says,
the sweep has it tried.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from berth_server.api.verdict import VerdictCode
from berth_server.framework.extension_points import PluginError
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.cycle.warm_ups import WarmUps
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait

PERIOD_SECONDS: Final = 30.0
ENTRIES_A_SWEEP: Final = 256
TREES_A_SWEEP: Final = 16


class Sweeper:
    """Checks the queue entries that are waiting for a cluster event, one batch per sweep."""

    def __init__(
        self,
        reader: Reader,
        queue: SchedulingQueue,
        telemetry: Telemetry,
        warm_ups: WarmUps,
        *,
        entries: int = ENTRIES_A_SWEEP,
    ) -> None:
        self._warm_ups = warm_ups
        self._reader = reader
        self._queue = queue
        self._telemetry = telemetry
        self._batch_size = entries
        self._unchecked_uids: list[str] = []
        """The UIDs that the current pass has yet to check. When the list is empty, the next pass begins."""

    async def sweep(self) -> int:
        """Check the next batch of entries, activate those that would fit, and return their number."""
        activated = 0
        batch = self._take_next_batch()
        async for uid in ShortSteps(self._reader.clock).each(batch):
            item = await self._item_after_warm_up(uid)
            evaluation = self._evaluate(item) if item is not None and self._queue.waits_for_event(uid) else None
            if evaluation is None:
                continue
            with suppress(PluginError):  # the item's next attempt reports the error
                if evaluation.verdict().code is VerdictCode.FITS:
                    self._activate(evaluation.item)
                    activated += 1
                elif self._has_outdated_message(evaluation) or _must_fail(evaluation):
                    self._queue.refresh(uid, self._reader.clock.monotonic())
        return activated

    def _take_next_batch(self) -> list[str]:
        if not self._unchecked_uids:
            self._unchecked_uids = self._queue.unschedulable()
        batch = self._unchecked_uids[: self._batch_size]
        self._unchecked_uids = self._unchecked_uids[self._batch_size :]
        return batch

    async def _item_after_warm_up(self, uid: str) -> Item | None:
        """Build the indexes that the filters need for an item, and return the item as it is afterwards."""
        item = self._reader.state.items.get(uid)
        if item is None:
            return None
        has_paused = await self._reader.warm_up(item, indexes_only=True)
        return self._reader.state.items.get(uid) if has_paused else item

    def _activate(self, item: Item) -> None:
        self._queue.activate(item.uid, self._reader.clock.monotonic())
        self._telemetry.metrics.queue_activations["sweep"].inc()
        self._telemetry.log.warning("a wake-up was lost", item=item.title, run_uid=item.uid, namespace=item.namespace)

    def _has_outdated_message(self, evaluation: Evaluation) -> bool:
        wait = self._queue.wait_of(evaluation.item.uid)
        return wait is not None and wait.reasons != tuple(each.reason for each in evaluation.summary().reasons)

    def _evaluate(self, item: Item) -> Evaluation | None:
        """Return what a driver's attempt would evaluate now, or None if it would stop before the filters."""
        if item.uid in self._reader.state.reserved:
            return None
        if not self._warm_ups.try_now(item.namespace, [item]):
            return None  # its device selectors are too slow to evaluate now
        if self._reader.ineligibility(item) is not None:
            return None
        if why_left_to_caller(self._reader, [item]):
            return None  # a label leaves the item to a caller
        cycle = self._reader.new_cycle(item)
        engine = self._reader.engine(profile="", kind=item.kind)  # without a name, the item gets its own profile
        return Evaluation(self._reader, cycle, engine=engine)


def _must_fail(evaluation: Evaluation) -> bool:
    """Whether the next attempt would end the item. No event says that a step's unready Pod has ended for good."""
    cycle = evaluation.cycle
    pin = cycle.profile.pin_of(cycle.item, cycle.view)
    return pin is not None and bool(pin.fails_as)


@dataclass(eq=False)
class GroupSweeper:
    """Dry-runs a few of the trees that are waiting for an event, oldest first, and activates those that fit.

    Normally a queueing hint (a rule that names the cluster events that can help) activates a tree. But members are
    placed greedily, so an event that matches no hint can still help: it sends an earlier member elsewhere, which leaves
    space for a later member. So it is not necessarily a bug if this sweep finds a tree that fits. Each such tree is
    counted in a metric and logged.

    A tree that the queue rules out by counting gets no attempts, so its status grows old. The sweep has it tried if it
    waits for other reasons by now.
    """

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
