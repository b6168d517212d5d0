"""The filter of NodeResourcesFit: compares a Pod's requests with the free capacity of the Nodes.

A Node's free capacity is its capacity, minus its usage, minus what is kept there for nominated Pods.

An extended resource such as a GPU can also come from the devices of a DeviceClass. `delegated_names` has such
resources. This filter checks each of them only on the Nodes that advertise the resource, and DynamicResources checks it
on the others.
"""

from collections.abc import Collection, Iterable
from operator import attrgetter
from typing import Final

import numpy as np

from berth_server.framework.contracts import FEASIBLE, Codes, Lack
from berth_server.kinds.pod.devices.extended import nodes_lacking_resource
from berth_server.kinds.pod.model.requests import CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from berth_server.kinds.pod.plugins.cpu_and_memory import NO_COLUMN
from berth_server.kinds.pod.plugins.usage_cache import cached_by_row
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

REASONS: Final = (
    "TooManyPods",
    "InsufficientCPU",
    "InsufficientMemory",
    "InsufficientEphemeralStorage",
    "InsufficientResource",
)
# A rejection code is a position in REASONS, counted from 1. The resources are checked in the order of their codes.
_CODE_OF_RESOURCE: Final = {PODS: 1, CPU: 2, MEMORY: 3, EPHEMERAL_STORAGE: 4}
_CODE_OF_OTHER_RESOURCES: Final = 5


class _CheckedRequest(Frozen):
    """The Pod's request for one resource."""

    name: str
    amount: int
    column: int
    """The index of the resource in the matrices of capacity and usage, or NO_COLUMN if no Node has it."""
    code: int
    """The rejection code of a Node that has too little."""
    is_delegated: bool


class RequestCheck:
    """The requests of one Pod, ready to be compared with the Nodes."""

    def __init__(self, requests: Iterable[tuple[str, int]], delegated_names: Collection[str], view: View) -> None:
        self._requests: list[_CheckedRequest] = []
        column_of = view.columns.resources
        for name, amount in requests:
            column = column_of.get(name, NO_COLUMN)
            code = _CODE_OF_RESOURCE.get(name, _CODE_OF_OTHER_RESOURCES)
            self._requests.append(_CheckedRequest(name, amount, column, code, name in delegated_names))
        self._requests.sort(key=attrgetter("code", "name"))

    def filter(self, view: View, rows: Rows | slice) -> Codes:
        """Return the code of each row: that of its first insufficient resource, or FEASIBLE."""
        # Requests are compared with the free capacity, because adding them to the usage could overflow int64.
        free = cached_by_row(view, "free", _unused_capacity, rows)
        if view.nominated is not None:
            free = free - view.nominated[:, rows]

        row_count = free.shape[-1]
        codes = np.zeros(row_count, np.uint8)
        # Each request overwrites the codes so far, so the one that counts first comes last.
        for request in reversed(self._requests):
            if request.column == NO_COLUMN:
                if not request.is_delegated:
                    codes[:] = request.code
                continue

            is_short = free[request.column] < request.amount
            if request.is_delegated:
                is_advertised = view.columns.capacity[request.column, rows] > 0
                is_short &= is_advertised
            if np.count_nonzero(is_short):
                np.putmask(codes, is_short, request.code)
        return codes

    def filter_row(self, view: View, row: int) -> int:
        """Like `filter`, for a single Node and without the overhead of numpy."""
        capacities = view.columns.capacity
        usage = view.used
        for request in self._requests:
            column = request.column
            if column == NO_COLUMN:
                if request.is_delegated:
                    continue
                return request.code

            capacity = capacities.item(column, row)
            if request.is_delegated and capacity <= 0:
                continue
            free = capacity - usage.item(column, row)
            if view.nominated is not None:
                free -= view.nominated.item(column, row)
            if free < request.amount:
                return request.code
        return FEASIBLE

    def lacks(self, view: View, row: int) -> tuple[Lack, ...]:
        """Return every resource of which the Node has too little, in the order of the checks."""
        free_amounts = self._free_amounts(view)[:, row].tolist()
        lacks = []
        for request, free in zip(self._requests, free_amounts, strict=True):
            if request.amount > free:
                lacks.append(Lack(request.name, request.amount, max(free, 0)))
        return tuple(lacks)

    def nearest_row(self, view: View, rows: Rows) -> int:
        """Return the row with the fewest insufficient resources. Ties go to the smallest relative shortfall."""
        # These arrays have the shape [requests, rows].
        requested = np.array([[request.amount] for request in self._requests], np.int64)
        free = self._free_amounts(view)[:, rows]
        is_short = requested > free
        missing_share = np.where(is_short, 1.0 - free / requested.astype(np.float64), 0.0)

        # `lexsort` sorts by its last key first.
        order = np.lexsort((missing_share.sum(axis=0), is_short.sum(axis=0)))
        return int(rows[order[0]])

    def _free_amounts(self, view: View) -> Int64s:
        """Return the free amount of each requested resource on all Nodes, as int64[requests, rows].

        A Node that lacks a resource has the capacity -1, so its free amount is too little for any request.
        """
        capacities = view.columns.capacity
        if view.nominated is not None:
            capacities = capacities - view.nominated

        free = np.zeros((len(self._requests), len(view.columns)), np.int64)
        for position, request in enumerate(self._requests):
            if request.column != NO_COLUMN:
                free[position] = capacities[request.column] - view.used[request.column]
            if request.is_delegated:
                # Where DynamicResources checks the resource instead, exactly the requested amount counts as free.
                free[position] = np.where(nodes_lacking_resource(view, request.name), request.amount, free[position])
        return free


def _unused_capacity(view: View, rows: Rows | slice) -> Int64s:
    """Return capacity minus usage as int64[resources, rows]. It is negative where a Node lacks the resource."""
    unused: Int64s = of_rows(view.columns.capacity, rows) - of_rows(view.used, rows)
    return unused
