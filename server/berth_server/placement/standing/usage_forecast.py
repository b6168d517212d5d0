"""Predicts how much capacity is free at any time from now, as the placed items end and nothing new is placed.

`StandingPlanner` uses a `UsageForecast` to choose where a waiting item or gang, the recipient, gets a standing
reservation.

An item with a declared maximum run time ends at that time at the latest. For any other item the guess is that it runs
about as long again as it has so far. Pods of DaemonSets and static Pods never end. A guess only chooses where to
reserve. Backfill, which lends the kept capacity to short items, relies on declared times alone.

For example, a Node runs one Pod with 5 minutes left until its deadline, and one without a deadline that is 20 minutes
old. `UsageForecast.at(600)` shows the Node with only the second Pod's use, and `UsageForecast.at(1200)` shows it empty.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from math import inf
from typing import Final

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.groups.algorithm.context import Pause
from berth_server.kinds.pod.preemption import ended_users_of_devices
from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.state.cluster import ClusterState
from berth_server.state.events import AVAILABLE
from berth_server.state.pool import Columns, Int64s
from berth_server.state.trial import Trial
from berth_server.state.view import View
from berth_server.state.view_sources import Departed

_SESSION_SECONDS: Final = 86_400.0
"""The guess for a session without a deadline. It lasts until somebody closes it, so tasks are expected to end first."""


class OutdatedError(Exception):
    """A candidate was added or removed after the forecast was made."""


class _Ends(Frozen):
    """The items of one pool that will end. The last five fields have one entry for each item, ordered by row."""

    columns: Columns
    used: Int64s
    """The current use, indexed by [resource, row of the candidate]."""
    items: Sequence[Item]
    rows: NDArray[np.intp]
    """The row of each item's candidate."""
    amounts: Int64s
    """What each item frees, indexed by [item, resource]."""
    times: NDArray[np.float64]
    """When each item ends: in seconds from now or, in a forecast from `by_use`, as a fraction of capacity."""
    ends_by_itself: NDArray[np.bool_]
    """False for a function or the Pod of a service, which go only if somebody ends them."""

    def only(self, ends: NDArray[np.bool_]) -> "_Ends":
        """Return only the items for which `ends` is true."""
        items = list(compress(self.items, ends.tolist()))
        return _Ends(
            self.columns,
            self.used,
            items,
            self.rows[ends],
            self.amounts[ends],
            self.times[ends],
            self.ends_by_itself[ends],
        )

    def has_function_on_every_pod(self) -> bool:
        """Whether each available candidate has a function that does not end by itself."""
        if not self.items or not self.items[0].pool.is_of_runs:
            return False
        available = np.flatnonzero(self.columns.availability == AVAILABLE)
        return bool(np.isin(available, self.rows[~self.ends_by_itself]).all())

    def fractions_freed(self) -> NDArray[np.float64]:
        """Return for each item the fraction of its candidate that it frees, together with the items before it there."""
        capacity = self.columns.capacity.T[self.rows]
        share_by_resource = self.amounts / np.maximum(capacity, 1)
        # Ignore an amount that has no capacity, such as the 200Mi that scores assume for a missing request.
        is_offered = capacity > 0
        # Each item counts with the resource of which it uses the largest fraction.
        shares = share_by_resource.max(axis=1, initial=0.0, where=is_offered)
        shares[[item.is_exclusive for item in self.items]] = 1.0

        # The running sum goes over all candidates, so subtract what it was before each candidate's first item.
        sum_with_item = shares.cumsum()
        sum_before_item = sum_with_item - shares
        first_item_of_row = np.searchsorted(self.rows, self.rows)
        freed: NDArray[np.float64] = sum_with_item - sum_before_item[first_item_of_row]
        return freed

    def use_without(self, has_ended: NDArray[np.bool_]) -> Int64s:
        """Return `used`, less the amounts of the items for which `has_ended` is true."""
        still_used = self.used.copy()
        rows = self.rows[has_ended]
        # One resource at a time, because `np.subtract.at` is several times faster in one dimension.
        for use_of_resource, amounts in zip(still_used, self.amounts.T, strict=True):
            np.subtract.at(use_of_resource, rows, amounts[has_ended])
        return np.maximum(still_used, 0)


_UseByPool = dict[PoolKey, tuple[Columns, Int64s]]
Blockers = Mapping[PoolKey, NDArray[np.intp]]
"""For each pool, the positions of the blockers in `_Ends.items`."""
IsBlocker = Callable[[Item], bool]
"""Returns whether a placed item is a blocker."""


class UsageForecast:
    """The usage of some pools at any time from now, if nothing new is placed."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._pools: dict[PoolKey, _Ends] = {}
        self._departed: Departed = None
        """The Pods that have ended, but whose claims still have devices. Those are freed within moments."""
        self._ignored_nominees: Collection[str] = ()

    async def add(self, pools: Iterable[PoolKey], now: int, pause: Pause) -> None:
        """Read the pools that are not known yet. `now` is in wall microseconds."""
        for key in pools:
            if key in self._state.pools and key not in self._pools:
                self._pools[key] = await self._read_pool(self._state.pools[key].columns(), now, pause)
                self._departed = ended_users_of_devices(self._state) or None

    def with_lasting_services(self, waits_since: int) -> "UsageForecast":
        """Return a forecast in which functions and the Pods of services, such as those of a Deployment, never end.

        But if every Runtime Pod has a function, those that came after `waits_since` do end. Otherwise a stream of
        functions, which their owners end, would overtake the waiting Run for ever.
        """

        def without_lasting(ends: _Ends) -> _Ends:
            if not ends.has_function_on_every_pod():
                return ends.only(ends.ends_by_itself)
            has_overtaken = np.array([item.arrival > waits_since for item in ends.items], bool)
            return ends.only(ends.ends_by_itself | has_overtaken)

        return self._changed(without_lasting)

    def with_lasting(self, uids: Container[str]) -> "UsageForecast":
        """Return a forecast in which the items with these UIDs never end."""
        return self._changed(lambda ends: ends.only(np.array([item.uid not in uids for item in ends.items], bool)))

    def without_nominees(self, uids: Collection[str]) -> "UsageForecast":
        """Return a forecast in which the nominated items with these UIDs have run and ended."""
        return self._changed(lambda ends: ends, uids)

    def within(self, seconds: float) -> "UsageForecast":
        """Return a forecast in which the items that outlast `seconds` never end."""
        return self._changed(lambda ends: ends.only(ends.times <= seconds))

    def by_use(self) -> "UsageForecast":
        """Return a forecast in which all candidates drain at one pace, so that the emptiest is free first.

        Its times are not seconds, but the fractions of a candidate's capacity that have been freed. For example, two
        items that each use a quarter of their Node end at 0.25 and at 0.5.
        """
        return self._changed(lambda ends: replace(ends, times=ends.fractions_freed()))

    def _changed(self, change: Callable[[_Ends], _Ends], ignored_nominees: Iterable[str] = ()) -> "UsageForecast":
        forecast = UsageForecast(self._state)
        forecast._departed = self._departed
        forecast._ignored_nominees = [*self._ignored_nominees, *ignored_nominees]
        forecast._pools = {key: change(ends) for key, ends in self._pools.items()}
        return forecast

    def times(self) -> list[float]:
        """Return the times at which any item ends, ascending. They are seconds from now, except after `by_use`."""
        times_by_pool = [ends.times for ends in self._pools.values()]
        if not times_by_pool:
            return []
        distinct_times: list[float] = np.unique(np.concatenate(times_by_pool)).tolist()
        return distinct_times

    async def blockers(self, is_blocker: IsBlocker, pause: Pause) -> Blockers:
        """Find the items for which `is_blocker` is true. Pools without any are left out."""
        by_pool = {}
        for key, ends in self._pools.items():
            positions = []
            for position, item in enumerate(ends.items):
                await pause()
                if is_blocker(item):
                    positions.append(position)
            if positions:
                by_pool[key] = np.array(positions, np.intp)
        return by_pool

    async def at(self, time: float, blockers: Blockers, pause: Pause) -> Trial:
        """Return a trial that shows the cluster at `time`, which has the same unit as `times`.

        The items that have ended by then use no capacity, but the filters still see them otherwise. Only the `blockers`
        among them are removed entirely.
        """
        predicted_use: _UseByPool = {}
        ended_blocker_uids: list[str] = []
        for key, ends in self._pools.items():
            await pause()
            has_ended = ends.times <= time
            if key in blockers:
                positions = blockers[key]
                ended_positions = positions[has_ended[positions]]
                ended_blocker_uids += [ends.items[position].uid for position in ended_positions.tolist()]
                has_ended[positions] = False  # `trial.remove` frees their capacity, so do not subtract it twice
            predicted_use[key] = ends.columns, ends.use_without(has_ended)

        trial = _PredictedTrial(self._state, predicted_use, self._departed)
        for uid in (*ended_blocker_uids, *self._ignored_nominees):
            await pause()
            trial.remove(uid)
        return trial

    async def _read_pool(self, columns: Columns, now: int, pause: Pause) -> _Ends:
        """Collect the items of one pool that will end, with their amounts and times."""
        ledger = self._state.occupancy.ledger
        used = columns.used.copy()
        ending_items = []
        rows = []
        seconds = []
        ends_by_itself = []
        # Most items have one of a few sets of requests. Each distinct set is numbered, and converted only once.
        number_of_requests: dict[Requests, int] = {}
        request_numbers = []
        for row, candidate_uid in enumerate(columns.uids):
            await pause()
            # The use may have changed during a pause. Read it again, so that it matches the items of this candidate.
            used[:, row] = columns.used[:, row]
            for seconds_left, item in _guess_ends(self._state.items_placed_on(candidate_uid), now):
                ending_items.append(item)
                rows.append(row)
                seconds.append(seconds_left)
                ends_by_itself.append(item.ends_by_itself)
                requests = ledger.own(candidate_uid, item.uid)
                request_numbers.append(number_of_requests.setdefault(requests, len(number_of_requests)))

        distinct_amounts = await _table_of_amounts(number_of_requests.keys(), columns, pause)
        amounts = distinct_amounts[np.array(request_numbers, np.intp)]
        times = np.array(seconds, np.float64)
        return _Ends(
            columns, used, ending_items, np.array(rows, np.intp), amounts, times, np.array(ends_by_itself, bool)
        )


async def _table_of_amounts(all_requests: Iterable[Requests], columns: Columns, pause: Pause) -> Int64s:
    """Return the amounts as an array that is indexed by [position in `all_requests`, resource of the pool]."""
    table = []
    for requests in all_requests:
        await pause()
        amounts = dict(requests)
        table.append([amounts.get(resource, 0) for resource in columns.resources])
    return np.array(table, np.int64).reshape(len(table), len(columns.resources))


class _PredictedTrial(Trial):
    """A trial in which the predicted use replaces the current use.

    Only blockers are removed from it one by one. Doing that for all ended items would take seconds, and would remove
    the targets of the recipient's affinity.
    """

    __slots__ = ("_use_by_pool",)

    def __init__(self, state: ClusterState, use_by_pool: _UseByPool, departed: Departed) -> None:
        super().__init__(state, departed=departed)
        self._use_by_pool = use_by_pool

    @override
    def view(self, item: Item) -> View:
        """Return the item's pool with the predicted use. Raises OutdatedError."""
        view = super().view(item)
        if item.pool in self._use_by_pool:
            columns, predicted_use = self._use_by_pool[item.pool]
            if columns is not view.columns:
                raise OutdatedError
            placed_or_removed_in_trial = view.used - columns.used
            view.used = predicted_use + placed_or_removed_in_trial
            view.is_forecast = True
        return view


def declared_end(item: Item, now: int) -> float:
    """Return the seconds until a placed item has reached its maximum run time, or infinity if it declares none."""
    if item.max_run_time is None:
        return inf
    ran = 0.0 if item.started is None else max(now - item.started, 0) / SECOND
    return max(item.max_run_time - ran, 0.0)


def _guess_ends(items: Iterable[Item], now: int) -> Iterator[tuple[float, Item]]:
    """Yield (seconds until the item ends, item) for the items of one candidate, except those that never end."""
    without_deadline: list[Item] = []
    for item in items:
        if item.is_daemon:
            continue
        if item.terminating:
            yield 0.0, item
        elif item.max_run_time is not None:
            yield declared_end(item, now), item
        elif item.is_exclusive:
            yield _SESSION_SECONDS, item
        else:
            without_deadline.append(item)

    # Of n items with random run times, the first ends after 1/n of the mean, the second 1/(n-1) later, and so on. An
    # item's age stands in for the mean, and the youngest ends first. So two items that are 10 minutes old end in 5 and
    # in 15 minutes.
    youngest_first = sorted(without_deadline, key=_start_of, reverse=True)
    still_running = len(youngest_first)
    multiple_of_age = 0.0
    for item in youngest_first:
        multiple_of_age += 1 / still_running
        still_running -= 1
        age = max(now - _start_of(item), 0)
        yield multiple_of_age * age / SECOND, item


def _start_of(item: Item) -> int:
    """Return when the item started. Its arrival is only a fallback, because time in the queue is no run time."""
    return item.arrival if item.started is None else item.started
