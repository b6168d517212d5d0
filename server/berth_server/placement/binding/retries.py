"""Keeps the place of an item whose bind has failed, for a few retries.

Otherwise one error of a webhook would give the place to the next item in the queue. A gang would then stay partly
bound, and a Pod whose volume was made for one Node would lose that Node.

So when the reservation ends, Berth keeps the place for the item. After each failed retry, Berth keeps the place for
longer. The item must give the place up in three cases:

- It has used up its retries.
- Its workload is paused, because its binds keep being refused. Another of its items is then tried each time, so the
  workload's kept places would never end.
- It is a Run, and the API server has refused its bind, for example because of an admission policy.

In the last two cases, an item that may find no other place keeps its own. In the first case, a member keeps its place
through an outage if its gang is partly bound: the bound members would otherwise idle until the next item has ended.
"""

from typing import Final

from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.relatives import leaf_of_member, top_of
from berth_server.objects.item import Item
from berth_server.placement.binding.failure_records import HELD_RETRIES, ItemFailures
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.state.cluster import ClusterState
from berth_server.state.kept_places import KeepCause, KeptPlace
from berth_server.state.reservation_records import End, Reservation

KEEP_SECONDS: Final = 20.0
"""How long a place is kept for the next retry."""
OUTAGE_SECONDS: Final = 300.0
"""How long after its first failure the member of a partly bound gang keeps its place. A webhook restarts in less."""
_FAILED_WRITES: Final = frozenset({End.REFUSED, End.INVALIDATED, End.PRE_BIND_FAILED})


def keep_place(reader: Reader, ingest: Ingest, health: BindHealth, reservation: Reservation, end: End) -> None:
    """Replace a driver's reservation by a kept place if its write has failed. Outside callers retry by themselves."""
    if end not in _FAILED_WRITES or not reservation.attempt_id:
        return
    item = reader.state.items.get(reservation.item.uid)
    if item is None or not reader.kind(item).eligibility.is_queued(item):
        return  # there will be no retry

    failures = health.record_failure(reservation, in_pre_bind=end is End.PRE_BIND_FAILED)
    is_paused = health.brake_cause_for(item) is not None
    yields_at_refusal = failures.is_final and not reader.kind(item).writes.keeps_place_after_refusal
    must_yield_place = (is_paused or yields_at_refusal) and not _may_find_no_other_place(item, reservation)

    # The state stores a kept place as a related object. `put_own` adds one that stems from this process and not from a
    # watch.
    kept_place = KeptPlace(reservation.candidate.name).related(item)
    outage_left = _seconds_left_for_outage(reader.state, item, failures)
    if must_yield_place or (failures.has_used_up_retries and not outage_left):
        reader.state.remove_related(kept_place.key)  # an earlier failure may have left a kept place
        return
    ingest.put_own(kept_place, max(KEEP_SECONDS, outage_left))  # a large gang backs off for longer than KEEP_SECONDS

    if _has_begun_pre_bind(reservation) and reader.state.kept_places.is_preempting(item.uid):
        # A preemptor's nomination overrides a place kept for a retry. But the claims may now tie the item to this
        # candidate, so move the nomination here.
        nomination = KeptPlace(reservation.candidate.name, KeepCause.PREEMPTION).related(item)
        ingest.put_own(nomination)


def _seconds_left_for_outage(state: ClusterState, item: Item, failures: ItemFailures) -> float:
    """Return for how long the item may keep its place beyond its retries, or 0."""
    seconds_left = failures.first_at + OUTAGE_SECONDS - failures.at
    is_outage = failures.count >= HELD_RETRIES and not failures.is_final
    return seconds_left if is_outage and seconds_left > 0 and _has_partly_bound_gang(state, item) else 0.0


def _has_partly_bound_gang(state: ClusterState, item: Item) -> bool:
    """Whether the item's tree has assigned members, but too few. Reserved ones do not count: their binds may fail."""
    leaf = leaf_of_member(state, item)
    root = None if leaf is None else top_of(state, leaf)
    if root is None or root.parent or fault_of(state, root):
        return False
    count = headcount(state, root)
    return count.active > 0 and not count.has_minimum


def _may_find_no_other_place(item: Item, reservation: Reservation) -> bool:
    """Whether the item is the member of a group, or has claims."""
    return bool(item.group or _has_begun_pre_bind(reservation) or item.claim_names)


def _has_begun_pre_bind(reservation: Reservation) -> bool:
    """Whether PreBind has begun for the item's volumes or devices, so that their claims may have been written."""
    return bool(reservation.pre_bound)
