"""Predicts how much capacity is free at any time from now, as the placed items end and nothing new is placed.

`StandingPlanner` uses a `Forecast` to choose where a waiting item or gang, the *owner*, gets a standing reservation.
`prospect` says how near the start of such a reservation is.

An item with a declared maximum run time ends at that time at the latest. For any other item the guess is that it runs
about as long again as it has so far. Pods of DaemonSets and static Pods never end. A guess only chooses where to
reserve. Backfill, which lends the kept capacity to short items, relies on declared times alone.

For example, a Node runs one Pod with 5 minutes left until its deadline, and one without a deadline that is 20 minutes
old. `Forecast.at(600)` shows the Node with only the second Pod's use, and `Forecast.at(1200)` shows it empty.

A *blocker* is a placed item that may keep the owner away by more than its requests, such as by a host port.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from math import inf

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.groups.algorithm.context import Pause
from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Columns, Int64s
from berth_server.state.trial import Trial
from berth_server.state.view import View


class OutdatedError(Exception):
    """A candidate was added or removed after the forecast was made."""


class _Ends(Frozen):
    """The items of one pool that will end. The last four fields have one entry for each item, ordered by row."""

    columns: Columns
    used: Int64s
    """The current use, indexed by [resource, row of the candidate]."""
    items: Sequence[Item]
    rows: NDArray[np.intp]
    """The row of each item's candidate."""
    amounts: Int64s
    """What each item frees, indexed by [item, resource]."""
    seconds: NDArray[np.float64]
    """When each item ends, in seconds from now."""


Blockers = Mapping[PoolKey, NDArray[np.intp]]
"""For each pool, the positions of the blockers in `_Ends.items`."""
Blocks = Callable[[Item], bool]
"""Returns whether a placed item is a blocker."""


class Forecast:
    """The usage of some pools at any time from now, if nothing new is placed."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._pools: dict[PoolKey, _Ends] = {}

    async def add(self, pools: Iterable[PoolKey], now: int, pause: Pause) -> None:
        """Read the pools that are not known yet. `now` is in wall microseconds."""
        for key in pools:
            if key in self._state.pools and key not in self._pools:
                self._pools[key] = await self._read(self._state.pools[key].columns(), now, pause)

    def by_use(self) -> "Forecast":
        """Return a forecast in which all candidates drain at one pace, so that the emptiest is free first.

        Its times are not seconds, but the shares of a candidate's capacity that have been freed. For example, two items
        that each use a quarter of their Node end at 0.25 and at 0.5.
        """
        forecast = Forecast(self._state)
        for key, ends in self._pools.items():
            capacity = ends.columns.capacity.T[ends.rows]
            # An amount without a capacity is no share, such as the 200Mi that scores assume for a missing request.
            is_offered = capacity > 0
            # An item's share is that of the resource of which it uses the largest part.
            shares = (ends.amounts / np.maximum(capacity, 1)).max(axis=1, initial=0.0, where=is_offered)
            freed = shares.cumsum()
            # The items are sorted by row, so this is what the earlier rows contribute to the running sum.
            earlier = (freed - shares)[np.searchsorted(ends.rows, ends.rows)]
            forecast._pools[key] = replace(ends, seconds=freed - earlier)
        return forecast

    def times(self) -> list[float]:
        """Return the seconds from now at which any item ends, ascending."""
        seconds: list[float] = np.unique(
            np.concatenate([[], *(ends.seconds for ends in self._pools.values())])
        ).tolist()
        return seconds

    async def blockers(self, blocks: Blocks, pause: Pause) -> Blockers:
        """Find the items for which `blocks` is true. Pools without any are left out."""
        by_pool = {}
        for key, ends in self._pools.items():
            positions = []
            for position, item in enumerate(ends.items):
                await pause()
                if blocks(item):
                    positions.append(position)
            if positions:
                by_pool[key] = np.array(positions, np.intp)
        return by_pool

    async def at(self, seconds: float, blockers: Blockers, pause: Pause) -> Trial:
        """Return a trial that shows the cluster `seconds` from now.

        The items that have ended by then use no capacity, but the filters still see them otherwise. Only the `blockers`
        among them are removed entirely.
        """
        used: dict[PoolKey, tuple[Columns, Int64s]] = {}
        gone: list[str] = []
        for key, ends in self._pools.items():
            await pause()
            still_used = ends.used.copy()
            ended = ends.seconds <= seconds
            if key in blockers:
                positions = blockers[key]
                ended_blockers = positions[ended[positions]]
                gone += [ends.items[position].uid for position in ended_blockers.tolist()]
                ended[positions] = False  # `trial.remove` frees their capacity, so do not subtract it twice
            rows = ends.rows[ended]
            # One resource at a time, because `np.subtract.at` is several times faster in one dimension.
            for of_resource, amounts in zip(still_used, ends.amounts.T, strict=True):
                np.subtract.at(of_resource, rows, amounts[ended])
            used[key] = ends.columns, np.maximum(still_used, 0)
        trial = _Later(self._state, used)
        for uid in gone:
            await pause()
            trial.remove(uid)
        return trial

    async def _read(self, columns: Columns, now: int, pause: Pause) -> _Ends:
        """Collect the items of one pool that will end, with their amounts and times."""
        ledger = self._state.occupancy.ledger
        items = self._state.items
        used = columns.used.copy()
        # A shape is a distinct set of requests. Each gets a number, and is converted to a row of `table` only once.
        shapes: dict[Requests, int] = {}
        ending = []
        rows = []
        shape_of_item = []
        seconds = []
        for row, candidate in enumerate(columns.uids):
            await pause()
            # The use may have changed during a pause. Read it again, so that it matches the items of this candidate.
            used[:, row] = columns.used[:, row]
            placed = filter(None, map(items.get, ledger.items_on(candidate)))
            for guess, item in _guesses((item for item in placed if not item.is_daemon), now):
                ending.append(item)
                rows.append(row)
                charged = ledger.own(candidate, item.uid)
                shape_of_item.append(shapes.setdefault(charged, len(shapes)))
                seconds.append(guess)
        table = []
        for shape in map(dict, shapes):
            await pause()
            table.append([shape.get(name, 0) for name in columns.resources])
        amounts_by_shape = np.array(table, np.int64).reshape(len(table), len(columns.resources))
        amounts = amounts_by_shape[np.array(shape_of_item, np.intp)]
        return _Ends(columns, used, ending, np.array(rows, np.intp), amounts, np.array(seconds, np.float64))


class _Later(Trial):
    """A trial in which the predicted use replaces the current use.

    Only blockers are removed from it one by one. Doing that for all ended items would take seconds, and would remove
    the targets of the owner's affinity.
    """

    __slots__ = ("_later",)

    def __init__(self, state: ClusterState, later: Mapping[PoolKey, tuple[Columns, Int64s]]) -> None:
        super().__init__(state)
        self._later = later

    @override
    def view(self, item: Item) -> View:
        """Return the item's pool with the predicted use. Raises OutdatedError."""
        view = super().view(item)
        if item.pool in self._later:
            columns, used = self._later[item.pool]
            if columns is not view.columns:
                raise OutdatedError
            # The difference from the real use is what this trial has placed or removed. Keep that.
            view.used = view.used - columns.used + used
        return view


def declared_end(item: Item, now: int) -> float:
    """Return the seconds until a placed item has reached its maximum run time, or infinity if it declares none."""
    if item.max_run_time is None:
        return inf
    ran = 0.0 if item.started is None else max(now - item.started, 0) / SECOND
    return max(item.max_run_time - ran, 0.0)


def _guesses(items: Iterable[Item], now: int) -> Iterator[tuple[float, Item]]:
    """Yield (seconds until the item ends, item) for the items of one candidate."""
    unknown: list[Item] = []
    for item in items:
        if item.terminating:
            yield 0.0, item
        elif item.max_run_time is not None:
            yield declared_end(item, now), item
        else:
            unknown.append(item)
    # Of n items with random run times, the first ends after 1/n of the mean, the second 1/(n-1) later, and so on. An
    # item's age stands in for the mean, and the youngest ends first. So two items that are 10 minutes old end in 5 and
    # in 15 minutes.
    factor = 0.0
    for ended, item in enumerate(sorted(unknown, key=lambda item: -item.arrival)):
        factor += 1 / (len(unknown) - ended)
        yield factor * max(now - item.arrival, 0) / SECOND, item


async def prospect(
    state: ClusterState, kept: Mapping[str, Requests], now: int, blocks: Blocks | None, pause: Pause
) -> tuple[float, float]:
    """Return how near the start of a standing reservation is, as (wait, share in use). Raises OutdatedError.

    `kept` has what the owner needs on each candidate, by the candidate's UID.

    - The wait is the seconds until all of `kept` is free by declared run times, or infinity if they do not free it.
    - The share is the part of `kept` that is still in use, for the resource of which that part is largest.

    For example, the owner needs all 8 GPUs of a Node, and 2 are used by a Pod with 300 s left. The result is (300,
    0.25).

    `blocks` is given if the owner waits for more than capacity. The wait is then infinite. The share grows by 1, and by
    1 more for each blocker on those candidates, so that the end of a blocker counts as progress.
    """
    ledger = state.occupancy.ledger
    wait = 0.0
    needed = Counter[str]()
    missing = Counter[str]()
    blockers = 0
    for uid, requests in kept.items():
        await pause()
        if uid not in state.candidates:
            raise OutdatedError
        capacity = state.candidates[uid].capacity or {}
        use = ledger.use(uid)
        # The lack is what the owner needs beyond what is free. It is negative if more than enough is free.
        lack = {name: amount - capacity.get(name, 0) + use.get(name, 0) for name, amount in requests}
        needed.update(dict(requests))
        missing.update({name: min(max(lack[name], 0), amount) for name, amount in requests})
        placed = list(filter(None, map(state.items.get, ledger.items_on(uid))))
        if blocks is not None:
            blockers += sum(map(blocks, placed))
        # Let the items end in the order of their declared times, until nothing is lacking on this candidate.
        for seconds, ending_uid in sorted((declared_end(item, now), item.uid) for item in placed):
            if max(lack.values(), default=0) <= 0:
                break
            wait = max(wait, seconds)
            freed = dict(ledger.own(uid, ending_uid))
            lack = {name: amount - freed.get(name, 0) for name, amount in lack.items()}
        if max(lack.values(), default=0) > 0:
            wait = inf
    share = max((missing[name] / needed[name] for name in needed), default=0.0)
    if blocks is None:
        return wait, share
    return inf, share + 1 + blockers
