"""One *round* of a group's search, in which victims may have at most a certain priority.

The round decides when to give up. It cuts off a branch whose lower bound cannot beat the best solution, and it ends
when its work is used up. On a large problem the result is therefore the best solution found, which may not be optimal.

*Work* is counted in place of time, so that results are repeatable: reading one unit of victims is a work of 1. All work
counts against two limits. `Problem.work_limit` ends the round, and the smaller limit of `BestSoFar` ends only the
comparison of solutions that cost the same.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from berth_server.placement.preemption.search.best import BestSoFar
from berth_server.placement.preemption.search.branch import HOPELESS, SearchBranch
from berth_server.placement.preemption.search.cost import Cost, Solution
from berth_server.placement.preemption.search.harm import Harm
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.row_covers import CoverRequest, RowCovers
from berth_server.placement.preemption.search.steps import MemberStep
from berth_server.placement.preemption.search.victim_unit import Unit

MAX_IMPROVING_WORK: Final = 23_000
"""The work for improving a greedy solution.

`Problem.work_limit` exceeds it only for large groups or clusters, where backtracking reaches just the last members and
rarely pays.
"""


class SearchRound:
    """The state that the passes of one round share: the current branch, and the work that is spent."""

    def __init__(self, problem: Problem, best: BestSoFar, max_priority: int, only: AbstractSet[Unit] | None) -> None:
        """With `only`, no other unit may be a victim. The problem's ranking must be switched to the same victims."""
        self.problem = problem
        self.best = best
        self.branch = SearchBranch(problem.capacity, problem.scenario.units.budgets, max_priority)
        self.is_exhaustive = True
        """False once a limit has made the round skip something that might be cheaper than the best solution."""
        self._max_priority = max_priority
        self._only = only
        self._work = 0

        self._least_possible_cost = self.branch.lower_bound(problem.ranking.total_need())
        """No solution of this round costs less."""

    def is_promising(self, bound: Cost) -> bool:
        """Whether a branch with this lower bound could beat the best solution, or is still worth a tie."""
        if bound >= HOPELESS or not self.best.is_allowed(bound):
            return False
        return self.best.can_beat_or_tie(max(bound, self._least_possible_cost))

    def may_be_cheaper(self, bound: Cost) -> bool:
        """Whether a branch with this lower bound could do more than tie with the best solution."""
        return self.best.is_beaten_by(max(bound, self._least_possible_cost))

    async def find_covers(self, member: MemberStep, row: int) -> RowCovers:
        """Return the sets of further victims with which a member fits a row in the current branch."""
        branch = self.branch
        request = CoverRequest(member.item, row, self._max_priority, self._only, branch.victims, branch.placed)
        found = await self.problem.cover_finder.find(request)
        self.spend(found.work)
        return found

    def measure_harm(self, solution: Solution) -> Harm:
        """Return the harm of a solution, and count the work for it."""
        harm, work = self.problem.harm_meter.measure(solution.victims, solution.placed)
        self.spend(work)
        return harm

    def spend(self, work: int) -> None:
        """Count work against the round's limit, and against the limit for ties."""
        self._work += work
        self.best.tie_work += work

    def cap_remaining_work_if_solved(self) -> None:
        """Once a solution is known, leave the round at most MAX_IMPROVING_WORK, by counting the rest as spent."""
        if self.best.solution is not None:
            self._work = max(self._work, self.problem.work_limit - MAX_IMPROVING_WORK)

    def stop_if_out_of_work(self) -> bool:
        """Return True if the round must stop because its work is used up, and then update `is_exhaustive`."""
        if self._work < self.problem.work_limit:
            return False
        # A search for one member among all units goes on regardless, until it has a solution that breaks no budget.
        is_for_one_member = len(self.problem.members) == 1 and self._only is None
        if is_for_one_member and not self.best.keeps_budgets():
            return False
        if self.best.is_beaten_by(self._least_possible_cost):
            self.is_exhaustive = False
        return True
