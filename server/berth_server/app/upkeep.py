"""What is done every few seconds: gauges, lost assignments, stuck groups, and the sweep under the wake-ups."""

import asyncio

from berth_server.inspection import gauges
from berth_server.placement.binding.settle import Sleep
from berth_server.placement.recovery import sweep
from berth_server.placement.service import PlacementService


async def upkeep(service: PlacementService, *, rescues: bool = True, sleep: Sleep = asyncio.sleep) -> None:
    """Do it for ever. `rescues`: assignments to what was gone before anybody began are taken back."""
    sweeper = sweep.Sweeper(service.core)
    rounds = round(sweep.PERIOD_SECONDS / gauges.PERIOD_SECONDS)
    count = 0
    while True:
        gauges.refresh(service.core, service.work)
        service.partial_groups.look()
        gauges.show_partial_groups(service.core, service.partial_groups)
        if rescues:
            service.rescuer.look()
        count += 1
        if count % rounds == 0:
            sweeper.sweep()
            await service.group_sweeper.sweep()
        await sleep(gauges.PERIOD_SECONDS)
