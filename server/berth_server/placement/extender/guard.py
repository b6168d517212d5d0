"""Finds the candidates on which another scheduler's item would take a place that Berth keeps.

For example, a caller has reserved 6 of the 8 cpu of a Node. kube-scheduler sees 8 cpu free, and offers that Node for a
Pod of 4 cpu. The guard rejects the Node. The guard treats a reservation like the kept places of `state.kept_places`.

The other scheduler has run its own filters, and remains the authority on them. It only lacks Berth's kept places. So
the guard runs the filters that read kept places, and reports only the rejections that a kept place explains:

- `_rejected_only_by_kept_places` proves that, by running the filters again without the kept places.
- On a row with a kept place, a shortage needs no proof. A preemption may have evicted a victim there for the kept
  place. Berth may still count the victim's use, while the other scheduler has seen it go and would take what it has
  freed.

A row is the index of a candidate in the pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, Codes
from berth_server.framework.profile import Profile
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.state.kept_places import KeptRow
from berth_server.state.reservation_records import EXTENDER
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

RESERVED: Final = "node(s) had capacity reserved through Berth"
CLAIMED: Final = "node(s) had devices or volumes reserved through Berth"
CONFLICTS: Final = "node(s) had a host port or affinity conflict with a Pod reserved through Berth"


class GuardFilters(Frozen):
    """The built-in filters that can reject an item because of a kept place.

    `capacity` compares resources, `claims` devices and volumes, and `conflicts` host ports and affinity.
    """

    capacity: Profile
    claims: Profile
    conflicts: Profile


class _TrialWithout(NamedTuple):
    """A trial that leaves out the items with these UIDs."""

    uids: set[str]
    trial: Trial


class PlaceGuard:
    """Protects the kept places of one kind of item."""

    def __init__(self, reader: Reader, reservations: Reservations, kind: str, filters: GuardFilters) -> None:
        self._reader = reader
        self._reservations = reservations
        self._kind = kind
        self._filters = filters
        self._last_trial: _TrialWithout | None = None
        """Kept for the next call, because a large gang makes a trial slow to build."""

    def rejections(
        self, item: Item, view: View, rows: Rows, kept_places: list[KeptRow], gone: Collection[str]
    ) -> Iterator[tuple[str, Rows]]:
        """Yield each reason with the rows that it applies to.

        `gone` has the UIDs of the items that the other scheduler plans to evict. `view` already lacks them.
        """
        if not kept_places:
            return
        filters = self._filters
        kept_rows = _rows_with_kept_place(view, rows, kept_places)

        yield CONFLICTS, self._rejected_only_by_kept_places(filters.conflicts, item, view, rows, kept_places, gone)
        yield CLAIMED, self._short_of_devices_or_volumes(item, view, kept_rows)
        # A kept device or volume can also be missing on other rows, if several candidates reach it.
        yield CLAIMED, self._rejected_only_by_kept_places(filters.claims, item, view, rows, kept_places, gone)
        yield RESERVED, self._short_of_kept_resources(item, view, kept_rows, kept_places)

    def kept_places(self, view: View) -> list[KeptRow]:
        """Return (row, the item that it is kept for) for each kept place that counts against the view's item.

        The kept places of the other scheduler's own items are left out, because it knows them.
        """
        reader = self._reader
        kept_places = [
            (row, recipient)
            for row, recipient in view.kept_places
            if reader.kind(recipient).eligibility.is_ours(recipient)
        ]

        row_of_uid = view.columns.row_of_uid
        for reservation in self._reservations:
            if reservation.owner == EXTENDER or reservation.item.kind != self._kind:
                continue
            candidate_uid = reader.state.reserved_on(reservation.item.uid)
            if candidate_uid is not None and candidate_uid in row_of_uid:
                kept_places.append((row_of_uid[candidate_uid], reservation.item))
        return kept_places

    def _short_of_devices_or_volumes(self, item: Item, view: View, kept_rows: Rows) -> Rows:
        """Return the rows on which others use the devices or volumes that the item needs.

        Those are the rejections that an eviction could end. No kept place explains any other, such as a missing claim.
        """
        claim_filters = self._filters.claims
        codes = self._run_filters(claim_filters, item, view, kept_rows)
        shortage_codes = list(claim_filters.resolvable)
        short_rows: Rows = kept_rows[np.isin(codes, shortage_codes)]
        return short_rows

    def _short_of_kept_resources(self, item: Item, view: View, kept_rows: Rows, kept_places: list[KeptRow]) -> Rows:
        """Return the rows that have too little of a resource that a kept place needs too.

        No other resource is compared, because the other scheduler may be configured to ignore it.
        """
        distinct_requests = {recipient.requests for _row, recipient in kept_places}
        kept_resources: set[str] = set()
        for requests in distinct_requests:
            kept_resources.update(resource for resource, _amount in requests)

        competing = tuple((resource, amount) for resource, amount in item.requests if resource in kept_resources)
        codes = self._run_filters(self._filters.capacity, replace(item, requests=competing), view, kept_rows)
        short_rows: Rows = kept_rows[codes != FEASIBLE]
        return short_rows

    def _rejected_only_by_kept_places(
        self, filters: Profile, item: Item, view: View, rows: Rows, kept_places: list[KeptRow], gone: Collection[str]
    ) -> Rows:
        """Return the rows that the filters reject, and would accept without the kept places and their victims."""
        codes = self._run_filters(filters, item, view, rows)
        rejected_rows: Rows = rows[codes != FEASIBLE]
        if not len(rejected_rows):
            return rejected_rows

        left_out = _uids_of_recipients_and_victims(view, kept_places).union(gone)
        view_without_kept_places = self._trial_without(left_out).view(item)
        codes_without_kept_places = self._run_filters(filters, item, view_without_kept_places, rejected_rows)
        explained_rows: Rows = rejected_rows[codes_without_kept_places == FEASIBLE]
        return explained_rows

    def _trial_without(self, uids: set[str]) -> Trial:
        if self._last_trial is None or self._last_trial.uids != uids:
            self._last_trial = _TrialWithout(uids, Trial(self._reader.state, without=uids))
        return self._last_trial.trial

    def _run_filters(self, filters: Profile, item: Item, view: View, rows: Rows) -> Codes:
        return Evaluation(self._reader, Cycle(filters, item, view)).codes_of(rows)


def _rows_with_kept_place(view: View, rows: Rows, kept_places: list[KeptRow]) -> Rows:
    """Return those of the `rows` on which something is kept."""
    has_kept_place = np.zeros(len(view.columns), np.bool_)
    has_kept_place[[row for row, _recipient in kept_places]] = True
    kept_rows: Rows = rows[has_kept_place[rows]]
    return kept_rows


def _uids_of_recipients_and_victims(view: View, kept_places: list[KeptRow]) -> set[str]:
    """Return the items that the kept places are for, and the terminating items on their rows."""
    uids = {recipient.uid for _row, recipient in kept_places}
    kept_rows = {row for row, _recipient in kept_places}
    for row in kept_rows:
        uids.update(view.leaving(row))
    return uids
