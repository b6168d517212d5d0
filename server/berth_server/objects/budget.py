"""The model of a PodDisruptionBudget, for preemption and for the forecast of a drain.

The state stores a `Budget` as the value of a related object.
"""

from typing import Final

from berth_server.objects.item import Item
from berth_server.objects.related import Referring
from berth_server.objects.selectors import Selector

BUDGET: Final = "PodDisruptionBudget"


class Budget(Referring):
    """Which items a budget covers, and how many of them may be disrupted now. `referred_name` is its namespace."""

    selector: Selector
    allowed: int = 0
    """`status.disruptionsAllowed`."""
    disrupted: frozenset[str] = frozenset()
    """The names in `status.disruptedPods`. The budget has already counted their eviction."""
    covers_unready: bool = True
    """Whether the eviction of an item that is not ready counts too."""
    # Only the forecast of a drain reads the fields below.
    min_available: int | str | None = None
    """`status.desiredHealthy` or, without a status, the field of the spec."""
    max_unavailable: int | str | None = None
    evicts_unready: bool = False
    """Whether `spec.unhealthyPodEvictionPolicy` is AlwaysAllow."""
    is_failing: bool = False
    """Whether the budget allows no eviction however many items are ready, as when their controller has no scale."""

    def covers(self, item: Item) -> bool:
        """Whether the eviction of an item counts against this budget, as it would in the Eviction API."""
        if item.phase == "Pending":
            return False
        if item.unready and not self.covers_unready:
            return False
        if item.name in self.disrupted:
            return False
        return self.selector.matches(item.labels)

    def is_looser_than(self, before: "Budget") -> bool:
        """Whether this version may allow an eviction that the earlier one did not."""
        covers_fewer = before.covers_unready and not self.covers_unready
        return covers_fewer or self.allowed > before.allowed or self.selector != before.selector
