"""Searches for a placement of a tree's minimum after the greedy pass, in kube-scheduler's order, has failed.

For example, Nodes have 4 and 2 cpu free. The greedy pass puts a member of 2 cpu on the larger Node, and the next
member, of 4 cpu, fits nowhere. The search finds that they fit the other way round.

1. Enumerate the *layouts*. A layout selects the children that make up each composite's minimum, and a topology domain
   (a *place*) for each selected group.
2. For each layout, a depth-first search places one member at a time, and backtracks at a dead end. It takes the most
   constrained member first, then the largest. A member whose affinity target is not placed yet has no feasible
   candidate, so it follows its target.
3. Stop at the first placement of the minimum. The caller adds the surplus members afterwards.

Equal members form a *class*, and the search does not try their different orders. Its limit counts steps, not time, so
that a replay reaches the same result.
"""

from collections.abc import Hashable, Iterator, Sequence
from itertools import combinations
from typing import Final, NamedTuple

import msgspec

from berth_server.groups.algorithm.bounds import classify, copies, passing, possible
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.algorithm.feasibility import is_finished, is_unresolvable
from berth_server.groups.algorithm.shortfall import failed
from berth_server.groups.model.outcome import Outcome, OutcomeCode, Placed, Region, SearchEnd
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item

STEPS: Final = 1000
"""The limit on steps, to which two are added for each member. A step is one layout, or one run of the filters."""


class _OutOfStepsError(Exception):
    """The steps are used up."""


class _Layout(Frozen):
    """A group with its chosen domain, and the layouts of the children that are chosen for its minimum."""

    group: Tree
    region: Region
    children: "tuple[_Layout, ...]" = ()

    def leaves(self) -> Iterator[tuple[Leaf, Region]]:
        if isinstance(self.group, Leaf):
            yield self.group, self.region
        for child in self.children:
            yield from child.leaves()


class _Goal(NamedTuple):
    """A count that the search must reach. Each leaf (PodGroup) has one for its required members, and one for the rest.

    No other member can replace a *required* member, such as the one master among many workers.
    """

    leaf_name: str
    is_required: bool


class _Class(Mutable, eq=False):
    """Interchangeable members of one leaf. They are placed in order."""

    leaf: Leaf
    region: Region
    members: Sequence[Item]
    candidates: list[str] = msgspec.field(default_factory=list)
    """The UID of the candidate of each member that is placed so far."""

    @property
    def goal(self) -> _Goal:
        """The count to which these members contribute."""
        return _Goal(self.leaf.name, self.members[0].uid in self.leaf.required)


_Move = tuple[_Class, str]
"""A class, and the UID of the candidate for its next member."""


class _Branch(NamedTuple):
    """A class whose next member could be placed now."""

    order: tuple[int, int]
    """The number of feasible candidates, and the negated sum of the member's requests. The smallest goes first."""
    alike: _Class
    candidates: list[str]
    """The UIDs of the feasible candidates, best first."""


async def search(context: PlacementContext, root: Tree, places: Sequence[Region] | None = None) -> Outcome | SearchEnd:
    """Return a placement of the tree's minimum, or why there is none. The caller undoes the trial.

    `places` are the root's domains that `bounds.possible` has not ruled out, if the caller already has them. Raises
    PluginError.
    """
    searcher = _Searcher(context, root)
    if searcher.is_trivial:
        return SearchEnd.NOT_NEEDED
    # `_places` has rules of its own for a root with too few members, and for one whose members have all succeeded. So
    # the caller's places would be wrong for these.
    if places is None or is_unresolvable(root) or is_finished(root):
        places = await possible(context, root, _places(context, root, region=()))
    try:
        for layout in searcher.layouts(root, places):
            if placed := await searcher.place(layout):
                return _outcome(layout, placed)
    except _OutOfStepsError:
        return SearchEnd.OUT_OF_STEPS
    # Every layout was tried. That is no proof if another choice of volumes or devices could have helped.
    return SearchEnd.NOT_PROVEN if searcher.has_assumed else SearchEnd.PROVEN


class _Searcher:
    """One search for one tree. It ends at the first placement of the minimum, or when its steps are used up."""

    def __init__(self, context: PlacementContext, root: Tree) -> None:
        self._context = context
        members = [item for leaf in leaves(root) for item in leaf.pending]
        self.has_assumed = False
        """Whether a member got volumes or devices. The search tries only their first choice on each candidate."""
        self._steps = STEPS + 2 * len(members)
        self._is_monotone = all(context.is_independent(item) for item in members)
        """Whether placing a member can only take candidates away from the others, so that order does not matter."""
        # Labels often differ in each Pod, as an index does. Comparing them would give every member its own class, and
        # the search would try all their orders. So they count only if a term can select them.
        one_of_each_pool = {member.pool: member for member in members}.values()
        labels_matter = not self._is_monotone or any(item.terms for item in members)
        # `bears_anywhere` says whether any placed item has a term, which could select the members' labels.
        labels_matter = labels_matter or any(context.trial.view(item).bears_anywhere for item in one_of_each_pool)
        self._classes_by_leaf = {leaf.name: _classes(leaf, by_labels=labels_matter) for leaf in leaves(root)}
        """The members of each class, by the name of their leaf."""
        # Equal, independent members need no search, unless they have several terms: with two anti-affinity keys, one
        # choice can block more candidates than another.
        one_class = isinstance(root, Leaf) and len(self._classes_by_leaf[root.name]) == 1
        self.is_trivial = not members or (one_class and self._is_monotone and len(members[0].terms) <= 1)
        """True if the greedy pass was exact, so that no other order or choice of candidates can fit more members."""

    def _step(self) -> None:
        self._steps -= 1
        if self._steps < 0:
            raise _OutOfStepsError

    def layouts(self, group: Tree, places: Sequence[Region]) -> Iterator[_Layout]:
        """Yield the layouts of a group in the given places, oldest children and first domains first."""
        for place in places:
            if isinstance(group, Leaf):
                self._step()
                yield _Layout(group, place)
                continue
            # More children than the minimum can only make it harder. The surplus is added after the search.
            for chosen in combinations(group.children, group.minimum):
                self._step()
                yield from (_Layout(group, place, children) for children in self._product(chosen, place))

    def _product(self, groups: Sequence[Tree], region: Region) -> Iterator[tuple[_Layout, ...]]:
        """Yield each combination of one layout for each group.

        `itertools.product` would first list all layouts, and use up the steps before one is tried. Halving keeps the
        recursion shallow for a composite with hundreds of children.
        """
        if len(groups) == 1:
            yield from ((layout,) for layout in self.layouts(groups[0], _places(self._context, groups[0], region)))
            return
        half = len(groups) // 2
        for first in self._product(groups[:half], region):
            yield from (first + second for second in self._product(groups[half:], region))

    async def place(self, layout: _Layout) -> list[Placed]:
        """Return placements, in order, that give every leaf of a layout its minimum, or [] if there are none."""
        classes = [
            _Class(leaf, region, alike)
            for leaf, region in layout.leaves()
            for alike in self._classes_by_leaf[leaf.name]
        ]
        # For each goal, how many members are still to be placed.
        needed: dict[_Goal, int] = {}
        for leaf, _region in layout.leaves():
            needed[_Goal(leaf.name, is_required=True)] = len(leaf.required)
            needed[_Goal(leaf.name, is_required=False)] = max(leaf.needed - len(leaf.required), 0)
        trial = self._context.trial
        seen = set[Hashable]()
        # The depth is the number of members, so the search keeps its own stack instead of recursing. `stack` has the
        # untried moves at each depth, and `path` the moves taken, each with the trial's mark from before it.
        path: list[tuple[_Class, Placed, int]] = []
        stack = [await self._moves(classes, needed)]
        while stack and any(needed.values()):
            move = next(stack[-1], None)
            if move is None:
                # This depth has no move left, so take back the move that led to it.
                stack.pop()
                if path:
                    last, _, mark = path.pop()
                    last.candidates.pop()
                    needed[last.goal] += 1
                    trial.undo(mark)
                continue
            chosen, candidate = move
            item = chosen.members[len(chosen.candidates)]  # the first member of the class that is not placed yet
            chosen.candidates.append(candidate)
            # Members of a class are interchangeable, so many orders lead to one state. A known state is a dead end.
            state = tuple(tuple(sorted(alike.candidates)) for alike in classes)
            if state in seen:
                chosen.candidates.pop()
                continue
            seen.add(state)
            needed[chosen.goal] -= 1
            mark = trial.mark()
            path.append((chosen, self._place_member(item, candidate), mark))
            stack.append(await self._moves(classes, needed))
        return [placed for _, placed, _ in path]

    def _place_member(self, item: Item, candidate: str) -> Placed:
        """Place one member in the trial, with the volumes and devices that it would get on the candidate."""
        cycle = self._context.cycle(item)
        row = cycle.view.columns.row_of_uid.get(candidate)
        # If the candidate changed during a pause, the commit rejects the decision.
        assumed = cycle.reserve(row) if row is not None and cycle.filter_one(row) == 0 else ()
        self.has_assumed |= bool(assumed)
        self._context.trial.place(item, candidate, assumed)
        return Placed(item, candidate, assumed)

    async def _moves(self, classes: Sequence[_Class], needed: dict[_Goal, int]) -> Iterator[_Move]:
        """Return the next moves, best first. Return none if counting shows that a leaf cannot reach its minimum."""
        options: list[_Branch] = []
        # For each goal: how many members could still fit at most, beyond those that it needs.
        slack = {goal: -count for goal, count in needed.items()}
        for alike in classes:
            left = len(alike.members) - len(alike.candidates)
            if not left or not needed[alike.goal]:
                continue
            self._step()
            await self._context.pause()
            cycle = self._context.cycle(alike.members[len(alike.candidates)])
            rows = self._context.rows(cycle.view, alike.region)
            feasible = rows[cycle.filter(rows) == 0]
            # With affinity or spread, a later member can make a rejected row feasible, so the bound must include it.
            usable = feasible if self._is_monotone else rows[passing(cycle, is_monotone=False)[rows]]
            room_by_capacity = int(copies(cycle, left)[usable].sum())
            slack[alike.goal] += min(left, room_by_capacity)
            if len(feasible):
                uids = cycle.view.columns.uids
                size = sum(amount for _, amount in cycle.item.requests)
                best_first = [uids[row] for row in feasible[cycle.score(feasible).order()].tolist()]
                options.append(_Branch((len(feasible), -size), alike, best_first))
        if min(slack.values(), default=0) < 0:
            return iter(())
        # The class with the fewest candidates fails soonest, which cuts off the most. Small members fill gaps later.
        options.sort(key=lambda option: option.order)
        # If order does not matter, it suffices to branch on one class whose leaf has no member to spare.
        without_slack = [option for option in options if self._is_monotone and not slack[option.alike.goal]]
        # Where members can be left out, those of higher priority are tried first.
        options.sort(key=lambda option: -option.alike.members[0].own_priority)
        branches = without_slack[:1] or options
        return ((branch.alike, uid) for branch in branches for uid in branch.candidates)


def _classes(leaf: Leaf, *, by_labels: bool) -> list[list[Item]]:
    """Split a leaf's pending members into classes. Required members, which come first, share no class with the rest."""
    parts = leaf.pending[: len(leaf.required)], leaf.pending[len(leaf.required) :]
    return [alike for part in parts for alike in classify(part, by_labels=by_labels)]


def _places(context: PlacementContext, group: Tree, region: Region) -> list[Region]:
    """Return the places within a region in which a group may go."""
    if is_unresolvable(group):
        return []
    try:
        return [region] if is_finished(group) else context.placements(group, region)
    except PinnedError:
        return []


def _outcome(layout: _Layout, placed: Sequence[Placed]) -> Outcome:
    """Describe a solved layout as the greedy pass would have, so that callers need not tell the two apart."""
    ids_in_layout = {id(item) for leaf, _ in layout.leaves() for item in leaf.pending}
    placed = tuple(member for member in placed if id(member.item) in ids_in_layout)
    chosen = {id(child.group): _outcome(child, placed) for child in layout.children}
    all_children = () if isinstance(layout.group, Leaf) else layout.group.children
    children = tuple(
        chosen.get(id(child)) or failed(child, "left out to fit its parent's minimum") for child in all_children
    )
    return Outcome(layout.group, OutcomeCode.FITS, layout.region, found=len(placed), placed=placed, children=children)
