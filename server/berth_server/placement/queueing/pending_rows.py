"""Converts an entry of the queue to the API's `PendingItem`, as `berth get pending` shows it.

The queue keeps monotonic times, which mean nothing to a client, so they become wall times here.
"""

from datetime import datetime

from berth_server.api import results
from berth_server.api.results import PendingState
from berth_server.objects.clock import SECOND
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.queue.key import PendingRow
from berth_server.queue.wait import WaitReason


def shown_row(reader: Reader, row: PendingRow) -> results.PendingItem:
    """Return a queue row as a PendingItem, with its remaining backoff as of now."""
    uid = row.key.uid
    clock = reader.clock
    item = reader.state.groups.by_uid(uid) if row.key.is_group else reader.state.items[uid]
    now = clock.monotonic()
    wall = clock.wall()

    def moment(at: float | None) -> datetime | None:
        # A time in the past is shown as now.
        return None if at is None else instant(wall + round(max(at - now, 0.0) * SECOND))

    # The API shows a key that the brake has paused as being in backoff.
    state = PendingState.BACKOFF if row.wait_reason is WaitReason.BRAKE else PendingState[row.state.name]
    return results.PendingItem(
        kind=item.kind,
        namespace=item.namespace,
        name=item.name,
        uid=item.uid,
        state=state,
        position=row.position,
        attempts=row.attempts,
        reasons=row.reasons,
        message=row.message,
        not_before=moment(row.not_before),
        pool_position=row.pool_position,
        backoff_left=max((row.not_before or now) - now, 0.0),
        errors=row.errors,
        wait_reason="" if row.wait_reason is None else row.wait_reason.value,
        wait_until=moment(row.wait_until),
    )
