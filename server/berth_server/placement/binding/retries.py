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
    is_drivers_failed_write = end in _FAILED_WRITES and reservation.attempt_id
    if not is_drivers_failed_write:
        return
    if item is None or not reader.kind(item).eligibility.is_queued(item):
        return  # there will be no retry
    failures = health.failed(reservation, in_pre_bind=end is End.PRE_BIND_FAILED)
    # Under the brake (see `health`), another item is the probe each time, so the workload's holds would never end. Then
    # keep a place only for a member of a gang or an item with claims, which may find no other.
    has_written_claims = bool(reservation.pre_bound)  # PreBind has begun for its volumes or devices
    is_tied = item.group or has_written_claims or item.claim_names
    # The state stores a hold as a related object.
    hold = Hold(reservation.candidate.name).related(item)
    is_braked = health.refusal_for(item) is not None
    has_no_retries_left = failures.is_persistent
    if has_no_retries_left or (is_braked and not is_tied):
        reader.state.remove_related(hold.key)
    else:
        ingest.put_own(hold, HOLD_SECONDS)
        if has_written_claims and reader.state.holds.is_preempting(item.uid):
            # A preemptor's nomination overrides a retry hold. But the claims may now tie the item to this candidate, so
            # move the nomination here.
            ingest.put_own(Hold(reservation.candidate.name, HoldCause.PREEMPTION).related(item))
