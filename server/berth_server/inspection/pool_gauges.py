"""Updates the gauges that show which pool of Runtime Pods is short, and by how much."""

from collections import defaultdict

from berth_server.framework.eligibility import Fate
from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import SLOTS, Item, is_waiting
from berth_server.placement.service import PlacementService
from berth_server.state.events import AVAILABLE


class _PoolLoad(Mutable):
    slots: int = 0
    used_slots: int = 0
    waiting: int = 0
    oldest_wait: float = 0.0


def refresh(service: PlacementService, max_pools: int) -> None:
    """Report at most `max_pools` pools, the longest wait first. Only the leader does, which has the reservations."""
    if not max_pools:
        return
    loads = _measure(service) if service.reader.replica.leader else {}
    pools = sorted(loads, key=lambda pool: (-loads[pool].oldest_wait, pool))
    shown = {(pool.namespace, pool.name): loads[pool] for pool in pools[:max_pools]}

    metrics = service.metrics
    metrics.pool_slots.set_all({labels: load.slots for labels, load in shown.items()})
    metrics.pool_used_slots.set_all({labels: load.used_slots for labels, load in shown.items()})
    metrics.pool_waiting.set_all({labels: load.waiting for labels, load in shown.items()})
    metrics.pool_oldest_wait.set_all({labels: load.oldest_wait for labels, load in shown.items()})
    metrics.pools_omitted.set(len(pools) - len(shown))


def _measure(service: PlacementService) -> dict[PoolKey, _PoolLoad]:
    state = service.state
    loads: dict[PoolKey, _PoolLoad] = defaultdict(_PoolLoad)
    for candidate in state.candidates.values():
        if not candidate.namespace:
            continue  # a Node
        load = loads[candidate.pool]
        if state.availability(candidate) == AVAILABLE:
            slots = (candidate.capacity or {}).get(SLOTS, 0)
            has_session = service.kinds[candidate.pool.kind].eligibility.fate_on(candidate, state) is Fate.SESSION
            load.slots += slots
            load.used_slots += slots if has_session else state.occupancy.ledger.use(candidate.uid).get(SLOTS, 0)

    now = service.clock.wall()
    for item in state.items.values():
        names_runtime = item.pool.namespace and item.pool.name
        if names_runtime and _waits_for_slot(service, item):
            load = loads[item.pool]
            load.waiting += 1
            load.oldest_wait = max(load.oldest_wait, (now - item.arrival) / SECOND)
    return loads


def _waits_for_slot(service: PlacementService, run: Item) -> bool:
    if not is_waiting(run) or run.uid in service.state.reserved:
        return False
    # Leave out the delay after a failed attempt. That check is too slow for 100,000 Runs, so only retries get it.
    return run.attempt == 1 or service.reader.member_ineligibility(run) is None
