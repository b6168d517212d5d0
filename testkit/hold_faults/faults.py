"""The faults, which are the columns of the table. Each is called in place of `send`, which delivers one call."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from berth_server.api.errors import ALWAYS_PASSING, KEPT, PASSING, PlacementError, Reason
from berth_server.rpc.errors import status_of
from testkit.hold_faults.network import broken_connection, rpc_error

OUTAGE_SECONDS = 0.95
"""How long an error lasts, or no replica leads. gRPC's own retries, which the table lacks, end after 0.85 s."""
LATE_SECONDS = 2.0
KEEPALIVE_SECONDS = 16.0
WAITING_SECONDS = 0.5
"""An event "during" a wait comes when the server has accepted the call."""


@dataclass(frozen=True)
class Fault:
    name: str
    act: Callable[..., Awaitable[bytes]]
    lasts: float = 0.0
    """For how long the fault also meets the repeated calls."""
    ends_hold_as: str = ""
    """Empty for a fault that passes."""


async def _silence():
    """The call ends at its deadline, or when gRPC's keepalive gives the connection up."""
    await asyncio.sleep(KEEPALIVE_SECONDS)
    raise broken_connection()


async def _request_lost(cell, send):
    raise broken_connection()


async def _request_vanishes(cell, send):
    await _silence()


async def _answer_lost(cell, send):
    await asyncio.gather(send(), return_exceptions=True)
    raise broken_connection()


async def _answer_vanishes(cell, send):
    await asyncio.gather(send(), return_exceptions=True)
    await _silence()


async def _answer_late(cell, send):
    try:
        return await send()
    finally:
        if not asyncio.current_task().cancelling():
            await asyncio.sleep(LATE_SECONDS)


async def _refused(error, cell, send):
    status = status_of(error)
    raise rpc_error(status.code, status.details, status.trailing_metadata)


async def _during(event, cell, send):
    """The event comes before the server has answered: while it waits, or before the request arrives."""
    if cell.row.call == "WaitForReservation":
        asyncio.get_running_loop().call_later(WAITING_SECONDS, getattr(cell, event))
    else:
        getattr(cell, event)()
        await asyncio.sleep(0.1)
    return await send()


async def _after(event, cell, send):
    """The event comes when the server has done its work, and the answer does not arrive."""
    await asyncio.gather(send(), return_exceptions=True)
    getattr(cell, event)()
    await asyncio.sleep(0.1)
    raise broken_connection()


def _passing_errors():
    yield from ((reason.value, PlacementError(reason, "Try again.")) for reason in Reason if reason in ALWAYS_PASSING)
    yield "redirect", PlacementError(Reason.NOT_LEADER, "There.", metadata={"leader_address": "leader:1"})
    yield "kept", PlacementError(Reason.BIND_REFUSED, "Try again.", metadata={KEPT: "true"})
    yield "marked as passing", PlacementError(Reason.RESERVATION_CONFLICT, "Try again.", metadata={PASSING: "true"})


_EVENTS = (("new leader", "fail_over", ""), ("cancellation", "cancel", "cancelled"), ("closing", "close", "CANCELLED"))
VANISHED_REQUEST = Fault("request lost in silence", _request_vanishes)
FAULTS = (
    Fault("request lost with its connection", _request_lost),
    VANISHED_REQUEST,
    Fault("answer lost with its connection", _answer_lost),
    Fault("answer lost in silence", _answer_vanishes),
    Fault("answer late", _answer_late),
    *(Fault(name, partial(_refused, error), lasts=OUTAGE_SECONDS) for name, error in _passing_errors()),
    *(Fault(f"{name} during it", partial(_during, event), ends_hold_as=end) for name, event, end in _EVENTS),
    *(Fault(f"{name} before its answer", partial(_after, event), ends_hold_as=end) for name, event, end in _EVENTS),
)
