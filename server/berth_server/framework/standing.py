"""The filter that keeps the capacity of standing reservations from other items. Pods and Runs both use it.

For example, a Pod that needs 8 CPUs has waited long, and is the *owner* of a standing reservation on a Node with 5 free
CPUs. A later Pod that needs 1 CPU is rejected there until 9 are free. `View.standings` has the reservations that count
against an item; see `state.hold_table`.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth_server.framework.contracts import Codes, Nearest
from berth_server.framework.fast_paths import Alike
from berth_server.framework.profile import Profile
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.holds import Standing
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

REASON: Final = "ReservedForWaiting"
REMEDY: Final = "the capacity that is reserved for an item that has waited longer"
"""What the item would need in order to fit, as a phrase for hints."""
_FREED: Final = (ChangeKind.CAPACITY_RELEASED, ChangeKind.CANDIDATE_CAPACITY)


class _Kept(Frozen):
    """The filter's prepared value."""

    item: Item
    standings: tuple[Standing, ...]
    asked: Sequence[tuple[int, int, Int64s]]
    """For each requested resource: its index in the pool's arrays, the request, and the amount kept on each row."""


class StandingReservations(Alike):
    """Filter: the item must fit beside the capacity that is kept on the candidate. Each kind subclasses it."""

    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    ROW_LOCAL: ClassVar[bool] = True
    REASONS: ClassVar[tuple[str, ...]] = (REASON,)
    RESOLVABLE: ClassVar[tuple[str, ...]] = (REASON,)
    HINTS: ClassVar[QueueingHints] = {
        REASON: frozenset({ADDED, *(QueueingHint(change, Scope.POOL) for change in _FREED)})
    }

    @override
    def prepare(self, item: Item, view: View) -> _Kept | None:
        """Skip the filter unless a standing reservation applies to the item."""
        if not view.standings:
            return None
        kept = view.kept()  # [resources, rows]
        index_of = view.columns.resources
        requests = [(index_of[name], amount) for name, amount in item.requests if name in index_of]
        asked = [(index, amount, kept[index]) for index, amount in requests]
        return _Kept(item, view.standings, asked)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the fields that decide which reservations apply to an item.

        The maximum run time decides on backfill. `passes_kept_capacity` exempts an item, such as a DaemonSet's Pod.
        Being an owner is not among the fields, because an owner's results are never cached.
        """
        return item.requests, item.priority, item.max_run_time, item.passes_kept_capacity, item.namespace, item.group

    @override
    def signature(self, item: Item, view: View) -> Hashable:
        """Return what the queue's classes must agree in, or None if the pool has never had such a reservation.

        The result does not depend on the current reservations, so that the classes stay valid when those change.
        """
        if not view.pool.is_contested:
            return None
        owner_uid = view.is_owner and item.uid  # False for other items, so each owner is in a class of its own
        return item.priority, item.max_run_time, item.passes_kept_capacity, owner_uid

    @override
    def filter(self, prepared: _Kept, view: View, rows: Rows | slice) -> Codes:
        row_count = len(view.columns.availability[rows])  # any column would do
        is_short = np.zeros(row_count, np.bool_)
        for index, amount, kept in prepared.asked:
            free = view.columns.capacity[index, rows] - view.used[index, rows]
            if view.nominated is not None:  # the capacity that is held for nominated items
                free = np.maximum(free, 0) - view.nominated[index, rows]
            is_short |= (kept[rows] > 0) & (np.maximum(free, 0) - kept[rows] < amount)
        return is_short.astype(np.uint8)

    def filter_row(self, prepared: _Kept, view: View, row: int) -> int:
        """Implement `RowFilter`. Without it, one reservation would keep the class cache from updating single rows."""
        for index, amount, kept in prepared.asked:
            if kept.item(row) > 0:
                free = view.columns.capacity.item(index, row) - view.used.item(index, row)
                nominated = 0 if view.nominated is None else view.nominated.item(index, row)
                if max(free - nominated, 0) - kept.item(row) < amount:
                    return 1  # the code of this filter's only reason
        return 0

    @override
    def detail(self, prepared: _Kept, view: View, row: int, code: int) -> str:
        """Name the owner, unless it is in another namespace, and the run time with which an item may go first."""
        on_row = [standing for standing in prepared.standings if view.columns.uids[row] in standing.kept]
        first = min(on_row, key=lambda standing: standing.order)
        window = int(min(standing.window for standing in on_row))  # the longest run time that may backfill
        owner = first.title_for(prepared.item.namespace)
        backfill = f"; a maximum run time of {window}s or less may use it" if window else ""
        return f"reserved for {owner}, which has waited long{backfill}"

    @override
    def nearest(self, prepared: _Kept, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the first of the rows. They are not ranked."""
        return Nearest(int(rows[0]), self.detail(prepared, view, int(rows[0]), code))


def unkept(profile: Profile, view: View) -> Int64s:
    """Return the free capacity that no standing reservation keeps from the view's item. It can be negative."""
    # A profile that has turned this filter off lacks its reason.
    is_blocked = view.standings and any(reason == REASON for _, reason in profile.reasons)
    return view.free() - view.kept() if is_blocked else view.free()
