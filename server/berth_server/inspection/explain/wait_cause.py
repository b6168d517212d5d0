"""Why an item is pending, in a form that is equal for items with the same problem.

That lets ExplainPending report 200 Pending Pods as one entry, "insufficient cpu".
"""

from collections.abc import Hashable
from dataclasses import replace

from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.extension_points import CustomPluginError
from berth_server.objects.advice import Cause
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.frozen import Frozen


class WaitCause(Frozen):
    """Why an item is pending."""

    reasons: tuple[str, ...]
    """Words from a fixed list."""
    summary: str
    """A phrase that is true of all items with this cause."""
    unschedulable: bool = False
    """Whether the item does not fit, alone or with its group."""
    message: str = ""
    """The numbers of rejected candidates. Set whenever `summary` may describe candidates."""
    verdict: Verdict = FITS
    """The verdict on this item, or on its group."""
    cause: Cause | None = None
    """The clause and the facts that the user reads. None if the item only waits for the queue."""
    domain: tuple[str, str] | None = None
    """The label, as (key, value), of the topology domain in which the item's group comes nearest to fitting."""
    fits_no_empty_cluster: bool = False
    """Whether the item would fit nowhere even if all other items were gone."""
    is_surplus: bool = False
    """Whether the item's group fits without it."""
    nearest_row: int | None = None
    """The row of the candidate that comes nearest to fitting. Valid until the next await."""

    @property
    def grouping_key(self) -> Hashable:
        """Equal for the items that one change is likely to help."""
        # `reasons` has every rejection of the nearest candidate, but only the main one counts here.
        reason = self.cause.reason if self.cause else self.reasons
        return reason, self.summary, self.unschedulable

    def with_facts(self, *facts: str) -> "WaitCause":
        """Add facts to the `cause`, if there is one."""
        if self.cause is None:
            return self
        cause = replace(self.cause, facts=[*self.cause.facts, *facts])
        return replace(self, cause=cause)

    def with_clause(self, clause: str, *facts: str, public: str | None = None) -> "WaitCause":
        """Add a `cause` with the first of the reasons. `public` is the clause for callers who may not list Nodes."""
        return replace(self, cause=Cause(self.reasons[0], clause, facts, public=public))


def cause_of_plugin_failure(error: CustomPluginError) -> WaitCause:
    """Return the cause of the items on which a custom plugin fails."""
    # The error names a candidate, which a verdict must not.
    verdict = Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, f"plugin {error.plugin} fails")
    wait = WaitCause((SCHEDULER_ERROR,), str(error), unschedulable=True, verdict=verdict)
    return wait.with_clause(str(error), public=verdict.message)
