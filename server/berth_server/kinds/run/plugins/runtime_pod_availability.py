"""Requires a Runtime Pod to be ready, to have a recent heartbeat, and to have capacity for the Run's requests.

Only requested resources are checked, so a Pod that is overcommitted in another resource still accepts the Run.

A row is one Runtime Pod. The filter returns a code for each row: 0 if the Run fits, or else the position in REASONS,
counted from 1. The first codes are the values of `Availability`. Capacity that is held for nominated items
(`view.nominated`) does not count as free.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import ClassVar

import numpy as np
from msgspec import Struct
from typing_extensions import override

from berth.amounts import shortage
from berth_server.framework.contracts import CapacityFilter, Codes, Lack, Nearest
from berth_server.framework.fast_paths import RowFilter
from berth_server.kinds.run.messages import UNAVAILABLE, Availability
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.pool import of_rows
from berth_server.state.view import Rows, View

# The two codes that follow those of `Availability`.
_NOT_ADVERTISED = len(Availability)
_INSUFFICIENT = _NOT_ADVERTISED + 1
_CAPACITY = QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL)


class _Wanted(Struct, frozen=True):
    """The Run's requests, with the position of each resource in the Pods' capacity and usage arrays."""

    requests: tuple[tuple[str, int], ...]
    indexes: list[int] | None
    """Each request's index in the capacity matrix. None if some requested resource is not advertised by any Pod."""


class RuntimePodAvailability(CapacityFilter, RowFilter):
    """Filter: checks the Pod's availability, then its free capacity."""

    NAME: ClassVar[str] = "RuntimePodAvailability"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    ROW_LOCAL: ClassVar[bool] = True
    REASONS: ClassVar[tuple[str, ...]] = (
        *UNAVAILABLE,
        "ResourceNotAdvertised",
        "InsufficientCapacity",
    )

    RESOLVABLE: ClassVar[tuple[str, ...]] = ("InsufficientCapacity",)
    HINTS: ClassVar[QueueingHints] = {
        **dict.fromkeys(UNAVAILABLE, frozenset({ADDED, QueueingHint(ChangeKind.CANDIDATE_AVAILABLE, Scope.POOL)})),
        "ResourceNotAdvertised": frozenset({ADDED, _CAPACITY}),
        "InsufficientCapacity": frozenset({ADDED, _CAPACITY, QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL)}),
    }

    @override
    def prepare(self, item: Item, view: View) -> _Wanted:
        """Look up the array index of each requested resource."""
        requests = item.requests
        known = view.columns.resources
        indexes = [known[resource] for resource, _ in requests if resource in known]
        return _Wanted(requests, indexes if len(indexes) == len(requests) else None)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the request vector."""
        return item.requests

    @override
    def filter(self, prepared: _Wanted, view: View, rows: Rows | slice) -> Codes:
        """Return each row's code. Compares requests with free capacity, because usage plus requests may overflow."""
        availability = view.columns.availability[rows]
        if prepared.indexes is None:
            # `availability` is 0 for an available Pod, and else the code of its reason, which takes precedence.
            return np.where(availability, availability, np.uint8(_NOT_ADVERTISED))
        capacity = of_rows(view.columns.capacity, rows)
        used = of_rows(view.used, rows)
        shortages = []  # for each resource that some row lacks: the rows with too little, and the rows without it
        for index, (_, needs) in zip(prepared.indexes, prepared.requests, strict=True):
            # A resource that is not advertised has capacity -1, so it is also insufficient.
            free = capacity[index] - used[index]
            if view.nominated is not None:
                free = free - view.nominated[index, rows]
            if len(free) and free.item(free.argmin()) < needs:
                shortages.append((free < needs, capacity[index] < 0))
        if not shortages:
            return availability.copy()
        is_short, is_not_advertised = np.logical_or.reduce(shortages)
        capacity_codes = np.where(
            is_not_advertised, np.uint8(_NOT_ADVERTISED), np.where(is_short, np.uint8(_INSUFFICIENT), np.uint8(0))
        )
        return np.where(availability, availability, capacity_codes)

    @override
    def filter_row(self, prepared: _Wanted, view: View, row: int) -> int:
        """Like `filter`, for one row and without numpy's overhead."""
        availability = view.columns.availability.item(row)
        if availability:
            return int(availability)
        if prepared.indexes is None:
            return _NOT_ADVERTISED
        capacity = view.columns.capacity
        used = view.used
        verdict = 0
        for index, (_, needs) in zip(prepared.indexes, prepared.requests, strict=True):
            advertised = capacity.item(index, row)
            if advertised < 0:
                return _NOT_ADVERTISED
            held = 0 if view.nominated is None else view.nominated.item(index, row)
            if advertised - used.item(index, row) - held < needs:
                verdict = _INSUFFICIENT
        return verdict

    @override
    def detail(self, prepared: _Wanted, view: View, row: int, code: int) -> str:
        """Name the first resource that is not advertised or is insufficient."""
        if code == _NOT_ADVERTISED:
            missing = [resource for resource, _ in prepared.requests if _capacity(view, resource, row) < 0]
            return f"{missing[0]}: not advertised"
        if code == _INSUFFICIENT:
            lack = next(_lacks(prepared, view, row))
            return shortage(view.pool.key.kind, lack.resource, lack.needs, lack.free)
        return ""

    @override
    def lacks(self, prepared: _Wanted, view: View, row: int, code: int) -> tuple[Lack, ...]:
        return tuple(_lacks(prepared, view, row)) if code == _INSUFFICIENT else ()

    @override
    def nearest(self, prepared: _Wanted, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the Pod with the fewest insufficient resources. Ties go to the smallest total shortfall."""
        if code != _INSUFFICIENT:
            return None
        # The result is only displayed, so float64 is precise enough.
        columns = view.columns
        asked = np.array([[needs] for _, needs in prepared.requests], np.float64)
        indexes = prepared.indexes or []
        free = columns.capacity[:, rows].astype(np.float64) - view.used[:, rows]
        lack = np.maximum(asked - free[indexes], 0.0)
        # `lexsort` sorts by its last key first.
        order = np.lexsort((lack.sum(axis=0), (lack > 0).sum(axis=0)))
        row = int(rows[order[0]])
        return Nearest(row, lacks=tuple(_lacks(prepared, view, row)))


def _lacks(wanted: _Wanted, view: View, row: int) -> Iterator[Lack]:
    for resource, needs in wanted.requests:
        free = _free(view, resource, row)
        if needs > free:
            yield Lack(resource, needs, max(free, 0))


def _capacity(view: View, resource: str, row: int) -> int:
    """Return a row's capacity of a resource, or -1 if the Pod does not advertise the resource."""
    index = view.columns.resources.get(resource)
    return -1 if index is None else int(view.columns.capacity[index, row])


def _free(view: View, resource: str, row: int) -> int:
    index = view.columns.resources[resource]
    held = 0 if view.nominated is None else view.nominated.item(index, row)
    return _capacity(view, resource, row) - view.used.item(index, row) - held
