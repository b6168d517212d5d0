"""Places the minimum of each PodGroup (leaf) in its given topology domain, by a depth-first search.

A *move* places one member on one candidate. The search makes moves until every leaf has its minimum, and takes the last
move back at a dead end. It moves the most constrained member first, then the largest. A member whose affinity target is
not placed yet has no feasible candidate, so it follows its target.

The members of one class are equal and interchangeable, so a move always takes the next member of a class.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.arrangements import GroupArrangement, SearchSteps
from berth_server.groups.algorithm.bounds import count_copies_by_capacity, rows_that_may_pass
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.members import choose_claims, feasible_among, uids_best_first
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Leaf
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.view import Rows


class _Goal(NamedTuple):
    """A count that the search must reach. Each leaf (PodGroup) has one for its required members, and one for the rest.

    No other member can replace a *required* member, such as the one master among many workers.
    """

    leaf_name: str
    is_required: bool


class _MemberClass(Mutable, eq=False):
    """Interchangeable members of one leaf. They are placed in order."""

    goal: _Goal
    """The count to which these members contribute."""
    region: Region
    members: Sequence[Item]
    candidates: list[str] = msgspec.field(default_factory=list)
    """The UID of the candidate of each member that is placed so far."""

    @property
    def unplaced_count(self) -> int:
        return len(self.members) - len(self.candidates)

    @property
    def next_member(self) -> Item:
        return self.members[len(self.candidates)]


class _NextMove(NamedTuple):
    """The next member of a class, and the UID of a candidate for it."""

    member_class: _MemberClass
    candidate: str


class _MadeMove(NamedTuple):
    member_class: _MemberClass
    placed: Placed
    trial_before: int
    """The trial's mark, to which the move is undone."""


class _Branch(NamedTuple):
    """What the filters say about the next member of a class."""

    member_class: _MemberClass
    candidates: list[str]
    """The UIDs of the feasible candidates, best first."""
    size: int
    """The sum of the member's requests."""
    most_that_fit: int
    """An upper bound on how many more members of the class can be placed."""


class Backtracker:
    """The search for one arrangement, which gives each leaf its topology domain.

    `classes_by_leaf` has the members of each class, by the name of their leaf. `are_independent` says that placing a
    member can only take candidates away from the others, so that the order of the moves does not matter.
    """

    def __init__(
        self,
        context: PlacementContext,
        arrangement: GroupArrangement,
        classes_by_leaf: Mapping[str, list[list[Item]]],
        steps: SearchSteps,
        *,
        are_independent: bool,
    ) -> None:
        self._context = context
        self._steps = steps
        self._are_independent = are_independent
        self.has_chosen_claims = False
        """Whether a member got volumes or devices. The search tries only their first choice on each candidate."""
        self._seen_states = set[Hashable]()

        # These three always agree with each other and with the trial. `_try_move` and `_undo_last_move` change them.
        self._made_moves: list[_MadeMove] = []
        self._classes: list[_MemberClass] = []
        self._needed: dict[_Goal, int] = {}
        """For each goal, how many members are still to be placed."""
        for leaf, region in arrangement.leaves():
            self._add_leaf(leaf, region, classes_by_leaf[leaf.name])

    def _add_leaf(self, leaf: Leaf, region: Region, classes: list[list[Item]]) -> None:
        self._needed[_Goal(leaf.name, is_required=True)] = len(leaf.required)
        self._needed[_Goal(leaf.name, is_required=False)] = max(leaf.needed - len(leaf.required), 0)
        for members in classes:
            goal = _Goal(leaf.name, is_required=members[0].uid in leaf.required)
            self._classes.append(_MemberClass(goal, region, members))

    async def place_minimum(self) -> list[Placed]:
        """Return placements, in order, that give every leaf its minimum, or [] if there are none."""
        # The depth is the number of members, which is too much for recursion. So the search keeps its own stack.
        untried_moves_by_depth = [await self._next_moves()]
        while untried_moves_by_depth and any(self._needed.values()):
            move = next(untried_moves_by_depth[-1], None)
            if move is None:  # a dead end
                untried_moves_by_depth.pop()
                self._undo_last_move()
            elif self._try_move(move):
                untried_moves_by_depth.append(await self._next_moves())
        return [made.placed for made in self._made_moves]

    def _try_move(self, move: _NextMove) -> bool:
        """Make a move and return True, unless it leads to a state that has already turned out to be a dead end."""
        member_class = move.member_class
        member = member_class.next_member
        member_class.candidates.append(move.candidate)
        # Members of a class are interchangeable, so many orders of moves lead to the same state.
        state = tuple(tuple(sorted(each.candidates)) for each in self._classes)
        if state in self._seen_states:
            member_class.candidates.pop()
            return False
        self._seen_states.add(state)

        self._needed[member_class.goal] -= 1
        trial_before = self._context.trial.mark()
        placed = self._place_in_trial(member, move.candidate)
        self._made_moves.append(_MadeMove(member_class, placed, trial_before))
        return True

    def _undo_last_move(self) -> None:
        if not self._made_moves:
            return
        last = self._made_moves.pop()
        last.member_class.candidates.pop()
        self._needed[last.member_class.goal] += 1
        self._context.trial.undo(last.trial_before)

    def _place_in_trial(self, member: Item, candidate: str) -> Placed:
        """Place one member, with the volumes and devices that it would get on the candidate."""
        # The candidate may have changed during a pause. The member is placed anyway, and the commit will reject that.
        assumed = choose_claims(self._context, member, candidate)
        if assumed:
            self.has_chosen_claims = True
        self._context.trial.place(member, candidate, assumed)
        return Placed(member, candidate, assumed)

    async def _next_moves(self) -> Iterator[_NextMove]:
        """Return the next moves, best first. Return none if counting shows that a leaf cannot reach its minimum."""
        open_classes = [each for each in self._classes if each.unplaced_count and self._needed[each.goal]]
        branches = [await self._evaluate_class(member_class) for member_class in open_classes]

        # For each goal: how many members could still fit at most, beyond those that it needs.
        spare = {goal: -needed for goal, needed in self._needed.items()}
        for branch in branches:
            spare[branch.member_class.goal] += branch.most_that_fit
        if any(count < 0 for count in spare.values()):
            return iter(())
        return _moves_of(self._select_branches(branches, spare))

    async def _evaluate_class(self, member_class: _MemberClass) -> _Branch:
        """Filter and score the candidates for the next member of a class."""
        self._steps.take()
        await self._context.pause()
        cycle = self._context.cycle(member_class.next_member)
        rows = self._context.rows(cycle.view, member_class.region)
        feasible = feasible_among(cycle, rows)

        usable = feasible if self._are_independent else _rows_that_may_become_feasible(cycle, rows)
        copies_by_row = count_copies_by_capacity(cycle, member_class.unplaced_count)
        most_that_fit = min(member_class.unplaced_count, int(copies_by_row[usable].sum()))
        candidates = uids_best_first(cycle, feasible) if len(feasible) else []
        size = sum(amount for _resource, amount in cycle.item.requests)
        return _Branch(member_class, candidates, size, most_that_fit)

    def _select_branches(self, branches: list[_Branch], spare: Mapping[_Goal, int]) -> list[_Branch]:
        """Return the branches that must be tried, in the order in which to try them."""
        movable = [branch for branch in branches if branch.candidates]
        # The class with the fewest candidates fails soonest, which cuts off the most. Small members fill gaps later.
        movable.sort(key=lambda branch: (len(branch.candidates), -branch.size))
        if self._are_independent:
            # A goal without a spare member needs this class sooner or later, and the order does not matter.
            for branch in movable:
                if spare[branch.member_class.goal] == 0:
                    return [branch]

        # Where members can be left out, those of higher priority are tried first.
        movable.sort(key=lambda branch: -branch.member_class.members[0].own_priority)
        return movable


def _rows_that_may_become_feasible(cycle: Cycle, rows: Rows) -> Rows:
    """With affinity or spread, a later member can make a rejected row feasible. So an upper bound must include it."""
    may_pass = rows_that_may_pass(cycle, is_monotone=False)
    return rows[may_pass[rows]]


def _moves_of(branches: list[_Branch]) -> Iterator[_NextMove]:
    for branch in branches:
        for candidate in branch.candidates:
            yield _NextMove(branch.member_class, candidate)
