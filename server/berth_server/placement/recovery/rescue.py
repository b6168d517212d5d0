"""Unassigns items that have lost their candidate, because it disappeared or ended before they started.

For example, a Run is assigned to a Runtime Pod, and that Pod is deleted or evicted before it has claimed the Run.
Without this module, the Run would stay assigned forever.

The unassignment is conditional on the observed resourceVersion, so it and a late start cannot both succeed. Items that
have started are left to their own controllers.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from berth_server.objects.item import Item
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, change_item

PATIENCE_SECONDS: Final = 60.0
"""How long a candidate must be missing before its items are unassigned.

The watch of candidates may lag behind the watch of items, or an operator may be about to fix the problem.
"""
REASON: Final = "CandidateGone"


def find_lost_items(reader: Reader) -> Iterator[Item]:
    """Yield the items that are assigned to a missing or ended candidate and have not started.

    The cost grows with the number of candidates, not of items.
    """
    yield from _lost_in_ledger(reader)
    yield from _lost_on_unknown_names(reader)


def _lost_in_ledger(reader: Reader) -> Iterator[Item]:
    """Look in the ledger, which keeps the use of a candidate that is gone."""
    state = reader.state
    for candidate_uid in state.occupancy.ledger.candidates():
        candidate = state.candidates.get(candidate_uid)
        if candidate is not None and not candidate.final_phase:
            continue
        for uid in state.occupancy.ledger.items_on(candidate_uid):
            item = state.items.get(uid)
            if item is None or state.occupancy.assigned_to(item) != candidate_uid:
                continue
            if _can_be_rescued(reader, item):
                yield item


def _lost_on_unknown_names(reader: Reader) -> Iterator[Item]:
    """Look at the items that name an unknown candidate without a UID, because those are not in the ledger."""
    for uid in reader.state.occupancy.unresolved():
        item = reader.state.items[uid]
        if item.assigned_name and _can_be_rescued(reader, item):
            yield item


def _can_be_rescued(reader: Reader, item: Item) -> bool:
    kind = reader.kind(item)
    return kind.writes.can_unassign and kind.eligibility.is_unstarted(item) and kind.eligibility.is_ours(item)


class Rescuer:
    """Finds lost assignments when `check` is called, every few seconds. Only the leader writes."""

    def __init__(self, reader: Reader, reconciler: Reconciler, telemetry: Telemetry) -> None:
        self._reader = reader
        self._reconciler = reconciler
        self._telemetry = telemetry
        self._lost_since: dict[str, float] = {}
        """When each item was first seen to be lost, in monotonic seconds, by UID."""

    def check(self) -> None:
        """Unassign the items that have been lost for at least PATIENCE_SECONDS."""
        now = self._reader.clock.monotonic()
        lost_items = list(find_lost_items(self._reader))
        self._lost_since = {item.uid: self._lost_since.get(item.uid, now) for item in lost_items}
        if not self._reader.replica.leader:
            return
        watches_current_at = now - self._reader.view_age()
        for item in lost_items:
            since = self._lost_since[item.uid]
            # The watches must also have been up to date at some time since the item was found. During an API server
            # outage, a candidate may seem missing only because it is new.
            if now >= since + PATIENCE_SECONDS and watches_current_at >= since:
                self._reconciler.reconcile(("an unassignment", item.uid), partial(self._desired, item), Lane.URGENT)

    def _desired(self, item: Item) -> WriteRequest[int] | None:
        """Return the write that unassigns a lost item, or None if it is not needed now. The reconciler calls this."""
        # If the item has changed and is still lost, the next check finds it again.
        if self._reader.state.items.get(item.uid) is not item or item.uid not in self._lost_since:
            return None
        state = self._reader.state
        fate = "ended" if state.occupancy.assigned_to(item) in state.candidates else "disappeared"
        message = f"{item.assigned_name} {fate} before the {item.kind} started"
        write = self._reader.kind(item).writes.unassigned(REASON, message)
        return change_item(item, write).then(lambda _: self._log_rescue(item))

    def _log_rescue(self, item: Item) -> None:
        self._telemetry.log.warning(
            "unassigned an item from a missing candidate", item=item.title, run_uid=item.uid, namespace=item.namespace
        )
