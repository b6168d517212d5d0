"""Keeps the best solution that a search for victims has found, and says which other costs are still worth a try.

A lower cost always wins. Between equal costs the lower `Harm` wins, but a uniform cluster has thousands of such ties.
So a search spends only MAX_TIE_WORK on ties, and starts that count again whenever it finds a cheaper solution.
The module `work` explains how the effort is counted.
"""

from berth_server.placement.preemption.search.cost import Cost, Solution
from berth_server.placement.preemption.search.harm import Harm
from berth_server.placement.preemption.search.work import MAX_TIE_WORK


class BestSoFar:
    """The best solution of one search. Only `replace` changes it, so `harm` always belongs to `solution`."""

    def __init__(self, solution: Solution | None, *, hard_budgets: bool) -> None:
        self.solution = solution
        self.harm: Harm | None = None
        """The harm of `solution`. Computing it runs the filters, so the search fills it in only at the first tie."""
        self.tie_work = 0
        """The work that was spent since the solution last got cheaper."""
        self._hard_budgets = hard_budgets

    def replace(self, solution: Solution, harm: Harm | None = None) -> None:
        """Make a solution the best one. If the solution has won a tie, pass its `harm`."""
        if self.is_beaten_by(solution.cost):
            self.harm = None
            self.tie_work = 0
        else:
            self.harm = harm
        self.solution = solution

    def is_beaten_by(self, cost: Cost) -> bool:
        """Whether a cost is lower than the best one. Any cost is lower while there is no solution."""
        return self.solution is None or cost < self.solution.cost

    def can_win(self, cost: Cost) -> bool:
        """Whether a solution with this cost could become the best one."""
        return self.is_allowed(cost) and self.can_beat_or_tie(cost)

    def is_allowed(self, cost: Cost) -> bool:
        """Return False if a cost breaks a budget while budgets are a hard limit."""
        return not (cost.violations and self._hard_budgets)

    def can_beat_or_tie(self, cost: Cost) -> bool:
        """Whether a cost is lower than the best one, or is equal and the tie is still worth deciding."""
        if self.solution is None or cost < self.solution.cost:
            return True
        if cost.items == 0:
            return False  # a solution without victims does no harm, so no tie can beat it
        return cost == self.solution.cost and self.tie_work < MAX_TIE_WORK

    def breaks_budget(self) -> bool:
        """Whether there is a solution, and it evicts more than a budget allows."""
        return self.solution is not None and self.solution.cost.violations > 0

    def keeps_budgets(self) -> bool:
        """Whether there is a solution, and it stays within all budgets."""
        return self.solution is not None and self.solution.cost.violations == 0
