"""Searches for a placement of a tree's minimum after the first attempt, in kube-scheduler's order, has failed.

A layout selects the children that make up each minimum, and a domain for each selected group. For each layout, a
depth-first search places one member at a time: the most constrained first, then the largest. A member whose affinity
target is not placed yet has no feasible candidate, so it follows its target. Surplus members are added afterwards.

The limit counts steps, not time, so that a replay reaches the same result.
"""

from collections.abc import Hashable, Iterator, Sequence
from itertools import combinations
from typing import Final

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
"""The limit, apart from two steps for each member. A step is one layout, or one member's pass through the filters."""


class _OutOfStepsError(Exception):
    """The steps are used up."""


class _Layout(Frozen):
    group: Tree
    region: Region
    children: "tuple[_Layout, ...]" = ()

    def leaves(self) -> Iterator[tuple[Leaf, Region]]:
        if isinstance(self.group, Leaf):
            yield self.group, self.region
        for child in self.children:
            yield from child.leaves()


_Quota = tuple[str, bool]
"""The name of a leaf, and whether its required members are meant or the others. Each has its own count to reach."""


class _Class(Mutable, eq=False):
    """Interchangeable members of one leaf. `on` has the candidates of those that are placed."""

    leaf: Leaf
    region: Region
    members: Sequence[Item]
    on: list[str] = msgspec.field(default_factory=list)

    @property
    def quota(self) -> _Quota:
        return self.leaf.name, self.members[0].uid in self.leaf.required


_Move = tuple[_Class, str]
"""A class, and the UID of the candidate for its next member."""


async def search(context: PlacementContext, root: Tree, places: Sequence[Region] | None = None) -> Outcome | SearchEnd:
    """Return a placement of the tree's minimum, or why there is none. The caller undoes the trial.

    Pass the result of `possible` for the root as `places`, if it is known. Raises PluginError.
    """
    searcher = _Searcher(context, root)
    if searcher.is_trivial:
        return SearchEnd.NOT_NEEDED
    # `_places` treats these two kinds of root specially, so the caller's places would be wrong for them.
    if places is None or is_unresolvable(root) or is_finished(root):
        places = await possible(context, root, _places(context, root, ()))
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
        labels_matter = labels_matter or any(context.trial.view(item).bears_anywhere for item in one_of_each_pool)
        self._alike = {leaf.name: _classes(leaf, by_labels=labels_matter) for leaf in leaves(root)}
        # With two anti-affinity keys, one choice can block more candidates than another, so even equal members need
        # the search.
        one_class = isinstance(root, Leaf) and len(self._alike[root.name]) == 1
        self.is_trivial = not members or (one_class and self._is_monotone and len(members[0].terms) <= 1)
        """Whether the first attempt was exact: no order or choice of candidates fits more of such members."""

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
        """Return the placements that complete a layout, in order, or none if there are none."""
        classes = [_Class(leaf, at, alike) for leaf, at in layout.leaves() for alike in self._alike[leaf.name]]
        needed = {(leaf.name, True): len(leaf.required) for leaf, _ in layout.leaves()}
        needed |= {(leaf.name, False): max(leaf.needed - len(leaf.required), 0) for leaf, _ in layout.leaves()}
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
                    last.on.pop()
                    needed[last.quota] += 1
                    trial.undo(mark)
                continue
            chosen, candidate = move
            item = chosen.members[len(chosen.on)]
            chosen.on.append(candidate)
            # Members of a class are interchangeable, so many orders lead to one state. A known state has failed.
            state = tuple(tuple(sorted(alike.on)) for alike in classes)
            if state in seen:
                chosen.on.pop()
                continue
            seen.add(state)
            needed[chosen.quota] -= 1
            mark = trial.mark()
            path.append((chosen, self._take(item, candidate), mark))
            stack.append(await self._moves(classes, needed))
        return [placed for _, placed, _ in path]

    def _take(self, item: Item, candidate: str) -> Placed:
        cycle = self._context.cycle(item)
        row = cycle.view.columns.row_of_uid.get(candidate)
        # If the candidate changed during a pause, the commit rejects the decision.
        assumed = () if row is None or cycle.filter_one(row) else cycle.reserve(row)
        self.has_assumed |= bool(assumed)
        self._context.trial.place(item, candidate, assumed)
        return Placed(item, candidate, assumed)

    async def _moves(self, classes: Sequence[_Class], needed: dict[_Quota, int]) -> Iterator[_Move]:
        """Return the next moves, best first. Return none if counting shows that a leaf cannot reach its minimum."""
        options: list[tuple[tuple[int, int], _Class, list[str]]] = []
        # For each leaf: how many members could still fit at most, beyond those that it needs.
        slack = {name: -count for name, count in needed.items()}
        for alike in classes:
            left = len(alike.members) - len(alike.on)
            if not left or not needed[alike.quota]:
                continue
            self._step()
            await self._context.pause()
            cycle = self._context.cycle(alike.members[len(alike.on)])
            rows = self._context.rows(cycle.view, alike.region)
            feasible = rows[cycle.filter(rows) == 0]
            # With affinity or spread, a later member can make a rejected row feasible, so the bound must include it.
            usable = feasible if self._is_monotone else rows[passing(cycle, is_monotone=False)[rows]]
            slack[alike.quota] += min(left, int(copies(cycle, left)[usable].sum()))
            if len(feasible):
                uids = cycle.view.columns.uids
                size = sum(amount for _, amount in cycle.item.requests)
                best_first = [uids[row] for row in feasible[cycle.score(feasible).order()].tolist()]
                options.append(((len(feasible), -size), alike, best_first))
        if min(slack.values(), default=0) < 0:
            return iter(())
        # The class with the fewest candidates fails soonest, which cuts off the most. Small members fill gaps later.
        options.sort(key=lambda option: option[0])
        # If order does not matter, it suffices to branch on one class whose leaf has no member to spare.
        required = [option for option in options if self._is_monotone and not slack[option[1].quota]]
        # Where members can be left out, those of higher priority are tried first.
        options.sort(key=lambda option: -option[1].members[0].own_priority)
        return ((alike, uid) for _, alike, uids in required[:1] or options for uid in uids)


def _classes(leaf: Leaf, *, by_labels: bool) -> list[list[Item]]:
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
    """Describe a solved layout as the first attempt would have, so that callers need not tell the two apart."""
    ours = {id(item) for leaf, _ in layout.leaves() for item in leaf.pending}
    placed = tuple(member for member in placed if id(member.item) in ours)
    chosen = {id(child.group): _outcome(child, placed) for child in layout.children}
    below = () if isinstance(layout.group, Leaf) else layout.group.children
    children = tuple(chosen.get(id(child)) or failed(child, "left out to fit its parent's minimum") for child in below)
    return Outcome(layout.group, OutcomeCode.FITS, layout.region, found=len(placed), placed=placed, children=children)
