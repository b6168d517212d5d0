"""Tracks the items whose capacity is about to become free: victims that are being evicted, and terminating items.

A plan may count on the capacity of such items, and must not evict them again. An item goes through these states:

- *evicting*: it was chosen as a victim, but the watch does not show it as terminating yet.
- *terminating*: the watch shows its deletion, whoever caused that.
- *stuck*: it has outlasted its grace period by the termination timeout. No plan waits for it any more.

In the first two states it is *leaving*. The module also counts recent evictions against their PodDisruptionBudgets,
whose status lags behind. Times are monotonic seconds.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import Final

from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.related import RelatedKey
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.context.updates import Update

BUDGET_LAG_SECONDS: Final = 5.0
"""For this long after an eviction, even a new version of a budget's status may not count it yet."""
BUDGET_MEMORY_SECONDS: Final = 120.0
"""For this long after an eviction, it counts against a budget whose status has not changed."""


class ChargedBudget(Frozen):
    """What one victim unit costs one PodDisruptionBudget."""

    version: int
    """The budget's version when the victims were chosen."""
    evictions: int


class BudgetCharge(Mutable, eq=False):
    """The evictions of one victim unit, which the status of its budgets may not show yet."""

    budgets: Mapping[RelatedKey, ChargedBudget]
    evicted_at: float = inf
    """When a victim of the unit was last removed. It is infinite until then."""


class Departures:
    """Follows victims until they are gone, so that no plan evicts one twice. Subscribe `updated` to `Ingest`."""

    def __init__(self, reader: Reader, timeout: float, timers: Timers, on_left: Callable[[str], None]) -> None:
        self._reader = reader
        self._timeout = timeout
        self.evicting: set[str] = set()
        """The UIDs of the victims that the watch does not show as terminating or gone yet."""
        self.stuck: set[str] = set()
        self.victims: set[str] = set()
        """The UIDs of the terminating items that this server has evicted."""
        self._deadlines = timers.deadlines(self._stop_expecting)
        """When each evicted or terminating item is no longer expected to go."""
        self._charges: dict[BudgetCharge, None] = {}
        """The recent evictions that count against a budget. The dict serves as an ordered set."""
        self._on_left = on_left
        """Called with the UID of an item that is no longer leaving, because it is gone, stuck or spared."""

    def is_leaving(self, uid: str) -> bool:
        """Whether the item's capacity is expected to become free without a further decision."""
        return uid in self.evicting or uid in self._deadlines

    def on(self, candidates: Iterable[str]) -> set[str]:
        """Return the UIDs of the items that are leaving these candidates."""
        ledger = self._reader.state.occupancy.ledger
        item_uids = (uid for candidate in set(candidates) for uid in ledger.items_on(candidate))
        return set(filter(self.is_leaving, item_uids))

    def evicted(self, uid: str) -> None:
        """Record that the API server has accepted an eviction. The watch has until the timeout to show it."""
        if uid in self.evicting:
            self._expect(uid, grace=0.0)

    def spare(self, uid: str) -> None:
        """Record that a victim will not be evicted after all."""
        if uid in self.evicting:
            self._forget(uid)

    def updated(self, change: Update) -> None:
        """Follow the items that start to terminate or free their capacity."""
        before = change.before
        after = change.after
        if after is not None and after.terminating and after.uses_capacity:
            self._follow_termination(before, after)
        elif before is not None and (self.is_leaving(before.uid) or before.uid in self.stuck):
            self._forget_unless_still_leaving(before, after)

    def _follow_termination(self, before: Item | None, after: Item) -> None:
        """Expect a terminating item to be gone by the end of its grace period, which a second deletion can shorten."""
        is_known = before is not None and before.terminating and before.gone_by == after.gone_by
        if is_known:
            return
        if after.uid in self.evicting:
            self.evicting.remove(after.uid)
            self.victims.add(after.uid)
        self.stuck.discard(after.uid)
        wall = self._reader.clock.wall()
        gone_by = after.gone_by or wall
        self._expect(after.uid, grace=(gone_by - wall) / SECOND)

    def _forget_unless_still_leaving(self, before: Item, after: Item | None) -> None:
        """Forget an item that has freed its capacity, or whose deletion was undone."""
        is_still_there = after is not None and has_stayed(before, after)
        is_deletion_undone = is_still_there and before.terminating
        if not is_still_there or is_deletion_undone:
            self._forget(before.uid)

    def _expect(self, uid: str, grace: float) -> None:
        """Expect an item to be gone after `grace` seconds plus the termination timeout."""
        self._deadlines.set(uid, self._reader.clock.monotonic() + grace + self._timeout)

    def _forget(self, uid: str) -> None:
        self.evicting.discard(uid)
        self.stuck.discard(uid)
        self.victims.discard(uid)
        self._deadlines.cancel(uid)
        self._on_left(uid)

    def _stop_expecting(self, uid: str) -> None:
        """Stop waiting for an item whose time is up."""
        if uid in self.evicting:
            self.evicting.discard(uid)  # the eviction was undone, for example by a restore of etcd
        else:
            self.stuck.add(uid)
        self._on_left(uid)

    # --- budgets --------------------------------------------------------------------------------------------------

    def charge(self, charge: BudgetCharge) -> None:
        """Count evictions against their budgets, until the status of the budgets shows them."""
        if charge.budgets:
            self._charges[charge] = None

    def refund(self, charge: BudgetCharge) -> None:
        """Undo `charge`."""
        self._charges.pop(charge, None)

    def spent(self) -> Mapping[tuple[str, int], int]:
        """Return the evictions that a budget's status may not show yet, by the budget's UID and current version."""
        now = self._reader.clock.monotonic()
        self._charges = {charge: None for charge in self._charges if now < charge.evicted_at + BUDGET_MEMORY_SECONDS}

        spent = Counter[tuple[str, int]]()
        for charge in self._charges:
            for key, charged in charge.budgets.items():
                budget = self._reader.state.related.get(key)
                if budget is None:
                    continue
                is_status_unchanged = budget.version == charged.version
                if is_status_unchanged or now < charge.evicted_at + BUDGET_LAG_SECONDS:
                    spent[budget.uid, budget.version] += charged.evictions
        return spent


def has_stayed(before: Item, now: Item) -> bool:
    """Whether a victim has neither ended nor been unassigned. One that waited for its volume may be bound by now."""
    if not before.assigned:
        return is_waiting(now) or now.uses_capacity
    return now.uses_capacity and now.assigned_name == before.assigned_name
