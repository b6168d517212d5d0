"""Updates the gauges that show which pool of Runtime Pods is short, and by how much."""

import asyncio
from collections.abc import Mapping
from typing import Final

from berth_server.api.runtimes import RuntimeSummary
from berth_server.inspection.gauges import PERIOD_SECONDS
from berth_server.inspection.pools.survey import PoolSurvey
from berth_server.objects.item import SLOTS
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics
from berth_server.placement.service import PlacementService

_REST_FACTOR: Final = 25
"""An update is followed by a rest this many times as long, so that a huge backlog does not slow the scheduler."""
_MAX_REST_SECONDS: Final = 60.0


async def keep_current(service: PlacementService, max_pools: int, log: Log) -> None:
    """Run until cancelled. This is a task of its own, so that a slow update delays no other periodic work."""
    while True:
        began = service.clock.monotonic()
        try:
            await refresh(service, max_pools)
        except Exception:  # a bug in a gauge must not stop the scheduler
            log.exception("the gauges of the pools were not updated")
        rest = min(_REST_FACTOR * (service.clock.monotonic() - began), _MAX_REST_SECONDS)
        await asyncio.sleep(max(rest, PERIOD_SECONDS))


async def refresh(service: PlacementService, max_pools: int) -> None:
    """Report at most `max_pools` pools, the longest wait first. Only the leader does, which has the reservations."""
    service.metrics.pool_waits.max_pools = max_pools
    service.metrics.pool_waits.remove_idle(service.clock.monotonic())

    pools = []
    if service.reader.replica.leader:
        survey = PoolSurvey(service, service.reader.now())
        pools = await survey.summarize(sorted(await survey.find_pools()))
    pools.sort(key=lambda pool: -pool.backlog.oldest_wait if pool.backlog else 0)
    shown = {(pool.namespace, pool.name): pool for pool in pools[:max_pools]}
    _export(shown, service.metrics)
    service.metrics.pools_omitted.set(len(pools) - len(shown))


def _export(shown: Mapping[tuple[str, str], RuntimeSummary], metrics: Metrics) -> None:
    used = {labels: pool.resources.get(SLOTS, (0, 0))[1] for labels, pool in shown.items()}
    backlogs = {labels: pool.backlog for labels, pool in shown.items() if pool.backlog}
    wanted = {labels: shown[labels].available_pods + each.pods_to_add for labels, each in backlogs.items()}

    metrics.pool_slots.set_all({labels: used[labels] + pool.free.get(SLOTS, 0) for labels, pool in shown.items()})
    metrics.pool_used_slots.set_all(used)
    metrics.pool_waiting.set_all({labels: each.waiting for labels, each in backlogs.items()})
    metrics.pool_oldest_wait.set_all({labels: each.oldest_wait for labels, each in backlogs.items()})
    metrics.pool_lacking.set_all({labels: each.lacking_pods for labels, each in backlogs.items()})
    metrics.pool_estimated.set_all({labels: each.estimated for labels, each in backlogs.items()})
    metrics.pool_blocked.set_all({labels: sum(each.blocked.values()) for labels, each in backlogs.items()})
    metrics.pool_wanted.set_all(wanted)
    metrics.pool_busy.set_all({labels: pool.busy_pods for labels, pool in shown.items()})
    metrics.pool_empty.set_all({labels: pool.empty_pods for labels, pool in shown.items()})
