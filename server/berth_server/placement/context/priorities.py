"""Gives each Run the priority of the PriorityClass that its label names.

The API server writes a Pod's priority into the Pod, but nothing does that for a Run. So a Run's priority follows from
the state, and changes when the class is created or deleted. An unknown class gives priority 0 and a warning.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from berth_server.api.ports import ObjectRef, Recorder
from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.objects.item import Item
from berth_server.objects.priority_classes import PRIORITY_CLASS, NamedPriority
from berth_server.objects.related import FORBIDDEN, RelatedKey
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from berth_server.placement.context.timers import Deadlines
from berth_server.state.cluster import ClusterState

_WARNING_REASON: Final = "UnknownPriorityClass"


def with_priority(state: ClusterState, item: Item) -> Item:
    """Return the item with what the state knows of its class. An item that names no class stays as it is."""
    if item.priority_class is None:
        return item
    name = item.priority_class.name
    stored = state.related.get((item.kind, PRIORITY_CLASS, "", name))
    current: NamedPriority = NamedPriority(name) if stored is None else stored.value
    if current == item.priority_class:
        return item
    return replace(item, priority_class=current, priority=current.value or 0)


def priority_warning(state: ClusterState, item: Item) -> str:
    """Return a sentence if the item's class is unknown or misplaced, or else ""."""
    if item.has_priority_annotation and item.priority_class is None:
        return "The annotation berth.dev/priority-class has no effect: write it as a label."
    if item.priority_class is None or item.priority_class.value is not None:
        return ""
    outcome = f"The PriorityClass {item.priority_class.name} counts as priority 0"
    if (item.kind, FORBIDDEN, "", PRIORITY_CLASS) in state.related:
        return f"{outcome}, because Berth cannot list priorityclasses: check its rights to list and watch them."
    if (item.kind, PRIORITY_CLASS, "", item.priority_class.name) in state.related:
        return f"{outcome}, because its value is invalid: write a 32-bit integer, without quotes."
    return f"{outcome}, because it does not exist: create it, or correct the label berth.dev/priority-class."


def record_priority_warning(state: ClusterState, recorder: Recorder, item: Item) -> None:
    """Send the item's warning as an Event, if it has one."""
    if warning := priority_warning(state, item):
        recorder.record(ObjectRef(item.kind, item.namespace, item.name, item.uid), _WARNING_REASON, warning)


class PriorityUpdater:
    """Stores the items of a class again when the class changes. There may be 100,000, so it works in short steps."""

    def __init__(
        self, state: ClusterState, store: Callable[[Item], None], clock: Clock, schedule_wakeup: ScheduleWakeup
    ) -> None:
        self._state = state
        self._store = store
        self._clock = clock
        self._outdated_uids: list[str] = []
        self.next_step: Deadlines[None] = Deadlines(lambda _: self._update_some(), schedule_wakeup)

    def related_changed(self, key: RelatedKey) -> None:
        """Handle a related object that was added, updated or deleted."""
        _item_kind, kind, _namespace, name = key
        if kind != PRIORITY_CLASS:
            return
        for item in reversed(self._state.items.values()):  # the list is used from its end, and the oldest go first
            if item.priority_class is not None and item.priority_class.name == name:
                self._outdated_uids.append(item.uid)
        self._update_some()

    async def finish(self) -> None:
        """Update the remaining items now, so that a new leader's first placement knows all priorities."""
        while self._outdated_uids:
            self._update_some()
            await asyncio.sleep(0)

    def _update_some(self) -> None:
        step = ShortSteps(self._clock)
        while self._outdated_uids:
            item = self._state.items.get(self._outdated_uids.pop())
            if item is not None and (updated := with_priority(self._state, item)) is not item:
                self._store(updated)
            if step.is_used_up():
                self.next_step.set(None, self._clock.monotonic() + STEP_SECONDS)
                return
