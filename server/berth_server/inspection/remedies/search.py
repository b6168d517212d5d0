"""Searches the proposals of a kind for the least harmful ones that make a request fit."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import numpy as np

from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ReadOptions
from berth_server.framework.advice import Ladder, Proposal
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.objects.advice import Awaited, Remedy, RemedyKind
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.plural import counted

MOST: Final = 3
_MAX_PRUNED: Final = 8
_SHARE_OF_DEADLINE: Final = 0.5

# Work is counted in filtered rows, so that the same cluster gets the same answer on any machine.
FOR_ONE_REQUEST: Final = 12_000_000
"""About a dozen forks of a cluster with 5,000 Nodes."""
PER_COPIED_OBJECT: Final = 50
"""The work to put an item or a candidate into a fork."""
PER_CYCLE: Final = 2000
"""The work to create and schedule one Pod in a rehearsal, apart from its rows."""
RELATED_PER_OBJECT: Final = 10
"""This many related objects cost as much as one item, because a fork only indexes them."""

Proof = Callable[[Proposal], Awaitable[Remedy | None]]
"""Simulates a proposal. Returns its remedy with what it places, or None unless the whole request fits."""


def for_overview(candidates: int) -> int:
    """Return the work for all causes of an overview together.

    An overview should stay well below a second. The more candidates there are, the more of that goes to the causes.
    """
    return max(1_500_000 - 1000 * candidates, 150_000)


class OutOfEffortError(Exception):
    """Ends the search for one kind of remedy."""


class Effort:
    """The work and the time that one call has left for remedies."""

    def __init__(self, work: int, clock: Clock, read: ReadOptions) -> None:
        now = clock.monotonic()
        self._work = work
        self._clock = clock
        self._until = None if read.deadline is None else now + (read.deadline - now) * _SHARE_OF_DEADLINE

    def spend(self, work: int) -> None:
        """Raise OutOfEffortError unless that much is left."""
        if work > self._work or (self._until is not None and self._clock.monotonic() >= self._until):
            raise OutOfEffortError
        self._work -= work


class Remedies(Frozen):
    """The result of a search. It is incomplete if a proposal was left untried for lack of effort."""

    proven: Sequence[Remedy] = ()
    incomplete: bool = False


async def search(ladders: Iterable[Ladder], prove: Proof) -> Remedies:
    """Return at most one remedy of each kind. The ladders come in the order of their harm."""
    proven: dict[RemedyKind, Remedy] = {}
    incomplete = False
    for ladder in ladders:
        kind = ladder.propose(ladder.parts[:1]).remedy.kind
        try:
            if kind not in proven and (remedy := await _lowest(ladder, prove)):
                proven[remedy.kind] = remedy
        except OutOfEffortError:
            incomplete = True
        except CustomPluginError:
            continue  # an item on which a plugin fails is not placed
        # Nothing needs to be changed for a request that only has to wait, or whose template is fixed already.
        if len(proven) == MOST or RemedyKind.WAIT in proven or RemedyKind.DELETE in proven:
            break
    return Remedies(list(proven.values()), incomplete)


async def _lowest(ladder: Ladder, prove: Proof) -> Remedy | None:
    async def attempt(parts: Sequence[Any]) -> Remedy | None:
        return await prove(ladder.propose(parts))

    best = await attempt(ladder.parts[:1])
    if best is not None or len(ladder.parts) == 1:
        return best
    if (best := await attempt(ladder.parts)) is None:
        return None
    fails = 1
    fits = len(ladder.parts)
    while fits - fails > 1:
        middle = (fails + fits) // 2
        if remedy := await attempt(ladder.parts[:middle]):
            best = remedy
            fits = middle
        else:
            fails = middle
    needed = ladder.parts[:fits]
    if ladder.is_set and fits <= _MAX_PRUNED:
        for spare in needed[:-1]:
            fewer = [part for part in needed if part is not spare]
            if remedy := await attempt(fewer):
                best = remedy
                needed = fewer
    return best


def terminating_items(items: Iterable[Item]) -> list[Item]:
    """Return the items that hold capacity and are being deleted."""
    return [item for item in items if item.terminating and item.holds_capacity]


def nearest_domain(plan: PlanGroupResult | None) -> tuple[str, str] | None:
    """Return the label of the topology domain in which a tree comes nearest to fitting, if it has a key."""
    root = plan and plan.root
    return (root.topology_key, root.nearest_miss.domain) if root and root.topology_key and root.nearest_miss else None


def waiting(terminating: Sequence[Item], afterwards: Cycle) -> Iterator[Ladder]:
    """Propose to wait. `afterwards` is a cycle without the terminating items, and shows which matter most."""
    feasible = afterwards.filter() == 0
    if not feasible.any():
        return
    row_of = afterwards.view.columns.row_of_name
    is_useful = np.append(feasible, False)  # the last entry is for unknown candidates

    def rank(item: Item) -> tuple[bool, str, str, str]:
        return not is_useful[row_of.get(item.assigned_name, -1)], item.assigned_name, item.namespace, item.name

    yield Ladder(sorted(terminating, key=rank), _awaiting, is_set=True)


def _awaiting(items: Sequence[Item]) -> Proposal:
    message = counted(len(items), f"terminating {items[0].kind}") + " gone"
    awaited = [Awaited(item.namespace, item.name, item.uid) for item in items]
    return Proposal(Remedy(RemedyKind.WAIT, message, count=len(items), awaited=awaited))
