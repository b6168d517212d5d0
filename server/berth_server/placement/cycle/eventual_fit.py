"""Finds the Runtime Pods that a waiting Run could use once other Runs have ended, and what it lacks there now.

For example, a Run requests 2 GPUs. Pod a has 4 GPUs, which are all in use, and Pod b has only 1. The Run fits on
neither now. But Pod a is usable, because waiting can help there, and Pod b is not.

A Run without a usable Pod can never fit. So it holds up nobody, and `berth why` does not name it as ahead of others.
"""

from typing import TYPE_CHECKING

import numpy as np

from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.extension_points import FEASIBLE, PluginError
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import SLOTS, Item
from berth_server.placement.context.reader import Reader

if TYPE_CHECKING:
    from numpy.typing import NDArray


class EventualFit:
    """Where one waiting Run could fit later. Each array has a value for each Runtime Pod of `columns`."""

    def __init__(self, reader: Reader, item: Item) -> None:
        cycle = reader.new_cycle(item)
        self._item = item
        self._ledger = reader.state.occupancy.ledger
        self.columns = cycle.view.columns
        self.is_usable = np.ones(len(self.columns), np.bool_)
        """Whether the Run would fit on the Pod once the other Runs there have ended."""
        self.is_short: dict[str, NDArray[np.bool_]] = {}
        """For each requested resource, whether the Pod has too little of it free."""
        self._has_conflicting_run = np.zeros(len(self.columns), np.bool_)
        """Whether anti-affinity keeps the Run off the Pod, until the conflicting Runs there have ended."""

        self._compare_requests(cycle)
        try:
            if self.could_fit:
                self._run_filters(cycle)
        except PluginError:
            self.is_usable[:] = False

    @property
    def could_fit(self) -> bool:
        """Whether any Pod is usable."""
        return bool(self.is_usable.any())

    @property
    def lacking_resources(self) -> list[str]:
        """The resources that a usable Pod has too little of. Slots are left out, because each Run frees one."""
        return [name for name, is_short in self.is_short.items() if name != SLOTS and is_short[self.is_usable].any()]

    @property
    def is_large(self) -> bool:
        """Whether several Runs may have to end before this one fits.

        Such a Run needs a standing reservation, or later Runs could keep taking what each of those frees.
        """
        if not self.could_fit:
            return False
        requests = dict(self._item.requests)
        if self._item.is_exclusive or requests[SLOTS] > 1:
            return True  # it needs a whole Pod, or several slots
        if self._has_conflicting_run[self.is_usable].all():
            return True  # new conflicting Runs could keep arriving on each Pod
        lacking_resources = self.lacking_resources
        if len(lacking_resources) > 1:
            return True  # different Runs may hold them
        return any(self._has_smaller_user(name, requests[name]) for name in lacking_resources)

    def _has_smaller_user(self, resource: str, amount: int) -> bool:
        """Whether a usable Pod that is short of the resource has a Run whose end would free less than the amount."""
        for row in np.flatnonzero(self.is_short[resource] & self.is_usable):
            charges = self._ledger.charges(self.columns.uids[row])
            if any(0 < dict(charge).get(resource, 0) < amount for charge in charges):
                return True
        return False

    def _compare_requests(self, cycle: Cycle) -> None:
        """Rule out the Pods that are too small even when empty, and note what the others are short of."""
        for resource, amount in cycle.profile.checked_requests(self._item):
            index = self.columns.resources.get(resource)
            if index is None:
                self.is_usable[:] = False
            else:
                self.is_usable &= self.columns.capacity[index] >= amount
                self.is_short[resource] = self.columns.capacity[index] - cycle.view.used[index] < amount

    def _run_filters(self, cycle: Cycle) -> None:
        """Rule out the Pods that a filter rejects for a reason that the end of other Runs cannot remove.

        Each filter runs on all Pods. A normal cycle stops at a Pod's first rejection, so a full Pod would hide what
        else is wrong with it. The queueing hints of a rejection say which changes can remove it.
        """
        for plugin, _offset, prepared in cycle.cycle_state.filters:
            if custom := cycle.profile.custom_filters.get(plugin.NAME):
                verdicts = custom.filter_tentatively(prepared, cycle.view, np.arange(len(self.columns)))
            else:
                verdicts = guarded(plugin.NAME, plugin.filter, prepared, cycle.view, ALL)
            for verdict in set(verdicts.tolist()) - {FEASIBLE}:
                reason = plugin.REASONS[verdict - 1]
                helpful_changes = {hint.change for hint in plugin.HINTS[reason]}
                if ChangeKind.CAPACITY_RELEASED in helpful_changes:
                    continue  # the Pod is only full
                if ChangeKind.TARGET_REMOVED in helpful_changes and ChangeKind.TARGET_ADDED not in helpful_changes:
                    self._has_conflicting_run |= verdicts == verdict  # anti-affinity; affinity also lists TARGET_ADDED
                else:
                    self.is_usable &= verdicts != verdict
