"""Streams scheduling decisions, with heartbeats, by polling `Inspection.decisions`. It buffers no decisions."""

from collections.abc import AsyncGenerator
from dataclasses import replace
from typing import Final

from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.ports import Inspection
from berth_server.objects.clock import Clock
from berth_server.placement.context.notifier import Notifier

HEARTBEAT_SECONDS: Final = 15.0
BATCH_SECONDS: Final = 0.05
"""The pause between two reads, so that a busy scheduler does not wake each watcher for every decision."""


async def watch(
    inspection: Inspection, request: DecisionsRequest, clock: Clock
) -> AsyncGenerator[DecisionsResult, None]:
    """Yield a first result at once, then each batch of new decisions, or an empty result after 15 idle seconds.

    Every read goes through `inspection`, so the stream ends if the caller loses permission or the server loses
    leadership.
    """
    heartbeat_at = clock.monotonic()
    pause = Notifier(clock)  # nobody notifies it, so it only sleeps on `clock`
    while True:
        # The read waits for a new decision, but only until the next heartbeat is due.
        answer = await inspection.decisions(replace(request, wait=heartbeat_at - clock.monotonic()))
        request = replace(request, since_id=answer.resume_id)
        has_news = answer.decisions or answer.gap is not None  # a gap says that decisions were missed
        if has_news or clock.monotonic() >= heartbeat_at:
            yield answer
            heartbeat_at = clock.monotonic() + HEARTBEAT_SECONDS
        await pause.until(clock.monotonic() + BATCH_SECONDS)
