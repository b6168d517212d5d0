"""Updates the gauges that show which pool of Runtime Pods is short, and by how much."""

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Final

from berth_server.api.runtimes import RuntimeSummary
from berth_server.inspection.gauges import PERIOD_SECONDS
from berth_server.inspection.pools.survey import PoolSurvey, largest_fraction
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
    service.metrics.pool_waits.catch_up(service.clock.monotonic())

    pools = []
    if service.reader.replica.leader:
        survey = PoolSurvey(service, service.reader.now(), max_shares=None)
        pools = await survey.summarize(sorted(await survey.find_pools()))
    pools.sort(key=lambda pool: -pool.backlog.oldest_wait if pool.backlog else 0)
    shown = {(pool.namespace, pool.name): pool for pool in pools[:max_pools]}
    _export(shown, service.metrics)
    _export_teams(shown, service.metrics, service.clock.monotonic())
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


def _export_teams(shown: Mapping[tuple[str, str], RuntimeSummary], metrics: Metrics, now: float) -> None:
    """The teams beyond the histogram's limit have the same labels, and so are counted together."""
    used = Counter[tuple[str, str, str]]()
    oldest_wait: dict[tuple[str, str, str], float] = {}
    wait_below_share: dict[tuple[str, str, str], float] = {}
    for key, pool in shown.items():
        below_share = _teams_below_share(pool)
        for team in pool.shares:
            if labels := metrics.pool_waits.admit(key, team.name, now):
                unfair_wait = team.oldest_wait if team.name in below_share else 0
                used[labels] += team.used.get(SLOTS, 0)
                oldest_wait[labels] = max(team.oldest_wait, oldest_wait.get(labels, 0))
                wait_below_share[labels] = max(unfair_wait, wait_below_share.get(labels, 0))
    metrics.team_used_slots.set_all(used)
    metrics.team_oldest_wait.set_all(oldest_wait)
    metrics.team_wait_below_share.set_all(wait_below_share)


def _teams_below_share(pool: RuntimeSummary) -> set[str]:
    """As in the queue, a team's largest fraction of any resource counts: one with all GPUs waits only for itself."""
    capacity = {name: total for name, (total, _used) in pool.resources.items()}
    held = {team.name: largest_fraction(team.used, capacity) for team in pool.shares if team.placed or team.waiting}
    slots = capacity.get(SLOTS)
    if not held or not slots:
        return set()
    # Slots cannot be divided, so 5 of 16 are a full share among three teams.
    share = max(slots // len(held), 1) / slots
    limit = min(share, max(held.values()))
    return {name for name, fraction in held.items() if fraction < limit}
