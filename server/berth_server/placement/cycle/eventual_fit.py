"""Finds the Runtime Pods that a waiting Run could use once other Runs have ended, and what it lacks there now.

A Run without any such Runtime Pod can never fit. It holds up nobody, and `berth why` does not name it as ahead.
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
    """One Run on the current state. Each array has a value for each Runtime Pod of `columns`."""

    def __init__(self, reader: Reader, item: Item) -> None:
        cycle = reader.new_cycle(item)
        self._item = item
        self._ledger = reader.state.occupancy.ledger
        self.columns = cycle.view.columns
        self.is_usable = np.ones(len(self.columns), np.bool_)
        """Whether only Runs that will end keep this Run from the Pod."""
        self.is_short: dict[str, NDArray[np.bool_]] = {}
        """For each requested resource, whether the Pod has too little of it free."""
        self._is_repelled = np.zeros(len(self.columns), np.bool_)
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
        """The resources that a usable Pod has too little of. Slots are left out, because each end frees one."""
        return [name for name, is_short in self.is_short.items() if name != SLOTS and is_short[self.is_usable].any()]

    @property
    def is_large(self) -> bool:
        """Whether several Runs must end for this one, so that later Runs could keep taking what each one frees."""
        if not self.could_fit:
            return False
        requests = dict(self._item.requests)
        if self._item.is_exclusive or requests[SLOTS] > 1 or self._is_repelled[self.is_usable].all():
            return True
        lacking_resources = self.lacking_resources
        return len(lacking_resources) > 1 or any(
            self._has_smaller_user(name, requests[name]) for name in lacking_resources
        )

    def _has_smaller_user(self, resource: str, amount: int) -> bool:
        for row in np.flatnonzero(self.is_short[resource] & self.is_usable):
            charges = self._ledger.charges(self.columns.uids[row])
            if any(0 < dict(charge).get(resource, 0) < amount for charge in charges):
                return True
        return False

    def _compare_requests(self, cycle: Cycle) -> None:
        for resource, amount in cycle.profile.checked_requests(self._item):
            index = self.columns.resources.get(resource)
            if index is None:
                self.is_usable[:] = False
            else:
                self.is_usable &= self.columns.capacity[index] >= amount
                self.is_short[resource] = self.columns.capacity[index] - cycle.view.used[index] < amount

    def _run_filters(self, cycle: Cycle) -> None:
        """Run each filter on all Pods, because a full Pod would hide what else is wrong with it.

        The queueing hints of a rejection tell whether the end of other Runs lifts it. If so, the Pod stays usable.
        """
        for plugin, _offset, prepared in cycle.cycle_state.filters:
            if custom := cycle.profile.custom_filters.get(plugin.NAME):
                verdicts = custom.filter_tentatively(prepared, cycle.view, np.arange(len(self.columns)))
            else:
                verdicts = guarded(plugin.NAME, plugin.filter, prepared, cycle.view, ALL)
            for verdict in set(verdicts.tolist()) - {FEASIBLE}:
                awaited = {hint.change for hint in plugin.HINTS[plugin.REASONS[verdict - 1]]}
                if ChangeKind.CAPACITY_RELEASED in awaited:
                    continue
                if ChangeKind.TARGET_REMOVED in awaited and ChangeKind.TARGET_ADDED not in awaited:
                    self._is_repelled |= verdicts == verdict
                else:
                    self.is_usable &= verdicts != verdict
