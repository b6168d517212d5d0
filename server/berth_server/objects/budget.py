"""The model of a PodDisruptionBudget. The state stores it as the value of a related object."""

from dataclasses import dataclass
from typing import Final

from berth_server.objects.related import Referring
from berth_server.objects.selectors import Selector

BUDGET: Final = "PodDisruptionBudget"


@dataclass(frozen=True, slots=True)
class Budget(Referring):
    """Which items a budget covers, and how many of them may be disrupted now. `target` is its namespace."""

    selector: Selector
    allowed: int = 0
    """`status.disruptionsAllowed`."""
    disrupted: frozenset[str] = frozenset()
    """The names in `status.disruptedPods`. The budget has already counted their eviction."""

    def is_looser_than(self, before: "Budget") -> bool:
        """Whether this version may allow an eviction that the earlier one did not."""
        return self.allowed > before.allowed or self.selector != before.selector
