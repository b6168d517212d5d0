"""An index of what each candidate could free by priority, so that a search can rank thousands of candidates at once.

The index is built by the first preemption in a pool, and later updated only for the candidates that changed. It ignores
budgets and groups, so it gives only bounds: the search reads the real units of the candidates that it tries.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.units import Units
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Columns, Pool

Floats = NDArray[np.float64]
Pause = Callable[[], Awaitable[object]]
_EMPTY: Final = np.iinfo(np.int64).max
"""The priority of an unused slot. It is above every real one, so `up_to` never counts it."""
_ROWS_PER_PAUSE: Final = 16
"""A row can have a hundred items, and the first refresh reads every row, so it must pause often."""


class Occupants:
    """The items on each row of one layout of a pool, in slots of ascending priority."""

    def __init__(self, columns: Columns) -> None:
        self.columns = columns
        self.priorities: Counter[int] = Counter()
        """The number of items of each priority."""
        self.terminating: dict[int, list[Item]] = {}
        """The terminating items by row. They have no slot."""
        self._evicting: AbstractSet[str] = frozenset()
        """The UIDs of earlier victims that do not terminate yet. They have no slot either."""
        self._position: int | None = None
        self._stale = set(range(len(columns)))
        self._items: list[list[Item]] = [[] for _ in columns.uids]
        self._groups: dict[tuple[str, str], tuple[int | None, set[int]]] = {}
        """For each PodGroup with a member here: the priority that the slots assume, and the rows."""
        self._groups_version = -1
        self._priority = np.full((0, len(columns)), _EMPTY, np.int64)
        self._sums: dict[str, Floats] = {}
        """Resource -> float64[slots + 1, N]: the sum of the requests in the first k slots."""
        self._largest: dict[str, Floats] = {}
        """Like `_sums`, with the largest request."""

    async def refresh(self, units: Units, pool: Pool, resources: Iterable[str], pause: Pause) -> None:
        """Catch up with the state, and index `resources` from now on. `pool` must have this index's layout."""
        state, everything, row_of = units.state, range(len(self.columns)), self.columns.row_of_uid
        for uid in self._evicting ^ units.rules.in_flight.evicting:
            self._outdate(row_of[candidate] for candidate in state.occupancy.where(uid) if candidate in row_of)
        self._evicting = units.rules.in_flight.evicting
        changed = None if self._position is None else pool.changed_since(self._position)
        self._position = pool.position()
        self._stale.update(everything if changed is None else changed)
        for resource in set(resources) - self._sums.keys():
            shape = (len(self._priority) + 1, len(self.columns))
            self._sums[resource], self._largest[resource] = np.zeros(shape), np.zeros(shape)
            self._outdate(everything)
        known = [] if self._groups_version == state.groups.version else list(self._groups.items())
        self._groups_version = state.groups.version
        for key, (priority, rows) in known:
            if _priority_of(state, key) != priority:
                del self._groups[key]
                self._outdate(rows)
        while self._stale:
            self._read(state, self._stale.pop())
            if not len(self._stale) % _ROWS_PER_PAUSE:
                await pause()

    def up_to(self, priority: int, resources: Sequence[str]) -> tuple[Floats, Floats]:
        """Return the sum and the largest of the requests of the items up to `priority`, each as float64[R, N]."""
        size = len(self.columns)
        slots = (self._priority <= priority).sum(axis=0, dtype=np.int32) * size + np.arange(size)
        sums = np.array([self._sums[resource].take(slots) for resource in resources])
        largest = np.array([self._largest[resource].take(slots) for resource in resources])
        return sums.reshape(-1, size), largest.reshape(-1, size)

    def likeness(self, row: int) -> Hashable:
        """Return a value that is equal for rows whose items come from the same templates and groups."""
        return frozenset((item.template, item.group) for item in self._items[row])

    def _outdate(self, rows: Iterable[int]) -> None:
        for row in rows:
            self._items[row] = []
            self._stale.add(row)

    def _read(self, state: ClusterState, row: int) -> None:
        uids = state.occupancy.ledger.items_on(self.columns.uids[row])
        items = list(filter(None, map(state.items.get, uids)))
        if items and items == self._items[row]:
            return
        self._items[row] = items
        self.terminating.pop(row, None)
        if terminating := [item for item in items if item.terminating]:
            self.terminating[row] = terminating
        for key in {(item.namespace, item.group) for item in items if item.group}:
            self._groups.setdefault(key, (_priority_of(state, key), set()))[1].add(row)
        staying = (item for item in items if not item.terminating and item.uid not in self._evicting)
        self._write(row, [(state.groups.priority_of(item), item) for item in staying])

    def _write(self, row: int, slots: list[tuple[int, Item]]) -> None:
        slots.sort(key=lambda slot: slot[0])
        if (more := len(slots) - len(self._priority)) > 0:
            self._priority = np.pad(self._priority, ((0, more), (0, 0)), constant_values=_EMPTY)
            for table in (self._sums, self._largest):
                table.update({name: np.pad(values, ((0, more), (0, 0))) for name, values in table.items()})
        column, priorities = self._priority[:, row], [priority for priority, _ in slots]
        self.priorities.update(priorities)
        for before in column[column != _EMPTY].tolist():
            self.priorities[before] -= 1
            if not self.priorities[before]:
                del self.priorities[before]
        column[:] = _EMPTY
        column[: len(slots)] = priorities
        requests = [dict(item.requests) for _, item in slots]
        for resource, sums in self._sums.items():
            amounts = np.array([request.get(resource, 0) for request in requests], np.float64)
            sums[1 : len(slots) + 1, row] = amounts.cumsum()
            self._largest[resource][1 : len(slots) + 1, row] = np.maximum.accumulate(amounts)


async def occupants(units: Units, pool: Pool, resources: Iterable[str], pause: Pause) -> Occupants:
    """Return the up-to-date index of a pool. The pool keeps it until its layout or a capacity changes."""
    columns = pool.columns()
    index: Occupants | None = pool.derived.get("occupants")
    if index is None:
        index = pool.derived["occupants"] = Occupants(columns)
    await index.refresh(units, pool, resources, pause)
    return index


def _priority_of(state: ClusterState, key: tuple[str, str]) -> int | None:
    group = state.groups.named(POD_GROUP, *key)
    return None if group is None else group.priority
