"""Keeps the running task of each bind, so that a repeated Bind waits for that task and starts no second one."""

import asyncio
from collections.abc import Iterator
from functools import partial

from berth_server.placement.context.cycle_result import CycleResult
from berth_server.state.reservation_records import Reservation

WriteResult = CycleResult[int]
"""What the queue does with the item next, and the client's answer: the item's new resourceVersion, or an error."""


class BindTasks:
    """The newest task of each reservation, for as long as that task runs."""

    def __init__(self) -> None:
        self._by_reservation_id: dict[str, asyncio.Task[WriteResult]] = {}

    def add(self, reservation: Reservation, task: asyncio.Task[WriteResult]) -> None:
        """Remember a task until it is done."""
        self._by_reservation_id[reservation.id] = task
        task.add_done_callback(partial(self._forget, reservation.id))

    def task_of(self, reservation: Reservation) -> asyncio.Task[WriteResult]:
        """Return the running task of a reservation."""
        return self._by_reservation_id[reservation.id]

    def __iter__(self) -> Iterator[str]:
        """Yield the IDs of the reservations that have a running task."""
        return iter(self._by_reservation_id)

    def _forget(self, reservation_id: str, finished: asyncio.Task[WriteResult]) -> None:
        # A repeated Bind may have started the next task already, and that one must stay.
        if self._by_reservation_id.get(reservation_id) is finished:
            del self._by_reservation_id[reservation_id]
