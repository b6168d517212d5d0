"""Converts queue rows to API results."""

from berth_server.api import results
from berth_server.api.results import PendingState
from berth_server.objects.clock import SECOND
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.queue.key import PendingRow


def shown_row(reader: Reader, row: PendingRow) -> results.PendingItem:
    """Return a queue row as a PendingItem, with its remaining backoff as of now."""
    uid, clock = row.key.uid, reader.clock
    item = reader.state.groups.by_uid(uid) if row.key.is_group else reader.state.items[uid]
    due, left = None, 0.0
    if row.not_before is not None:
        left = max(row.not_before - clock.monotonic(), 0.0)
        due = instant(clock.wall() + round(left * SECOND))
    return results.PendingItem(
        kind=item.kind,
        namespace=item.namespace,
        name=item.name,
        uid=item.uid,
        state=PendingState[row.state.name],
        position=row.position,
        attempts=row.attempts,
        reasons=row.reasons,
        message=row.message,
        not_before=due,
        pool_position=row.pool_position,
        backoff_left=left,
        errors=row.errors,
    )
