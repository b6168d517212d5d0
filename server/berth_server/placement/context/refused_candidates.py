"""Remembers the candidates on which a tenant's binds keep being refused.

A policy may guard one Node. That Node stays empty, so it has the best score, and every retry would choose it again.
"""

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Final, TypeVar

from berth_server.objects.clock import Clock
from berth_server.objects.item import Item
from berth_server.placement.context.workload import Tenant, Workload, tenant_of, workload_of
from berth_server.queue.backoff import ALONE_LIMIT

K = TypeVar("K")
V = TypeVar("V")
IN_A_ROW: Final = 3
MEMORY_SECONDS: Final = 2 * ALONE_LIMIT
"""Longer than any backoff, so that an item's next attempt still knows of its last."""
MOST_TENANTS: Final = 256
MOST_OF_A_TENANT: Final = 256
"""The limit on a tenant's candidates, and on the workloads of each. The oldest are forgotten."""


@dataclass(slots=True)
class _Record:
    """The refusals of one tenant on one candidate, since its last successful bind there."""

    count: int = 0
    until: float = 0.0
    is_retested: bool = False
    workloads: OrderedDict[Workload, None] = field(default_factory=OrderedDict)


class RefusedCandidates:
    """Tells the scheduling cycle which candidates an item should get only if no other is feasible."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tenants: OrderedDict[Tenant, OrderedDict[str, _Record]] = OrderedDict()

    def refused(self, item: Item, candidate_uid: str) -> None:
        """Record a refused bind."""
        now, tenant = self._clock.monotonic(), tenant_of(item)
        records = self._tenants.get(tenant, OrderedDict())
        record = records.get(candidate_uid)
        if record is None or record.until <= now:
            record = _Record()
        record.count += 1
        record.until = now + MEMORY_SECONDS
        _keep(record.workloads, workload_of(item), None, MOST_OF_A_TENANT)
        _keep(records, candidate_uid, record, MOST_OF_A_TENANT)
        _keep(self._tenants, tenant, records, MOST_TENANTS)

    def bound(self, item: Item, candidate_uid: str) -> None:
        """Record a successful bind."""
        records = self._tenants.get(tenant_of(item)) if self._tenants else None
        if not records:
            return
        records.pop(candidate_uid, None)
        now, workload = self._clock.monotonic(), workload_of(item)
        for uid, record in list(records.items()):
            if record.until <= now:
                del records[uid]
            elif not record.is_retested and workload in record.workloads:
                # The cause may have been one that has ended on all candidates. One more refusal shows that it was not.
                record.count, record.is_retested = min(record.count, IN_A_ROW - 1), True

    def of(self, item: Item) -> list[str]:
        """Return the UIDs of the candidates that the item should avoid."""
        records = self._tenants.get(tenant_of(item)) if self._tenants else None
        if not records:
            return []
        now, workload = self._clock.monotonic(), workload_of(item)
        return [
            uid
            for uid, record in records.items()
            if record.count >= IN_A_ROW and record.until > now and workload in record.workloads
        ]


def _keep(recent: OrderedDict[K, V], key: K, value: V, limit: int) -> None:
    """Store the value as the newest, and drop the oldest one beyond the limit."""
    recent[key] = value
    recent.move_to_end(key)
    if len(recent) > limit:
        recent.popitem(last=False)
