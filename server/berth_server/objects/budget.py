"""The model of a PodDisruptionBudget. The state stores it as the value of a related object."""

from dataclasses import dataclass
from typing import Final

from berth_server.objects.selectors import Selector

BUDGET: Final = "PodDisruptionBudget"


@dataclass(frozen=True, slots=True)
class Budget:
    """Which items a budget covers, and how many of them may be disrupted now."""

    selector: Selector
    allowed: int = 0
    """`status.disruptionsAllowed`."""
    disrupted: frozenset[str] = frozenset()
    """The names in `status.disruptedPods`. The budget has already counted their eviction."""
