"""One pool as numpy arrays, which mirror the ledger of resource usage. Scheduling cycles compute on these arrays.

A row is one candidate, and a column is an array with a value for each row. The layout is the set and order of the rows
and resources.

Rows are sorted by name, so picking the first of several equal values breaks ties by name. Adding or removing rows
rebuilds the layout once, at the next read, and a changed row is updated in place. Nothing is rebuilt for each cycle,
and no cost depends on the number of items. Only `ClusterState` changes a pool. Readers get read-only arrays that are
valid until the next await.

A pool also keeps the caches of its readers, because it sees the changes that make them stale:

    cache            for example                  dropped by a new layout, and by a change of
    `derived`        the counts of matching Pods  a capacity, or a blocking standing reservation
    `facets`         the zone of each Node        a candidate's traits, such as labels and taints
    `image_facet`    which Nodes have an image    traits, or one of the images that the result is about

A change of usage or availability drops no cache. It is only written to the log of changed rows.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from itertools import count
from typing import Any, TypeVar

import msgspec
import numpy as np
from numpy.typing import NDArray

from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import SLOTS
from berth_server.objects.quantity import MAX_UNITS

Int64s = NDArray[np.int64]
NOT_ADVERTISED = -1
"""The capacity of a resource that a candidate does not list."""
Array = TypeVar("Array", NDArray[np.uint8], Int64s)
T = TypeVar("T")
_LOG_BOUND = 4096
"""The log of changed rows is emptied at this length."""
_LEAVING_ROWS = "leaving rows"
MAX_IMAGE_FACETS = 256
"""The most results that `Pool.image_facet` caches."""
_epochs = count(1)
"""Hands out the values of `Columns.epoch`. All pools share it, so a recreated pool never repeats an epoch."""


class Columns(Frozen):
    """One layout of a pool: N candidates, R resources. The arrays are read-only and valid until the next await."""

    key: PoolKey
    epoch: int
    """A number for the set of candidates. It changes only when rows are added, removed or get a new UID."""
    names: tuple[str, ...]
    uids: tuple[str, ...]
    row_of_name: Mapping[str, int]
    row_of_uid: Mapping[str, int]
    resources: Mapping[str, int]
    """The name of a resource -> its index in `capacity` and `used`."""
    availability: NDArray[np.uint8]
    """uint8[N]: 0, or a code as in `Candidate.unavailable`."""
    capacity: Int64s
    """int64[R, N], at most 2^62. NOT_ADVERTISED where a candidate does not list the resource."""
    used: Int64s
    """int64[R, N], at most 2^62."""

    def __len__(self) -> int:
        return len(self.names)


class _Row(Mutable):
    """The source values of one row."""

    candidate: Candidate
    availability: int
    use: Mapping[str, int]


class _ChangedRows(Mutable):
    """A bounded log of the rows that have changed. Positions keep counting up when the log is emptied."""

    rows: list[int] = msgspec.field(default_factory=list)
    """Oldest first. A row can occur many times."""
    start: int = 0
    """The position of the first entry of `rows`."""

    def end(self) -> int:
        """Return the position that the next entry will get."""
        return self.start + len(self.rows)

    def since(self, position: int) -> list[int] | None:
        """Return the entries from `position` on, or None if some were lost when the log was emptied."""
        if position < self.start:
            return None
        return self.rows[position - self.start :]

    def emptied(self) -> "_ChangedRows":
        """Return an empty log that continues this one. This one stays as it is, because a snapshot may share it."""
        return _ChangedRows(start=self.end())


class Pool(Mutable):
    """The live columns of one pool, a bounded log of the rows that changed, and caches that rest on the columns.

    `_rows` has the source values, and the arrays are derived from them. A reader with cached results remembers
    `position`, and later asks `changed_since` which rows it must compute again.

    A *facet* is a cached value that is computed from the labels, taints and other `traits` of all candidates, such as
    the zone of each Node. Traits rarely change, so a facet outlasts changes of usage.
    """

    key: PoolKey
    capacity_generation: int = 0
    """Incremented when any capacity or the layout changes."""
    derived: dict[str, Any] = msgspec.field(default_factory=dict)
    """A cache for per-row values that other modules compute. It is reset when any capacity or the layout changes."""
    facet_generation: int = 0
    """Incremented when `facets` is reset or an `image_facet` is dropped. Results that rest on them are then stale."""
    facets: dict[Hashable, Any] = msgspec.field(default_factory=dict)
    """The facets, by a name that their user chooses. Reset when a candidate's traits or the layout change."""
    occupants: Any = None
    """Preemption's index of the items on each candidate, or None before the first preemption.

    The index is costly to build, so it is kept when the layout changes.
    """
    health_changed: set[str] = msgspec.field(default_factory=set)
    """The names of the candidates on which an item's phase or readiness has changed. `occupants` consumes them."""
    _image_facets: dict[tuple[str, tuple[str, ...]], Any] = msgspec.field(default_factory=dict)
    """The results of `image_facet`, by its arguments `name` and `images`."""
    _rows: dict[str, _Row] = msgspec.field(default_factory=dict)
    """By the candidate's name."""
    _columns: Columns | None = None
    """The current layout, or None if the next read must rebuild it."""
    _candidates: list[Candidate] = msgspec.field(default_factory=list)
    """In row order."""
    _uids: tuple[str, ...] = ()
    """The UIDs of the rows in the last layout. A new layout with the same UIDs keeps `_epoch`."""
    _epoch: int = msgspec.field(default_factory=lambda: next(_epochs))
    # These are the writable arrays. `_columns` has read-only views of them.
    _availability: NDArray[np.uint8] = msgspec.field(default_factory=lambda: np.zeros(0, np.uint8))
    _capacity: Int64s = msgspec.field(default_factory=lambda: np.zeros((0, 0), np.int64))
    _used: Int64s = msgspec.field(default_factory=lambda: np.zeros((0, 0), np.int64))
    _log: _ChangedRows = msgspec.field(default_factory=_ChangedRows)

    def put(self, candidate: Candidate, availability: int, use: Mapping[str, int]) -> None:
        """Add or update a candidate's row. The update is in place unless it needs a new layout."""
        old_row = self._rows.get(candidate.name)
        self._rows[candidate.name] = _Row(candidate, availability, dict(use))
        if old_row is None or old_row.candidate.uid != candidate.uid or not self._has_columns_for(candidate):
            self._columns = None  # a new row or a new resource needs a new layout
            return
        self._forget_outdated_caches(old_row.candidate, candidate)
        self._write_row(candidate.name)

    def _forget_outdated_caches(self, before: Candidate, after: Candidate) -> None:
        if before.capacity != after.capacity or before.leaves_by != after.leaves_by:
            self._forget_capacity_caches()
        if before.traits != after.traits:
            self.forget_facets()
        elif before.images != after.images:
            differing = before.images.items() ^ after.images.items()  # added, removed or resized
            self._forget_images({image for image, _size in differing})

    def remove(self, name: str) -> None:
        """Remove the candidate with that name."""
        self.health_changed.discard(name)
        if self._rows.pop(name, None) is not None:
            self._columns = None

    def set_use(self, name: str, use: Mapping[str, int]) -> None:
        """Update a candidate's resource usage."""
        self._rows[name].use = dict(use)
        if self._columns is not None:
            self._write_use(self._columns.row_of_name[name], use, self._columns.resources)

    def set_availability(self, name: str, availability: int) -> int:
        """Update a candidate's availability, and return the previous value."""
        row = self._rows[name]
        before = row.availability
        row.availability = availability
        self._write_row(name)
        return before

    def columns(self) -> Columns:
        """Return the current columns. The same object is returned until the layout changes."""
        if self._columns is None:
            self._columns = self._build_layout()
        return self._columns

    def has_layout(self, columns: Columns) -> bool:
        """Whether `columns` is still the current layout. This never triggers a rebuild."""
        return columns is self._columns

    def candidates(self) -> Sequence[Candidate]:
        """Return the current candidates in row order."""
        self.columns()  # rebuilds `_candidates` if the layout has changed
        return self._candidates

    def leaving_rows(self) -> NDArray[np.intp]:
        """Return the rows of the Runtime Pods that the guard is emptying."""
        candidates = self.candidates()  # a new layout resets the facets
        rows: NDArray[np.intp] | None = self.facets.get(_LEAVING_ROWS)
        if rows is None:
            rows = np.flatnonzero([candidate.leaves_by is not None for candidate in candidates])
            self.facets[_LEAVING_ROWS] = rows
        return rows

    def open_capacity(self, resource: str) -> Int64s:
        """Return `Candidate.open_capacity` of one resource for each row, or NOT_ADVERTISED."""
        columns = self.columns()
        if resource not in columns.resources:
            return np.full(len(columns), NOT_ADVERTISED, np.int64)
        capacity: Int64s = columns.capacity[columns.resources[resource]].copy()
        if resource == SLOTS:
            capacity[self.leaving_rows()] = 0
        return capacity

    def snapshot(self) -> "Pool":
        """Return a read-only copy of the current columns and candidates, which stays valid across an await."""
        current = self.columns()
        columns = replace(
            current,
            availability=_read_only(current.availability.copy()),
            capacity=_read_only(current.capacity.copy()),
            used=_read_only(current.used.copy()),
        )
        return replace(self, _columns=columns, _candidates=list(self._candidates))

    def forget_facets(self) -> None:
        """Reset `facets`, because the labels or status of a candidate or of its Node changed."""
        self.facet_generation += 1
        # Not cleared: a snapshot may share them.
        self.facets = {}
        self._image_facets = {}

    def image_facet(self, name: str, images: tuple[str, ...], compute: Callable[[], T]) -> T:
        """Return `compute()`, cached like a facet, but also dropped when one of `images` changes on a candidate.

        Nodes pull images all the time, and that must not drop the facets that rest on labels and taints.
        """
        if (name, images) not in self._image_facets:
            computed = compute()
            if len(self._image_facets) >= MAX_IMAGE_FACETS:
                # A later change of the dropped images would go unnoticed, so nothing may rest on them any longer.
                self.facet_generation += 1
                self._image_facets = {}
            self._image_facets[name, images] = computed
        cached: T = self._image_facets[name, images]
        return cached

    def standing_changed(self) -> None:
        """Drop what was cached about free capacity, because a standing reservation in this pool changed."""
        self._forget_capacity_caches()

    def position(self) -> int:
        """Return the current position in the log of changed rows, to pass to `changed_since` later."""
        return self._log.end()

    def changed_since(self, position: int) -> list[int] | None:
        """Return the rows changed since `position`, or None if the log was reset and any row may have changed."""
        return self._log.since(position)

    def __len__(self) -> int:
        return len(self._rows)

    def __bool__(self) -> bool:
        return bool(self._rows)

    def _has_columns_for(self, candidate: Candidate) -> bool:
        """Whether the current layout has a column for each resource that the candidate advertises or sums up."""
        if self._columns is None:
            return False
        advertised = candidate.capacity or ()
        return all(resource in self._columns.resources for resource in (*advertised, *candidate.tallied))

    def _forget_images(self, changed: set[str]) -> None:
        """Drop the image facets that depend on any of the `changed` images."""
        kept = {
            (name, images): facet for (name, images), facet in self._image_facets.items() if changed.isdisjoint(images)
        }
        if len(kept) < len(self._image_facets):
            self.facet_generation += 1
        self._image_facets = kept

    def _forget_capacity_caches(self) -> None:
        self.capacity_generation += 1
        self.derived = {}  # not cleared: a snapshot may share it

    def _build_layout(self) -> Columns:
        """Build all arrays anew from `_rows`, and reset the caches and the log, whose row numbers no longer hold."""
        self._forget_capacity_caches()
        self.forget_facets()
        self._log = self._log.emptied()

        names = tuple(sorted(self._rows))
        rows = [self._rows[name] for name in names]
        self._candidates = [row.candidate for row in rows]
        resources = _resources_of(self._candidates)
        self._build_arrays(rows, resources)

        uids = tuple(row.candidate.uid for row in rows)
        if uids != self._uids:
            self._uids = uids
            self._epoch = next(_epochs)

        return Columns(
            key=self.key,
            epoch=self._epoch,
            names=names,
            uids=uids,
            row_of_name={name: number for number, name in enumerate(names)},
            row_of_uid={uid: number for number, uid in enumerate(uids)},
            resources={resource: index for index, resource in enumerate(resources)},
            availability=_read_only(self._availability),
            capacity=_read_only(self._capacity),
            used=_read_only(self._used),
        )

    def _build_arrays(self, rows: Sequence[_Row], resources: Sequence[str]) -> None:
        capacities = [row.candidate.capacity or {} for row in rows]
        uses = [row.use for row in rows]
        self._availability = np.array([row.availability for row in rows], np.uint8)
        self._capacity = _amount_matrix(capacities, resources, missing=NOT_ADVERTISED)
        self._used = _amount_matrix(uses, resources, missing=0)

    def _write_row(self, name: str) -> None:
        """Copy one candidate's source values into the arrays, unless those are about to be rebuilt anyway."""
        if self._columns is None:
            return
        number = self._columns.row_of_name[name]
        row = self._rows[name]
        resources = self._columns.resources
        self._candidates[number] = row.candidate
        self._availability[number] = row.availability
        capacity = row.candidate.capacity or {}
        for resource, index in resources.items():
            self._capacity[index, number] = min(capacity.get(resource, NOT_ADVERTISED), MAX_UNITS)
        self._write_use(number, row.use, resources)

    def _write_use(self, number: int, use: Mapping[str, int], resources: Mapping[str, int]) -> None:
        """Write the usage of the row `number`, and log that row as changed."""
        for resource, index in resources.items():
            self._used[index, number] = min(use.get(resource, 0), MAX_UNITS)
        if len(self._log.rows) >= _LOG_BOUND:
            self._log = self._log.emptied()
        self._log.rows.append(number)


def of_rows(values: NDArray[Any], rows: NDArray[np.intp] | slice) -> NDArray[Any]:
    """Return `values[..., rows]`. For an array of rows, `take` is several times faster, and keeps rows contiguous."""
    return values[..., rows] if isinstance(rows, slice) else values.take(rows, axis=-1)


def _resources_of(candidates: Sequence[Candidate]) -> list[str]:
    """Return the resources that get a column, sorted. A request for any other resource fits nowhere."""
    advertised = {resource for candidate in candidates for resource in candidate.capacity or ()}
    summed_without_capacity = {resource for candidate in candidates for resource in candidate.tallied}
    return sorted(advertised | summed_without_capacity)


def _amount_matrix(rows: Sequence[Mapping[str, int]], resources: Sequence[str], missing: int) -> Int64s:
    """Return the amounts as int64[R, N], at most MAX_UNITS. A row that lacks a resource gets `missing`."""
    matrix = np.empty((len(resources), len(rows)), np.int64)
    for of_resource, resource in zip(matrix, resources, strict=True):
        amounts = [row.get(resource, missing) for row in rows]
        if max(amounts) > MAX_UNITS:
            amounts = [min(amount, MAX_UNITS) for amount in amounts]
        of_resource[:] = amounts
    return matrix


def _read_only(array: Array) -> Array:
    view = array.view()
    view.flags.writeable = False
    return view
