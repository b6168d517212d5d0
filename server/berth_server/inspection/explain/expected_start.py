"""Estimates when an item that waits for capacity will start, using only declared maximum run times.

The estimate is a range. It begins when the running items, each ending at its maximum run time, have freed enough
capacity on one candidate. From then on, the item waits only while rivals (other waiting items) fill every candidate
with enough capacity. The rivals' total run time is finite, and the range ends when it is used up. This upper bound
holds in whatever order the rivals start, so the queue need not be simulated.

For example, the only candidate has capacity for one item, and its running item ends in 60 s. Two rivals of 30 s each
wait too. The range is then from 60 s to 120 s.
"""

from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from typing import Final

import numpy as np

from berth_server.api.explanation import ExpectedStart
from berth_server.framework.cycle import Cycle
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.placement.standing.forecast import declared_end
from berth_server.state.view import Rows

HORIZON_SECONDS: Final = 366 * 86400.0
"""A run time above this is treated as unlimited."""


async def expected_start(reader: Reader, cycle: Cycle, now: int, *, queued: bool) -> ExpectedStart | None:
    """Return the expected start of an item that does not fit, or None if declared limits do not bound its wait.

    `now` is wall time in microseconds. An item that is not `queued` is treated as the last to arrive. `cycle` is valid
    only until the next await, so this function reads it first.
    """
    item = cycle.item
    # No estimate for group members, which need capacity for the whole group, or for items whose affinity can break when
    # another item ends. `row_local` says that the item has no such rule.
    rows = _short_of_capacity_only(cycle) if item.group is None and cycle.cycle_state.row_local else None
    if rows is None or not len(rows):
        return None
    forecast = _Forecast(reader, cycle, rows, now, queued=queued)
    pause = ShortSteps(reader.clock)
    async for other in pause.each(list(reader.state.items.values())):
        if other.pool != item.pool or other.uid == item.uid:
            continue
        occupied = reader.state.occupancy.where(other.uid)
        for uid in occupied:
            forecast.add_occupant(other, uid)
        # An item that is not `settled` can be scheduled, and so waits for a place too.
        if not occupied and reader.kind(other).eligibility.settled(other) is None:
            forecast.add_waiting(other)
    openings: list[tuple[float, int]] = []
    async for opening in pause.each(forecast.openings()):
        heappush(openings, opening)
    if not openings:
        return None
    earliest, _slots = openings[0]
    latest = await _when_rivals_have_run(forecast.rival_seconds, openings, pause)
    if latest > HORIZON_SECONDS:
        return None
    assumption = f"every {item.kind} runs once, for its declared maximum time, and nothing else changes"
    return ExpectedStart(instant(now + round(earliest * SECOND)), instant(now + round(latest * SECOND)), assumption)


class _Forecast:
    """Tracks when capacity is freed on some candidates, and which waiting items compete for it.

    Lists of amounts follow the order of the item's requests.
    """

    def __init__(self, reader: Reader, cycle: Cycle, rows: Rows, now: int, *, queued: bool) -> None:
        view = cycle.view
        columns = cycle.view.columns
        item = cycle.item
        # Selects, from a table of resources by candidates, the requested resources of the candidates in `rows`.
        cells = np.ix_(np.array([columns.resources[resource] for resource, _ in item.requests], np.intp), rows)
        free = view.free()
        self.rival_seconds = 0.0
        """The sum of the rivals' maximum run times. It is infinite if a rival declares none."""
        self._cycle = cycle
        self._item = item
        self._class_keys = [(plugin, plugin.class_key(item)) for plugin in cycle.profile.filters]
        self._now = now
        self._reader = reader
        key = reader.queue_key(item)
        self._turn = (key if queued else key.last_of_level()).order
        """The item's position in the order of the queue."""
        self._needs = self._amounts(item)
        self._free: dict[str, list[int]] = dict(
            zip((columns.uids[row] for row in rows), free[cells].T.tolist(), strict=True)
        )
        """The free amounts now, by the UID of each candidate that lacks only capacity."""
        self._largest_capacity: list[int] = columns.capacity[cells].max(axis=1).tolist()
        self._largest_rival = [0] * len(self._needs)
        """For each resource, the most that any rival requests."""
        self._rivals_repel = False
        """Whether a rival has affinity terms. One such rival may keep the item off a candidate, however much is free.
        """
        self._ends: dict[str, list[tuple[float, list[int]]]] = {}
        """Candidate UID -> (seconds from now, freed amounts) for each of its items that has a maximum run time."""

    def add_occupant(self, other: Item, candidate: str) -> None:
        """Record the latest end time of an assigned or reserved item. If it has not started, assume it starts now."""
        if other.max_run_time is not None and candidate in self._free:
            self._ends.setdefault(candidate, []).append((declared_end(other, self._now), self._amounts(other)))

    def add_waiting(self, other: Item) -> None:
        """Count a waiting item as a rival, unless it is later in the queue and the filters treat both items alike.

        An item that the filters treat differently may fit first, whatever its position in the queue.
        """
        amounts = self._amounts(other)
        is_later = other.group is None and self._reader.queue_key(other).order > self._turn
        follows = is_later and self._is_alike(other)
        # An item that is larger than all these candidates cannot take their capacity.
        if not follows and _covers(self._largest_capacity, amounts):
            self.rival_seconds += other.max_run_time or float("inf")
            self._largest_rival = list(map(max, self._largest_rival, amounts))
            self._rivals_repel |= bool(other.terms)

    def openings(self) -> Iterator[tuple[float, int]]:
        """Yield (seconds from now, number of new slots) for each time at which the item would fit on a candidate.

        A slot is free capacity that one rival must occupy to keep the item waiting.
        """
        for uid, ends in self._ends.items():
            free = self._free[uid]
            before = 0
            for end, amounts in sorted(ends):
                free = [have + more for have, more in zip(free, amounts, strict=True)]
                if _covers(free, self._needs):
                    rivals = self._rivals_to_fill(free)
                    yield end, rivals - before
                    before = rivals

    def _is_alike(self, other: Item) -> bool:
        return all(plugin.class_key(other) == key for plugin, key in self._class_keys)

    def _rivals_to_fill(self, free: Sequence[int]) -> int:
        """Return the fewest rivals that can leave too little of `free` for the item.

        With 4 cpu free, an item of 1 cpu and rivals of up to 2 cpu, that takes 2 rivals.
        """
        if self._rivals_repel:
            return 1
        amounts = zip(free, self._needs, self._largest_rival, strict=True)
        # For each resource: the rivals that fit beside the item, and one more.
        return min(((have - needs) // rival + 1 for have, needs, rival in amounts if rival), default=1)

    def _amounts(self, other: Item) -> list[int]:
        requests = dict(other.requests)
        return [requests.get(resource, 0) for resource, _ in self._item.requests]


async def _when_rivals_have_run(seconds: float, openings: list[tuple[float, int]], pause: ShortSteps) -> float:
    """Return the time by which the slots in `openings` can have run `seconds` of work. Pops from that heap.

    Each slot works from its opening on. With slots that open at 10 s and at 20 s, 30 s of work are done at 30 s.
    """
    time, _ = openings[0]
    slots = 0
    while openings:
        opens_at, new_slots = openings[0]
        done_until_then = (opens_at - time) * slots
        if done_until_then > seconds:
            break
        heappop(openings)
        seconds -= done_until_then
        time = opens_at
        slots = slots + new_slots
        await pause()
    return time + seconds / slots


def _short_of_capacity_only(cycle: Cycle) -> Rows | None:
    """Return the indexes of the candidates that are rejected only for lack of capacity.

    Return None if the item requests a resource that no candidate has.
    """
    if any(resource not in cycle.view.columns.resources for resource, _ in cycle.item.requests):
        return None
    verdicts = cycle.verdicts()
    # Keep the rejection of each candidate that exactly one filter rejects, and 0 for the others.
    codes = np.where(np.count_nonzero(verdicts, axis=0) == 1, verdicts.max(axis=0, initial=0), 0)
    nearest = {code: cycle.nearest(np.flatnonzero(codes == code), code) for code in set(codes.tolist()) if code}
    # A rejection is for lack of capacity if its nearest miss names amounts that are lacking.
    return np.flatnonzero(np.isin(codes, [code for code, reason in nearest.items() if reason and reason.lacks]))


def _covers(have: Sequence[int], needs: Sequence[int]) -> bool:
    return all(more >= less for more, less in zip(have, needs, strict=True))
