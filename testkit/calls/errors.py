"""Catches the error of a call that the service must refuse."""

from collections.abc import Awaitable

import pytest

from berth_server.api.errors import PlacementError, Reason


async def error_of(call: Awaitable[object]) -> PlacementError:
    with pytest.raises(PlacementError) as caught:
        await call
    return caught.value


async def reason_of(call: Awaitable[object]) -> Reason:
    return (await error_of(call)).reason
