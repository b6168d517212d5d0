"""Searches for a group's victims up to a certain priority.

The round decides when to give up. It cuts off a branch whose lower bound cannot beat the best solution, and it ends
when its work is used up. On a large problem the result is therefore the best solution found, which may not be optimal.

All work counts against two limits: the round's own, and the smaller one of `BestSoFar` for solutions that only tie.
"""

from berth_server.groups.model.outcome import Placed
from berth_server.placement.preemption.search.best import BestSoFar
from berth_server.placement.preemption.search.branch import HOPELESS, SearchBranch
from berth_server.placement.preemption.search.cost import Cost, Solution
from berth_server.placement.preemption.search.covers import Cover
from berth_server.placement.preemption.search.harm import Harm
from berth_server.placement.preemption.search.problem import Problem
from berth_server.placement.preemption.search.row_covers import CoverRequest, RowCovers
from berth_server.placement.preemption.search.steps import MemberStep
from berth_server.placement.preemption.search.victim_unit import Unit


class SearchRound:
    """The state that the passes of one round share: the current branch, and the work that is spent."""

    def __init__(
        self, problem: Problem, best: BestSoFar, max_priority: int, only: frozenset[Unit] | None, work: int
    ) -> None:
        """With `only`, no other unit may be a victim. The round may do so much `work`."""
        problem.ranking.switch_admitted_to(max_priority, only)
        self.problem = problem
        self.best = best
        self.branch = SearchBranch(problem.capacity, problem.scenario.units.budgets, max_priority)
        self.is_exhaustive = True
        """False once a limit has made the round skip something that might be cheaper than the best solution."""
        self._max_priority = max_priority
        self._only = only
        self._scenario = problem.scenario
        self._counted_work = problem.scenario.work
        self._end_of_work = problem.scenario.work + work

        self._least_possible_cost = self.branch.lower_bound(problem.ranking.total_need())
        """No solution of this round costs less."""

    def is_promising(self, bound: Cost) -> bool:
        """Whether a branch with this lower bound could beat the best solution, or is still worth a tie."""
        if bound >= HOPELESS or not self.best.is_allowed(bound):
            return False
        return self.best.can_beat_or_tie(max(bound, self._least_possible_cost))

    async def find_covers(self, member: MemberStep, row: int) -> RowCovers:
        """Return the sets of further victims with which a member fits a row in the current branch."""
        branch = self.branch
        request = CoverRequest(member.item, row, self._max_priority, self._only, branch.victims, branch.placed)
        found = await self.problem.cover_finder.find(request)
        self.spend(len(found.covers) // 3)  # the caller compares their costs
        return found

    async def passes_constraints(self, member: MemberStep, row: int, cover: Cover) -> bool:
        """Whether a cover leaves what the members need, such as the target of an affinity."""
        if self.problem.simple:
            return True
        constraints = self.problem.constraints
        placed = Placed(member.item, self.problem.capacity.columns.uids[row])
        given = constraints.circumstances(placed, self.branch.victims, self.branch.placed)
        self.spend(1)
        if await constraints.find_rejection(given, cover):
            return False
        return not await constraints.breaks_fragile_member(cover, self.branch.victims, self.branch.placed)

    def measure_harm(self, solution: Solution) -> Harm:
        """Return the harm of a solution, and count the work for it."""
        harm, work = self.problem.harm_meter.measure(solution.victims, solution.placed)
        self.spend(work)
        return harm

    def spend(self, work: int) -> None:
        """Count work. It also counts against the limit for ties, with what the scenario has done meanwhile."""
        self._scenario.work += work
        self.best.tie_work += self._scenario.work - self._counted_work
        self._counted_work = self._scenario.work

    def stop_if_out_of_work(self) -> bool:
        """Return True if the round must stop because its work is used up, and then update `is_exhaustive`."""
        if self._scenario.work < self._end_of_work:
            return False
        # A search for one member among all units goes on regardless, until it has a solution that breaks no budget.
        is_for_one_member = len(self.problem.members) == 1 and self._only is None
        if is_for_one_member and not self.best.keeps_budgets():
            return False
        if self.best.is_beaten_by(self._least_possible_cost):
            self.is_exhaustive = False
        return True
