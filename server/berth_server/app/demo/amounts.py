"""Amounts as the console shows them: short, in the units that people write. What must be exact is asked over gRPC."""

from typing import Final

from berth_server.api import results
from berth_server.kinds.pod.objects import POD
from berth_server.objects.quantity import amount

_FIRST: Final = {"runs": 0, "pods": 0, "cpu": 1}
_LAST: Final = "ephemeral-storage"
"""Which resources are shown first and last; the others stand between them, by name."""
_LONGEST: Final = 7
"""Characters of an amount."""


def use_of(row: results.CandidateSummary) -> str:
    """Write what is used of each resource, and what there is: `runs 2/4, memory 16Gi/64Gi`."""
    resources = sorted(row.resources.items(), key=lambda entry: (_FIRST.get(entry[0], 2), entry[0] == _LAST, entry[0]))
    milli = "cpu" if row.pool.kind == POD else ""
    return ", ".join(
        f"{name} {_thousandths(used)}/{_thousandths(capacity)}"
        if name == milli
        else f"{name} {_rounded(used)}/{_rounded(capacity)}"
        for name, (capacity, used) in resources
    )


def _rounded(units: int) -> str:
    """Write an amount as people do; one that is long when it is exact, such as the memory of a Node, is rounded."""
    exact = amount(units)
    return exact if len(exact) <= _LONGEST or units < 2**30 else f"{units / 2**30:.1f}Gi"


def _thousandths(units: int) -> str:
    return f"{units // 1000}" if units % 1000 == 0 else f"{units}m"
