"""The invariant PROGRESS: once faults stop, an item that fits is bound, or shows a reason whose end arrives."""

from collections.abc import Iterator

from berth_server.queue.entry import EntryState
from testkit.machine.replica import Replica


def broken_waits(replica: Replica) -> Iterator[str]:
    """Describe the keys that wait without a reason, or beyond the end that they show."""
    now = replica.service.clock.monotonic()
    for row in replica.service.queue.rows() if replica.leads else ():
        if row.state in (EntryState.ACTIVE, EntryState.IN_FLIGHT):
            continue
        if row.wait_reason is None:
            yield f"PROGRESS: {row.entry.uid} waits without a reason"
        # The members of a class whose wait has ended take turns.
        is_in_line = row.state is EntryState.UNSCHEDULABLE and not replica.service.queue.waits_for_event(row.entry.uid)
        if row.wait_until is not None and row.wait_until < now and not is_in_line:
            yield f"PROGRESS: {row.entry.uid} waits for {row.wait_reason} beyond its end"


def check_waits(replica: Replica) -> None:
    """Call it after each pause of a quiet cluster. The caller checks that what fits is bound in the end."""
    broken = next(broken_waits(replica), "")
    assert not broken, broken
