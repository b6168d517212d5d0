"""A separate driver ends its open attempts before it closes its client, whichever call they are waiting for."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.app import drive
from berth_server.config.drive import DriveSettings
from testkit.builders import run, runtime_pod
from testkit.fakes.log import NullLog
from testkit.rpc.served_harness import served


@pytest.mark.parametrize(
    ("verb", "four_calls", "is_refused"),
    [
        *(pytest.param(verb, True, False, id=verb) for verb in ("filter", "score", "reserve", "bind", "done")),
        pytest.param("plan", False, False, id="plan"),
        pytest.param("bind", True, True, id="the server refuses the next Pop"),
    ],
)
async def test_a_call_that_is_never_answered_does_not_outlive_the_driver(verb, four_calls, is_refused, monkeypatch):
    stopping = asyncio.Event()
    is_stuck = asyncio.Event()
    monkeypatch.setattr(drive, "listen_for_signals", lambda: stopping)
    monkeypatch.setattr(drive, "FINISH_SECONDS", 0)
    log = NullLog()

    async def never_answer(_request):
        is_stuck.set()
        if not is_refused:
            stopping.set()
        await asyncio.Event().wait()

    async with served(runtime_pod(capacity={"runs": 3}), *map(run, "abc")) as (harness, server):
        pop = harness.service.pop

        async def pop_or_refuse(**options):
            if popped := await pop(**options | {"wait": 0}):
                return popped
            await (is_stuck if is_refused else asyncio.Event()).wait()
            raise PlacementError(Reason.PERMISSION_DENIED, "The right was revoked.")

        monkeypatch.setattr(harness.service, verb, never_answer)
        monkeypatch.setattr(harness.service, "pop", pop_or_refuse)
        settings = DriveSettings(target=str(server.addresses[0]), four_calls=four_calls)
        assert await drive._drive(settings, log) is not is_refused
        assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("drive ")]
    assert [event for event, _ in log.lines] == [
        "driving",
        "the server refuses this driver" if is_refused else "stopped",
    ]
