"""Finds the candidates on which another scheduler's item would take what Berth holds.

For example, a caller has reserved 6 of the 8 cpu of a Node. kube-scheduler sees 8 cpu free, and offers that Node for a
Pod of 4 cpu. The guard rejects it. A hold is a reservation, or one of the records of `state.holds`.

The other scheduler has run its own filters, and remains the authority on them. It only lacks Berth's holds. So the
guard runs the filters through which a hold can reject, and keeps only the rejections that a hold explains.

A row is the index of a candidate in the pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.framework.profile import Profile
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.state.holds import HeldRow
from berth_server.state.reservations import EXTENDER, Reservations
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

RESERVED: Final = "node(s) had capacity reserved through Berth"
CLAIMED: Final = "node(s) had devices or volumes reserved through Berth"
CONFLICTS: Final = "node(s) had a host port or affinity conflict with a Pod reserved through Berth"


class GuardFilters(Frozen):
    """The built-in filters through which a hold can reject.

    `capacity` compares resources, `claims` devices and volumes, and `conflicts` host ports and affinity.
    """

    capacity: Profile
    claims: Profile
    conflicts: Profile


class HoldGuard:
    """Protects the holds of one kind of item."""

    def __init__(self, reader: Reader, reservations: Reservations, kind: str, filters: GuardFilters) -> None:
        self._reader = reader
        self._reservations = reservations
        self._kind = kind
        self._filters = filters
        self._last_trial: tuple[set[str], Trial] | None = None
        """(the UIDs left out, the trial without them). It is cached, because a large gang makes it slow to build."""

    def rejections(
        self, item: Item, view: View, rows: Rows, holds: list[HeldRow], gone: Collection[str]
    ) -> Iterator[tuple[str, Rows]]:
        """Yield each reason with the rows that it applies to. `view` lacks the items with the UIDs `gone`."""
        if not holds:
            return
        filters = self._filters
        is_held = np.zeros(len(view.columns), np.bool_)
        is_held[[row for row, _ in holds]] = True
        yield CONFLICTS, self._only_by_holds(filters.conflicts, item, view, rows, holds, gone)

        # The other scheduler may see a victim go before Berth does. So on a held row, a shortage counts even if Berth
        # still blames the victim for it.
        held_rows = rows[is_held[rows]]
        shortage_codes = list(filters.claims.resolvable)  # the rejections that an eviction can end
        is_short = np.isin(self._codes(filters.claims, item, view, held_rows), shortage_codes)
        yield CLAIMED, held_rows[is_short]
        # A held device or volume can also be missing on other rows, if several candidates reach it.
        yield CLAIMED, self._only_by_holds(filters.claims, item, view, rows, holds, gone)

        # The other scheduler may be configured to ignore a resource. So compare only the resources that a hold needs.
        held_requests = {owner.requests for _, owner in holds}
        resources = {name for requests in held_requests for name, _ in requests}
        competing = replace(item, requests=tuple((name, amount) for name, amount in item.requests if name in resources))
        yield RESERVED, held_rows[self._codes(filters.capacity, competing, view, held_rows) != 0]

    def holds(self, view: View) -> list[HeldRow]:
        """Return (row, the item that it is held for) for each hold that counts against the view's item.

        The holds of the other scheduler's own items are left out, because it knows them.
        """
        reader = self._reader
        row_of = view.columns.row_of_uid
        holds = [(row, owner) for row, owner in view.holds if reader.kind(owner).eligibility.is_ours(owner)]
        for reservation in self._reservations:
            if reservation.owner != EXTENDER and reservation.item.kind == self._kind:
                row = row_of.get(reader.state.reserved_on(reservation.item.uid) or "")
                if row is not None:
                    holds.append((row, reservation.item))
        return holds

    def _only_by_holds(
        self, filters: Profile, item: Item, view: View, rows: Rows, holds: list[HeldRow], gone: Collection[str]
    ) -> Rows:
        """Return the rows that the filters reject, and would accept without the holds and their victims."""
        rejected: Rows = rows[self._codes(filters, item, view, rows) != 0]
        if not len(rejected):
            return rejected
        held_rows = {row for row, _ in holds}
        victims = (uid for row in held_rows for uid in view.leaving(row))  # the terminating items
        absent = {*gone, *victims, *(owner.uid for _, owner in holds)}
        view_without = self._trial_without(absent).view(item)
        accepted: Rows = rejected[self._codes(filters, item, view_without, rejected) == 0]
        return accepted

    def _trial_without(self, absent: set[str]) -> Trial:
        if self._last_trial is not None:
            left_out, trial = self._last_trial
            if left_out == absent:
                return trial
        trial = Trial(self._reader.state, without=absent)
        self._last_trial = absent, trial
        return trial

    def _codes(self, filters: Profile, item: Item, view: View, rows: Rows) -> Codes:
        return Evaluation(self._reader, Cycle(filters, item, view)).codes_of(rows)
