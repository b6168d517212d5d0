"""One pool as numpy arrays, which mirror the ledger of resource usage. Scheduling cycles compute on these arrays.

A row is one candidate, and a column is an array with a value for each row. The layout is the set and order of the rows
and resources.

Rows are sorted by name, so picking the first of several equal values breaks ties by name. Adding or removing rows
rebuilds the layout once, at the next read, and a changed row is updated in place. Nothing is rebuilt for each cycle,
and no cost depends on the number of items. Only `ClusterState` changes a pool. Readers get read-only arrays that are
valid until the next await.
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
from berth_server.objects.quantity import MAX_UNITS

Int64s = NDArray[np.int64]
NOT_ADVERTISED = -1
Array = TypeVar("Array", NDArray[np.uint8], Int64s)
T = TypeVar("T")
_LOG_BOUND = 4096
MAX_IMAGE_FACETS = 256
_epochs = count(1)


class Columns(Frozen):
    """One layout of a pool: N candidates, R resources. The arrays are read-only and valid until the next await."""

    key: PoolKey
    epoch: int
    """Changes only when rows are added, removed or get a new UID."""
    names: tuple[str, ...]
    uids: tuple[str, ...]
    row_of_name: Mapping[str, int]
    row_of_uid: Mapping[str, int]
    resources: Mapping[str, int]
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


class Pool(Mutable):
    """The live columns of one pool, and a bounded log of the rows that changed."""

    key: PoolKey
    capacity_generation: int = 0
    """Incremented when any capacity or the layout changes."""
    derived: dict[str, Any] = msgspec.field(default_factory=dict)
    """A cache for per-row values that other modules compute. It is reset when any capacity or the layout changes."""
    facet_generation: int = 0
    """Incremented when `facets` is reset or an `image_facet` is dropped. What was computed from them is then void."""
    facets: dict[Hashable, Any] = msgspec.field(default_factory=dict)
    """A cache for values computed only from `Candidate.traits`. It is reset when any, or the layout, changes."""
    occupants: Any = None
    """The index of preemption, once one was planned. It is costly to build, so it outlasts a layout."""
    health_changed: set[str] = msgspec.field(default_factory=set)
    """The candidates, by name, on which an item's phase or readiness has changed since that index last took them."""
    is_contested: bool = False
    """Whether the pool has ever had a standing reservation."""
    _image_facets: dict[tuple[str, tuple[str, ...]], Any] = msgspec.field(default_factory=dict)
    _rows: dict[str, _Row] = msgspec.field(default_factory=dict)
    _columns: Columns | None = None
    _candidates: list[Candidate] = msgspec.field(default_factory=list)
    _uids: tuple[str, ...] = ()
    _epoch: int = msgspec.field(default_factory=lambda: next(_epochs))
    _availability: NDArray[np.uint8] = msgspec.field(default_factory=lambda: np.zeros(0, np.uint8))
    _capacity: Int64s = msgspec.field(default_factory=lambda: np.zeros((0, 0), np.int64))
    _used: Int64s = msgspec.field(default_factory=lambda: np.zeros((0, 0), np.int64))
    _log: list[int] = msgspec.field(default_factory=list)
    _log_start: int = 0

    def put(self, candidate: Candidate, availability: int, use: Mapping[str, int]) -> None:
        """Add or update a candidate's row. The update is in place unless it needs a new layout."""
        row = self._rows.get(candidate.name)
        self._rows[candidate.name] = _Row(candidate, availability, dict(use))
        same = row is not None and row.candidate.uid == candidate.uid
        if not same or not self._has_columns_for(candidate):
            self._columns = None
        elif row is not None:
            if row.candidate.capacity != candidate.capacity:
                self._capacity_changed()
            if row.candidate.traits != candidate.traits:
                self.forget_facets()
            elif candidate.images != row.candidate.images:
                self._forget_images({name for name, _ in row.candidate.images.items() ^ candidate.images.items()})
        self._refresh(candidate.name)

    def remove(self, name: str) -> None:
        """Remove the candidate with that name."""
        self.health_changed.discard(name)
        if self._rows.pop(name, None) is not None:
            self._columns = None

    def show_use(self, name: str, use: Mapping[str, int]) -> None:
        """Update a candidate's resource usage."""
        self._rows[name].use = dict(use)
        if self._columns is not None:
            self._write_use(self._columns.row_of_name[name], use, self._columns.resources)

    def show_availability(self, name: str, availability: int) -> int:
        """Update a candidate's availability, and return the previous value."""
        row = self._rows[name]
        before = row.availability
        row.availability = availability
        self._refresh(name)
        return before

    def columns(self) -> Columns:
        """Return the current columns. The same object is returned until the layout changes."""
        if self._columns is None:
            self._columns = self._lay_out()
        return self._columns

    def has_layout(self, columns: Columns) -> bool:
        """Whether `columns` is still the current layout. This never triggers a rebuild."""
        return columns is self._columns

    def candidates(self) -> Sequence[Candidate]:
        """Return the current candidates in row order."""
        self.columns()
        return self._candidates

    def snapshot(self) -> "Pool":
        """Return a read-only copy of the current columns and candidates, which stays valid across an await."""
        now = self.columns()
        columns = replace(
            now,
            availability=_read_only(now.availability.copy()),
            capacity=_read_only(now.capacity.copy()),
            used=_read_only(now.used.copy()),
        )
        return replace(self, _columns=columns, _candidates=list(self._candidates))

    def forget_facets(self) -> None:
        """Reset `facets`, because the labels or status of a candidate or of its Node changed."""
        self.facet_generation += 1
        # Not cleared: a snapshot may share them.
        self.facets = {}
        self._image_facets = {}

    def image_facet(self, name: str, images: tuple[str, ...], compute: Callable[[], T]) -> T:
        """Return `compute()`, cached like a facet, but also only until one of `images` changes on a candidate."""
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
        self.is_contested = True
        self._capacity_changed()

    def position(self) -> int:
        """Return the current position in the log of changed rows, to pass to `changed_since` later."""
        return self._log_start + len(self._log)

    def changed_since(self, position: int) -> list[int] | None:
        """Return the rows changed since `position`, or None if the log was reset and any row may have changed."""
        if position < self._log_start:
            return None
        return self._log[position - self._log_start :]

    def __len__(self) -> int:
        return len(self._rows)

    def __bool__(self) -> bool:
        return bool(self._rows)

    def _has_columns_for(self, candidate: Candidate) -> bool:
        return self._columns is not None and all(
            resource in self._columns.resources for resource in (*(candidate.capacity or ()), *candidate.tallied)
        )

    def _forget_images(self, changed: set[str]) -> None:
        kept = {key: value for key, value in self._image_facets.items() if changed.isdisjoint(key[1])}
        self.facet_generation += len(kept) < len(self._image_facets)
        self._image_facets = kept

    def _capacity_changed(self) -> None:
        self.capacity_generation += 1
        self.derived = {}  # not cleared: a snapshot may share it

    def _lay_out(self) -> Columns:
        self._capacity_changed()
        self.forget_facets()
        self._log_start = self.position()
        self._log = []
        names = tuple(sorted(self._rows))
        rows = [self._rows[name] for name in names]
        self._candidates = [row.candidate for row in rows]
        # A resource gets a column only if a candidate advertises it or lists it in `tallied`. A request for any other
        # resource fits nowhere.
        tallied = {name for row in rows for name in row.candidate.tallied}
        advertised = sorted({resource for row in rows for resource in row.candidate.capacity or ()} | tallied)
        self._availability = np.array([row.availability for row in rows], np.uint8)
        self._capacity = _matrix([row.candidate.capacity or {} for row in rows], advertised, NOT_ADVERTISED)
        self._used = _matrix([row.use for row in rows], advertised, 0)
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
            resources={resource: index for index, resource in enumerate(advertised)},
            availability=_read_only(self._availability),
            capacity=_read_only(self._capacity),
            used=_read_only(self._used),
        )

    def _refresh(self, name: str) -> None:
        if self._columns is None:
            return
        number = self._columns.row_of_name[name]
        row = self._rows[name]
        resources = self._columns.resources
        self._candidates[number] = row.candidate
        self._availability[number] = row.availability
        for resource, index in resources.items():
            self._capacity[index, number] = min((row.candidate.capacity or {}).get(resource, NOT_ADVERTISED), MAX_UNITS)
        self._write_use(number, row.use, resources)

    def _write_use(self, number: int, use: Mapping[str, int], resources: Mapping[str, int]) -> None:
        for resource, index in resources.items():
            self._used[index, number] = min(use.get(resource, 0), MAX_UNITS)
        if len(self._log) >= _LOG_BOUND:
            self._log_start = self.position()
            self._log = []
        self._log.append(number)


def of_rows(values: NDArray[Any], rows: NDArray[np.intp] | slice) -> NDArray[Any]:
    """Return `values[..., rows]`. `take` is several times faster than an index array, and keeps rows contiguous."""
    return values[..., rows] if isinstance(rows, slice) else values.take(rows, axis=-1)


def _matrix(rows: Sequence[Mapping[str, int]], resources: Sequence[str], missing: int) -> Int64s:
    """Return the amounts as int64[R, N], at most MAX_UNITS."""
    matrix = np.empty((len(resources), len(rows)), np.int64)
    for line, resource in zip(matrix, resources, strict=True):
        amounts = [row.get(resource, missing) for row in rows]
        line[:] = amounts if max(amounts) <= MAX_UNITS else [min(amount, MAX_UNITS) for amount in amounts]
    return matrix


def _read_only(array: Array) -> Array:
    view = array.view()
    view.flags.writeable = False
    return view
