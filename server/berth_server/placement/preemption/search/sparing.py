"""Finds the victims that a placement does not need, so that they are spared and keep running.

As in kube-scheduler, the victims are put back one after another, and each one stays if the preemptor still fits.
`find_needed` asks a costly question, such as a run of all filters, as seldom as it can. `Slack` answers by arithmetic
where it can: a Pod of 2 cpu cannot stay on a Node where the preemptor leaves 1 cpu.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import TypeVar

from berth_server.framework.standing import capacity_not_kept
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Placed
from berth_server.placement.preemption.search.units import Unit

T = TypeVar("T")


async def find_needed(
    removed: Sequence[T], can_stay: Callable[[Sequence[T], Collection[T]], Awaitable[bool]]
) -> list[T]:
    """Try to put back each element of `removed`, in order. Return the elements whose removal is needed.

    `can_stay(batch, still_removed)` says whether a batch can be put back while the others stay removed. All elements
    are tried as one batch first, and a batch that cannot stay is halved. So a few needed victims among thousands take
    few calls.
    """
    if not removed:
        return []
    still_removed = dict.fromkeys(removed)  # an ordered set
    stack = [removed]
    while stack:
        batch = stack.pop()
        if await can_stay(batch, still_removed.keys() - batch):
            for spared in batch:
                del still_removed[spared]
        elif len(batch) > 1:
            middle = len(batch) // 2
            stack.append(batch[middle:])
            stack.append(batch[:middle])  # the first half is on top, so it is tried first
    return list(still_removed)


class Slack:
    """The capacity that a placement leaves on its candidates, for the resources that its members request there."""

    def __init__(self, context: PlacementContext, placed: Sequence[Placed]) -> None:
        self._left: dict[str, dict[str, int]] = {}
        """What is left of each resource, by the candidate's UID."""

        member_by_pool = {member.item.pool: member.item for member in placed}
        views = {}
        free_by_pool = {}
        for pool, item in member_by_pool.items():
            views[pool] = context.trial.view(item)
            # What standing reservations keep for other items does not count as free.
            free_by_pool[pool] = capacity_not_kept(context.profile_of(item), views[pool])

        for member in placed:
            columns = views[member.item.pool].columns
            free = free_by_pool[member.item.pool]
            row = columns.row_of_uid.get(member.candidate)
            left = self._left.setdefault(member.candidate, {})
            for resource, requested in context.profile_of(member.item).checked_requests(member.item):
                index = columns.resources.get(resource)
                if row is not None and index is not None:
                    left.setdefault(resource, free.item(index, row))
                    left[resource] -= requested

    def try_put_back(self, units: Sequence[Unit]) -> bool:
        """Put units back if the capacity allows it. Return whether it does."""
        if self._add_requests(units, sign=-1):
            return True
        self.evict_again(units)
        return False

    def evict_again(self, units: Sequence[Unit]) -> None:
        """Undo a successful `try_put_back`."""
        self._add_requests(units, sign=1)

    def _add_requests(self, units: Sequence[Unit], sign: int) -> bool:
        """Add the units' requests, times `sign`, to what is left. Return False if an amount ends up negative."""
        is_enough = True
        for unit in units:
            for item, candidate in zip(unit.items, unit.candidates, strict=True):
                left = self._left.get(candidate)
                if not left:
                    continue
                for resource, amount in item.requests:
                    if resource in left:
                        left[resource] += sign * amount
                        if left[resource] < 0:
                            is_enough = False
        return is_enough
