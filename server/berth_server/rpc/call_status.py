"""Reports how a call has ended: to the metrics, and to the client as a gRPC status if the call has failed."""

import asyncio
from collections.abc import Awaitable
from typing import Any

import grpc
import grpc.aio
from grpc import StatusCode

from berth_server.api.errors import PlacementError
from berth_server.objects.clock import Clock
from berth_server.observability.metrics import ObserveCall
from berth_server.rpc import errors
from berth_server.rpc.callers import Context
from berth_server.rpc.deadlines import DefaultDeadlineError, time_remaining
from berth_server.rpc.forwarding import LeaderStatusError


async def run_and_report(
    call: Awaitable[Any], method: str, context: Context, observe: ObserveCall, clock: Clock
) -> Any:
    """Await a call, record its status code and duration, and send any exception to the client as a status."""
    started = clock.monotonic()
    code = StatusCode.OK
    try:
        return await call
    except grpc.aio.BaseError:  # the handler has aborted the call, or the connection is gone
        code = _code_of_aborted_call(context)
        raise
    except asyncio.CancelledError:
        code = _code_of_cancelled_call(context)
        raise
    except Exception as error:  # noqa: BLE001 - any bug becomes an INTERNAL status
        status = _status_of_error(error, method, context)
        code = status.code
    finally:
        observe(code.name, clock.monotonic() - started)

    # Send the error last, so that the metrics include the call by the time the client sees it.
    trailers = (*context.trailing_metadata(), *status.trailing_metadata)
    return await context.abort(status.code, status.details, trailers)


def _code_of_aborted_call(context: Context) -> StatusCode:
    # The type stubs declare StatusCode, but gRPC returns None if no code was set.
    code: StatusCode | None = context.code()
    return StatusCode.CANCELLED if code is None else code


def _code_of_cancelled_call(context: Context) -> StatusCode:
    """Tell an expired deadline from a client that has left. gRPC cancels the call's task in both cases."""
    if time_remaining(context) == 0:
        return StatusCode.DEADLINE_EXCEEDED
    return StatusCode.CANCELLED


def _status_of_error(error: Exception, method: str, context: Context) -> grpc.Status | LeaderStatusError:
    if isinstance(error, LeaderStatusError):
        return error  # it has the attributes of a status, with the values that the leader sent
    if isinstance(error, PlacementError):
        return errors.status_of(error)
    if isinstance(error, DefaultDeadlineError):
        return errors.plain_status(StatusCode.DEADLINE_EXCEEDED, str(error))

    internal_error = errors.of_bug(error, method=method, peer=context.peer())
    return errors.status_of(internal_error)
