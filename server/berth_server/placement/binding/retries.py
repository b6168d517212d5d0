"""Keeps the place of an item whose bind has failed, for a few retries. See `state.holds`.

Otherwise one error of a webhook would give the place to the next item in the queue. A gang would then stay partly
bound, and a Pod whose volume was made for one Node would lose that Node.
"""

from typing import Final

from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.state.holds import Hold, HoldCause
from berth_server.state.reservations import End, Reservation

HOLD_SECONDS: Final = 20.0
"""How long a hold waits for the next retry."""
_FAILED_WRITES: Final = frozenset({End.REFUSED, End.INVALIDATED, End.PRE_BIND_FAILED})


def keep_place(reader: Reader, ingest: Ingest, health: BindHealth, reservation: Reservation, end: End) -> None:
    """Replace a driver's reservation by a hold if its write has failed. Outside callers retry by themselves."""
    item = reader.state.items.get(reservation.item.uid)
    if end not in _FAILED_WRITES or not reservation.attempt_id or item is None:
        return
    if not reader.kind(item).eligibility.is_queued(item):
        return
    failures = health.failed(reservation, in_pre_bind=end is End.PRE_BIND_FAILED)
    # Under the brake (see `health`), another item is the probe each time, so the workload's holds would never end. Then
    # keep a place only for a member of a gang or an item with claims, which may find no other.
    is_tied = item.group or reservation.pre_bound or item.claim_names
    hold = Hold(reservation.candidate.name).related(item)
    if failures.is_persistent or (health.refusal_for(item) and not is_tied):
        reader.state.remove_related(hold.key)
    else:
        ingest.put_own(hold, HOLD_SECONDS)
        if reservation.pre_bound and reader.state.holds.is_preempting(item.uid):
            # A preemptor's nomination overrides a retry hold. But the claims may now tie the item to this candidate, so
            # move the nomination here.
            ingest.put_own(Hold(reservation.candidate.name, HoldCause.PREEMPTION).related(item))
