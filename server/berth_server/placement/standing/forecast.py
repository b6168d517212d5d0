"""Predicts what is freed as the placed items end.

An item with a declared maximum run time ends at that time at the latest. For any other item the guess is that it runs
about as long again as it has so far. A guess only chooses where to reserve; backfill relies on declared times alone.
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
    """The items of one pool that will end. The last four fields have one entry for each item."""

    columns: Columns
    used: Int64s
    items: Sequence[Item]
    rows: NDArray[np.intp]
    amounts: Int64s
    seconds: NDArray[np.float64]


Blockers = Mapping[PoolKey, NDArray[np.intp]]
"""The positions in `_Ends` of the items that may keep an owner away by more than their requests."""
Blocks = Callable[[Item], bool]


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

        Its times are the shares of a candidate's capacity that have been freed.
        """
        forecast = Forecast(self._state)
        for key, ends in self._pools.items():
            capacity = ends.columns.capacity.T[ends.rows]
            # An amount without a capacity is no share, such as the 200Mi that scores assume for a missing request.
            is_offered = capacity > 0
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
        """Return a trial in which the items that end within `seconds` use no capacity, and such `blockers` are gone."""
        used: dict[PoolKey, tuple[Columns, Int64s]] = {}
        gone: list[str] = []
        for key, ends in self._pools.items():
            await pause()
            left = ends.used.copy()
            ended = ends.seconds <= seconds
            if key in blockers:
                gone += [ends.items[position].uid for position in blockers[key][ended[blockers[key]]].tolist()]
                ended[blockers[key]] = False  # their removal frees their capacity
            rows = ends.rows[ended]
            # One resource at a time, because `at` is several times faster in one dimension.
            for of_resource, amounts in zip(left, ends.amounts.T, strict=True):
                np.subtract.at(of_resource, rows, amounts[ended])
            used[key] = ends.columns, np.maximum(left, 0)
        trial = _Later(self._state, used)
        for uid in gone:
            await pause()
            trial.remove(uid)
        return trial

    async def _read(self, columns: Columns, now: int, pause: Pause) -> _Ends:
        ledger = self._state.occupancy.ledger
        items = self._state.items
        used = columns.used.copy()
        shapes: dict[Requests, int] = {}
        ending = []
        rows = []
        of_item = []
        seconds = []
        for row, candidate in enumerate(columns.uids):
            await pause()
            used[:, row] = columns.used[:, row]
            placed = filter(None, map(items.get, ledger.items_on(candidate)))
            for guess, item in _guesses((item for item in placed if not item.is_daemon), now):
                ending.append(item)
                rows.append(row)
                of_item.append(shapes.setdefault(ledger.own(candidate, item.uid), len(shapes)))
                seconds.append(guess)
        table = []
        for shape in map(dict, shapes):
            await pause()
            table.append([shape.get(name, 0) for name in columns.resources])
        amounts = np.array(table, np.int64).reshape(len(table), len(columns.resources))[np.array(of_item, np.intp)]
        return _Ends(columns, used, ending, np.array(rows, np.intp), amounts, np.array(seconds, np.float64))


class _Later(Trial):
    """A trial on top of a predicted usage.

    Only blockers are removed one by one. For all items that would take seconds, and would remove the targets of the
    owner's affinity.
    """

    __slots__ = ("_later",)

    def __init__(self, state: ClusterState, later: Mapping[PoolKey, tuple[Columns, Int64s]]) -> None:
        super().__init__(state)
        self._later = later

    @override
    def view(self, item: Item) -> View:
        """Raises OutdatedError."""
        view = super().view(item)
        if item.pool in self._later:
            columns, used = self._later[item.pool]
            if columns is not view.columns:
                raise OutdatedError
            view.used = view.used - columns.used + used
        return view


def declared_end(item: Item, now: int) -> float:
    """Return the seconds until a placed item has reached its maximum run time, or infinity if it declares none."""
    if item.max_run_time is None:
        return inf
    ran = 0.0 if item.started is None else max(now - item.started, 0) / SECOND
    return max(item.max_run_time - ran, 0.0)


def _guesses(items: Iterable[Item], now: int) -> Iterator[tuple[float, Item]]:
    """Yield the seconds until each item of one candidate ends."""
    unknown: list[Item] = []
    for item in items:
        if item.terminating or item.max_run_time is not None:
            yield 0.0 if item.terminating else declared_end(item, now), item
        else:
            unknown.append(item)
    # Of n items with random run times, the first ends after 1/n of the mean, the second 1/(n-1) later, and so on.
    factor = 0.0
    for ended, item in enumerate(sorted(unknown, key=lambda item: -item.arrival)):
        factor += 1 / (len(unknown) - ended)
        yield factor * max(now - item.arrival, 0) / SECOND, item


async def prospect(
    state: ClusterState, kept: Mapping[str, Requests], now: int, blocks: Blocks | None, pause: Pause
) -> tuple[float, float]:
    """Return the seconds until `kept` is free by declared times, or infinity, and the share of it that is in use.

    The share is that of the scarcest resource. `blocks` is given if the owner waits for more than capacity. Then the
    start is unknown, and each blocker on those candidates adds to the share. Raises OutdatedError.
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
        lack = {name: amount - capacity.get(name, 0) + use.get(name, 0) for name, amount in requests}
        needed.update(dict(requests))
        missing.update({name: min(max(lack[name], 0), amount) for name, amount in requests})
        placed = list(filter(None, map(state.items.get, ledger.items_on(uid))))
        if blocks is not None:
            blockers += sum(map(blocks, placed))
        for seconds, other in sorted((declared_end(item, now), item.uid) for item in placed):
            if max(lack.values(), default=0) <= 0:
                break
            wait = max(wait, seconds)
            freed = dict(ledger.own(uid, other))
            lack = {name: amount - freed.get(name, 0) for name, amount in lack.items()}
        if max(lack.values(), default=0) > 0:
            wait = inf
    share = max((missing[name] / needed[name] for name in needed), default=0.0)
    if blocks is None:
        return wait, share
    return inf, share + 1 + blockers
