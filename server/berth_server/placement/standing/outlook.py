"""Estimates how near the start of a standing reservation is, from the items that still run on its candidates.

For example, the waiting recipient needs all 8 GPUs of a Node, and 2 are used by a Pod with 300 s left until its
deadline. The outlook is then a wait of 300 s, with a share of 0.25 in use.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from math import inf
from typing import Final, NamedTuple

from berth_server.groups.algorithm.context import Pause
from berth_server.objects.item import Item, Requests
from berth_server.placement.standing.forecast import IsBlocker, OutdatedError, declared_end, items_placed_on
from berth_server.state.cluster import ClusterState


class Outlook(NamedTuple):
    """How near the start of a reservation is. For both fields, less is nearer."""

    wait: float
    """The seconds until the kept capacity is free by declared run times, or infinity if they do not free it."""
    share_in_use: float
    """The part of the kept capacity that is still in use, for the resource of which that part is largest."""


NO_OUTLOOK: Final = Outlook(inf, inf)
"""The outlook of a reservation without a plan."""


async def estimate_outlook(
    state: ClusterState, kept: Mapping[str, Requests], now: int, is_blocker: IsBlocker | None, pause: Pause
) -> Outlook:
    """Return the outlook for `kept`, which is what the recipient needs on each candidate, by the candidate's UID.

    `is_blocker` is given if the recipient waits for more than capacity. Raises OutdatedError if a candidate is gone.
    """
    wait = 0.0
    needed = Counter[str]()
    in_use = Counter[str]()
    blocker_count = 0
    for uid, requests in kept.items():
        await pause()
        if uid not in state.candidates:
            raise OutdatedError

        lack = _lack_on(state, uid, requests)
        for resource, amount in requests:
            needed[resource] += amount
            in_use[resource] += min(max(lack[resource], 0), amount)

        placed = items_placed_on(state, uid)
        if is_blocker is not None:
            blocker_count += sum(1 for item in placed if is_blocker(item))
        wait = max(wait, _seconds_until_freed(state, uid, lack, placed, now))

    share_in_use = max((in_use[resource] / needed[resource] for resource in needed), default=0.0)
    if is_blocker is None:
        return Outlook(wait, share_in_use)
    # Free capacity is not enough for this recipient, so no start is expected and the share is raised by 1. Each blocker
    # adds 1 more, so that the end of a blocker counts as progress.
    return Outlook(inf, share_in_use + 1 + blocker_count)


def _lack_on(state: ClusterState, candidate_uid: str, requests: Requests) -> dict[str, int]:
    """Return by how much each request exceeds what is free on the candidate. A negative amount is a surplus."""
    capacity = state.candidates[candidate_uid].capacity or {}
    use = state.occupancy.ledger.use(candidate_uid)
    lack = {}
    for resource, amount in requests:
        free = capacity.get(resource, 0) - use.get(resource, 0)
        lack[resource] = amount - free
    return lack


def _seconds_until_freed(
    state: ClusterState, candidate_uid: str, lack: Mapping[str, int], placed: Sequence[Item], now: int
) -> float:
    """Let the `placed` items end in the order of their declared times, and return when `lack` has been freed."""
    ends = sorted((declared_end(item, now), item.uid) for item in placed)
    still_lacking = dict(lack)
    wait = 0.0
    for seconds, item_uid in ends:
        if not _is_anything_lacking(still_lacking):
            break
        wait = seconds
        freed = dict(state.occupancy.ledger.own(candidate_uid, item_uid))
        for resource in still_lacking:
            still_lacking[resource] -= freed.get(resource, 0)
    return inf if _is_anything_lacking(still_lacking) else wait


def _is_anything_lacking(lack: Mapping[str, int]) -> bool:
    return max(lack.values(), default=0) > 0
