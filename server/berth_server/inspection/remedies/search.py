"""Searches the proposals of a kind for the least harmful ones that make a request fit.

Proposals come in ladders. A ladder has parts, and its proposals use the first part, the first two, and so on: one more
Node, two more Nodes. The caller supplies the ladders, and a `Proof` that simulates one proposal.

Each proof is costly, so the search bisects. For a ladder of 1 to 8 Nodes where 3 are needed, it tries 1 (fails), 8, 4,
2 (fails) and 3. If the caller can guess the answer, the search goes on from there: 1, 8, 3 and 2. `Effort` bounds the
work of all proofs, and a search that runs out of it is reported as incomplete.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ReadOptions
from berth_server.framework.advice import EscalatingProposals, Proposal
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import CustomPluginError
from berth_server.objects.advice import Awaited, Remedy, RemedyKind
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.plural import counted

MAX_REMEDIES: Final = 3
"""The most remedies in one answer."""
_MAX_PARTS_TO_PRUNE: Final = 8
"""The most parts that are each tried for whether a remedy works without them."""
_SHARE_OF_DEADLINE: Final = 0.5
"""The search stops after this share of the caller's remaining time."""

# The unit of work is one candidate that is filtered once. So the same cluster gets the same answer on any machine.
WORK_FOR_ONE_REQUEST: Final = 12_000_000
"""About a dozen forks of a cluster with 5,000 Nodes."""
WORK_PER_COPIED_OBJECT: Final = 50
"""The work to put an item or a candidate into a fork."""
WORK_PER_CYCLE: Final = 2000
"""The work to create and schedule one Pod in a rehearsal, apart from filtering the candidates."""
WORK_PER_COUNT: Final = 200
"""The work to count the places for one need of a gang."""
WORK_PER_ENTRY: Final = 20
"""The work to put one entry of a backlog in order."""
WORK_PER_SKIPPED_ENTRY: Final = 10
"""The work to see from its requests that an entry does not fit on a Node."""
RELATED_PER_OBJECT: Final = 10
"""This many related objects cost as much as one item, because a fork only indexes them."""

Proof = Callable[[Proposal], Awaitable[Remedy | None]]
"""Simulates a proposal. Returns its remedy with what it places, or None unless the whole request fits."""
Guess = Callable[[Remedy], int | None]
"""Returns how many parts of a remedy that was just proven are probably enough, or None if that is unknown."""


def work_for_overview(candidates: int) -> int:
    """Return the work for all causes together in an overview, which is ExplainPending without a workload.

    An overview should stay well below a second. The more candidates there are, the more of that time goes to finding
    the causes, and the less is left for remedies.
    """
    return max(1_500_000 - 1000 * candidates, 150_000)


class OutOfEffortError(Exception):
    """Ends the search for one kind of remedy."""


class Effort:
    """The work and the time that one call has left for remedies."""

    def __init__(self, work: int, clock: Clock, read: ReadOptions) -> None:
        self._work_left = work
        self._clock = clock
        self._stop_at: float | None = None
        if read.deadline is not None:
            now = clock.monotonic()
            self._stop_at = now + (read.deadline - now) * _SHARE_OF_DEADLINE

    def spend(self, work: int) -> None:
        """Take `work` from what is left. Raise OutOfEffortError if less is left, or if the time is up."""
        if work > self._work_left or self._is_time_up():
            raise OutOfEffortError
        self._work_left -= work

    def _is_time_up(self) -> bool:
        return self._stop_at is not None and self._clock.monotonic() >= self._stop_at


class Remedies(Frozen):
    """The result of a search. It is incomplete if a proposal was left untried for lack of effort."""

    proven: Sequence[Remedy] = ()
    incomplete: bool = False


async def find_remedies(
    ladders: Iterable[EscalatingProposals], prove: Proof, guess: Guess = lambda _: None
) -> Remedies:
    """Return up to `MAX_REMEDIES` proven remedies, at most one of each kind. Pass the least harmful ladder first."""
    proven: dict[RemedyKind, Remedy] = {}
    is_incomplete = False
    for ladder in ladders:
        if first_remedy(ladder).kind in proven:
            continue
        try:
            remedy = await _find_smallest_remedy(ladder, prove, guess)
        except OutOfEffortError:
            is_incomplete = True
            continue
        except CustomPluginError:
            continue  # an item on which a plugin fails is not placed
        if remedy is None:
            continue

        proven[remedy.kind] = remedy
        # Nothing needs to be changed for a request that only has to wait, or only needs its outdated Pods deleted.
        needs_no_change = remedy.kind in (RemedyKind.WAIT, RemedyKind.DELETE)
        if needs_no_change or len(proven) == MAX_REMEDIES:
            break
    return Remedies(list(proven.values()), is_incomplete)


def first_remedy(ladder: EscalatingProposals) -> Remedy:
    """Return the remedy of a ladder's smallest proposal."""
    return ladder.propose(ladder.parts[:1]).remedy


async def _find_smallest_remedy(ladder: EscalatingProposals, prove: Proof, guess: Guess) -> Remedy | None:
    """Return the remedy with the fewest parts of a ladder, or None if not even all parts help."""
    parts = ladder.parts
    with_one_part = await prove(ladder.propose(parts[:1]))
    if with_one_part is not None or len(parts) == 1:
        return with_one_part
    best = await prove(ladder.propose(parts))
    if best is None:
        return None

    too_few = 1
    enough = len(parts)
    likely = guess(best)
    while enough - too_few > 1:
        middle = next_try(too_few, enough, likely)
        remedy = await prove(ladder.propose(parts[:middle]))
        if remedy is None:
            too_few = middle
        else:
            best = remedy
            enough = middle

    # In a set, any subset of the parts is a proposal too, so some of the first parts may be needless.
    if ladder.is_set and enough <= _MAX_PARTS_TO_PRUNE:
        return await _prune_needless_parts(ladder, parts[:enough], best, prove)
    return best


def next_try(too_few: int, enough: int, likely: int | None) -> int:
    """Return a number between the first two. The steps from a `likely` answer double until they bisect."""
    middle = (too_few + enough) // 2
    if likely is None or likely > enough:
        return middle
    if likely == enough:
        return likely - 1
    return likely if likely > too_few else min(2 * too_few - likely + 1, middle)


async def _prune_needless_parts(
    ladder: EscalatingProposals, parts: Sequence[Any], with_all_parts: Remedy, prove: Proof
) -> Remedy:
    """Leave out each part in turn, and return the smallest remedy that still helps.

    For example, the first three terminating Pods free enough, but so does the third alone. The last part always stays,
    because the bisection has shown that the others are not enough.
    """
    best = with_all_parts
    needed_parts = parts
    for left_out in parts[:-1]:
        fewer_parts = [part for part in needed_parts if part is not left_out]
        remedy = await prove(ladder.propose(fewer_parts))
        if remedy is not None:
            best = remedy
            needed_parts = fewer_parts
    return best


def terminating_items(items: Iterable[Item]) -> list[Item]:
    """Return the items that use capacity and are being deleted."""
    return [item for item in items if item.terminating and item.uses_capacity]


def nearest_domain(plan: PlanGroupResult | None) -> tuple[str, str] | None:
    """Return the label, as (key, value), of the topology domain in which a tree comes nearest to fitting, if any."""
    if plan is None or plan.root is None:
        return None
    root = plan.root
    if not root.topology_key or root.nearest_miss is None:
        return None
    return root.topology_key, root.nearest_miss.domain


def ladders_of_waiting(terminating: Sequence[Item], afterwards: Cycle) -> Iterator[EscalatingProposals]:
    """Propose to wait for terminating items. `afterwards` is the waiting item's cycle without all of them.

    The ladder begins with the items on the candidates that are feasible afterwards.
    """
    is_feasible = afterwards.filter() == 0  # for each candidate, whether no filter rejects it
    if not is_feasible.any():
        return
    row_of_name = afterwards.view.columns.row_of_name

    def useful_first(item: Item) -> tuple[bool, str, str, str]:
        row = row_of_name.get(item.assigned_name)
        is_useful = row is not None and is_feasible[row]
        return not is_useful, item.assigned_name, item.namespace, item.name

    yield EscalatingProposals(sorted(terminating, key=useful_first), _propose_to_await, is_set=True)


def _propose_to_await(items: Sequence[Item]) -> Proposal:
    message = counted(len(items), f"terminating {items[0].kind}") + " gone"
    awaited = [Awaited(item.namespace, item.name, item.uid) for item in items]
    return Proposal(Remedy(RemedyKind.WAIT, message, count=len(items), awaited=awaited))
