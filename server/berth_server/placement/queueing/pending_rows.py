"""Converts an entry of the queue to the API's `PendingItem`, as `berth get pending` shows it.

The queue keeps monotonic times, which mean nothing to a client, so they become wall times here.
"""

from datetime import datetime

from berth_server.api import results
from berth_server.api.results import PendingState
from berth_server.groups.model.assembly import members_below
from berth_server.objects.clock import SECOND
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.jobs import describe_job
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.queue.entry import PendingRow
from berth_server.queue.wait import WaitReason
from berth_server.state.cluster import ClusterState


def pending_item_of_row(reader: Reader, row: PendingRow, behind: str = "") -> results.PendingItem:
    """Return a queue row as a PendingItem, with its remaining backoff as of now."""
    uid = row.entry.uid
    clock = reader.clock
    subject = reader.state.groups.by_uid(uid) if row.entry.is_group else reader.state.items[uid]
    now = clock.monotonic()
    wall = clock.wall()

    def wall_time_of(monotonic_time: float | None) -> datetime | None:
        if monotonic_time is None:
            return None
        return instant(wall + round(_seconds_until(monotonic_time, now) * SECOND))

    # The API shows an entry that the brake has paused as being in backoff.
    state = PendingState.BACKOFF if row.wait_reason is WaitReason.BRAKE else PendingState[row.state.name]
    if state is not PendingState.IN_FLIGHT and _is_reserved(reader.state, subject):
        state = PendingState.RESERVED  # the entry stays queued, in case its caller does not bind
    job = describe_job(subject) if isinstance(subject, Item) and subject.job else ""
    return results.PendingItem(
        kind=subject.kind,
        namespace=subject.namespace,
        name=subject.name,
        uid=subject.uid,
        state=state,
        position=row.position,
        attempts=row.attempts,
        reasons=row.reasons,
        message=row.message,
        not_before=wall_time_of(row.not_before),
        pool_position=row.pool_position,
        backoff_left=_seconds_until(row.not_before, now) if row.not_before else 0.0,
        errors=row.errors,
        wait_reason="" if row.wait_reason is None else row.wait_reason.value,
        wait_until=wall_time_of(row.wait_until),
        priority=row.entry.priority,
        share=row.entry.share or "",
        behind=behind,
        job=job,
    )


def _is_reserved(state: ClusterState, subject: Item | Group) -> bool:
    """Whether the item, or each waiting member of the tree, has a reservation."""
    if isinstance(subject, Item):
        return subject.uid in state.reserved
    waiting_uids = [uid for uid in members_below(state, subject) if is_waiting(state.items[uid])]
    return bool(waiting_uids) and all(uid in state.reserved for uid in waiting_uids)


def _seconds_until(monotonic_time: float, now: float) -> float:
    """Return the seconds that are left. A time in the past counts as now."""
    return max(monotonic_time - now, 0.0)
