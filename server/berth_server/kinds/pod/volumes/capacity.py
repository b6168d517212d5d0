"""Checks that a CSI driver has reported enough capacity for the claims that it would provision.

A *report* is a CSIStorageCapacity, and a row is the index of a Node. kube-scheduler compares each claim with the
reports alone, so ten claims of 60 GiB all fit a report of 100 GiB. Berth also subtracts the Pod's other claims, the
claims that are still being provisioned, and the volumes that are newer than the report.

Several reports can select one Node. A claim is *charged* to the first of them, by name, that has enough left.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.volumes.facts import CapacityReport, VolumeFacts
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity
from berth_server.kinds.pod.volumes.sites import cached, pairs
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

NO_REPORT: Final = -1
"""In place of a report's number, for a row that has fewer reports than another row."""
NOT_STATED: Final = MAX_UNITS
"""The capacity of a report that states none. It is so large that it limits nothing."""
NEW_VOLUME_SECONDS: Final = 120
"""How long a new volume is subtracted from a report that has not been renewed.

Drivers poll their capacity every minute, but write it only if it has changed, so a renewal may never come.
"""


class Unreported(NamedTuple):
    """Storage that another Pod's claim has taken for a Node, and that a report may still show as free."""

    node: str
    size: int
    created: int | None = None
    """The wall time at which the volume was created, or None if it is still being provisioned."""


class _Reports(Frozen):
    """The reports of one class as arrays, numbered in name order.

    Each array has an extra last entry that fits nothing. NO_REPORT is -1, so as an index it selects that entry.
    """

    of_row: Rows
    """intp[K, N]: entry [k, row] is the k-th report that selects the row, or NO_REPORT."""
    capacity: Int64s
    """The free bytes of each report, or NOT_STATED if the driver does not state them."""
    largest: Int64s
    """The largest volume that can be provisioned."""
    renewed: list[int]
    """The wall time of the driver's last write, or 0 if that is unknown."""


class ClassCapacity:
    """The capacity of one class on every row, as one Pod's claims use it up.

    The Pod will get only one Node. So each row has its own copy of its reports, and a claim that is charged on one row
    takes nothing from another row that shares the report.
    """

    def __init__(self, view: View, storage_class: str, unreported: Iterable[Unreported]) -> None:
        index = view.index(StorageIndex)
        # The arrays are cached until a report changes, which raises this count.
        stamp = index, index.changes[CSIStorageCapacity.kind]
        by_name = index.reports.get(storage_class, {})
        reports = cached(view, ("reports", storage_class), stamp, lambda: _reports(view, by_name))

        used = np.zeros(len(reports.capacity), np.int64)
        for taken in unreported:
            row = view.columns.row_of_name.get(taken.node)
            if row is not None:
                _charge(reports, used, row, taken)

        # Entry [k, row] of these three arrays belongs to the k-th report that selects the row.
        self._capacity = reports.capacity[reports.of_row]
        self._largest = reports.largest[reports.of_row]
        self._used = used[reports.of_row]
        self.scored = np.zeros(len(view.columns), np.int64)
        """For the score: the capacity of the report that was charged last on each row, or 0 if it states none."""

    def available(self) -> Int64s:
        """Return the size of the largest claim that fits on each row."""
        largest: Int64s = self._limits().max(axis=0, initial=0)
        return largest

    def take(self, size: int, rows: Mask) -> Mask:
        """Charge a claim of `size` bytes on `rows`, and return the rows on which it does not fit."""
        unserved = rows.copy()
        # Each round tries the next report of all rows at once.
        for limits, used, capacity in zip(self._limits(), self._used, self._capacity, strict=True):
            fits = unserved & (limits >= size)
            used[fits] += size
            self.scored[fits] = np.where(capacity[fits] == NOT_STATED, 0, capacity[fits])
            unserved &= ~fits
        return unserved

    def _limits(self) -> Int64s:
        """Return the largest claim that each report of each row still takes."""
        remaining = np.minimum(self._largest, self._capacity - self._used)
        # As in kube-scheduler, only `maximumVolumeSize` limits the first claim, even if `capacity` is smaller.
        return np.where(self._used > 0, remaining, self._largest)


def no_longer_new(related: Related) -> tuple[int, Related] | None:
    """Return the wall time at which a new volume stops counting against reports, and the object to store then.

    Return None for an object that is not a new volume.
    """
    volume = related.value
    if not isinstance(volume, VolumeFacts) or not volume.new_since:
        return None
    return volume.new_since + NEW_VOLUME_SECONDS * SECOND, replace(related, value=replace(volume, new_since=0))


def replica_reports(own: Mapping[str, str], name: str, related: Iterable[Related]) -> Iterator[Related]:
    """Yield copies of the reports that select a Node by name, for its simulated copy `name`.

    `own` has the labels whose value names the original Node, such as `kubernetes.io/hostname`.
    """
    renamed = {
        NodeRequirement(key, NodeOperator.IN, (value,)): NodeRequirement(key, NodeOperator.IN, (name,))
        for key, value in own.items()
    }
    for original in related:
        report = original.value
        if not isinstance(report, CapacityReport) or not report.nodes:
            continue
        # A report's `nodeTopology` is a single term.
        rules = report.nodes[0].requirements
        if renamed.keys().isdisjoint(rules):
            continue  # a new Node shares the report of its zone, and adds no capacity to it
        selector = NodeTerm(tuple(renamed.get(rule, rule) for rule in rules))
        yield replace(original, name=f"{name}/{original.name}", uid="", value=replace(report, nodes=(selector,)))


def _charge(reports: _Reports, used: Int64s, row: int, taken: Unreported) -> None:
    """Add another Pod's storage to `used`, by report. If it fits no report of its Node, charge the first one."""
    of_node = reports.of_row[:, row].tolist()
    if taken.created is not None:
        # The volume exists, so only a report from before its creation still shows its storage as free. Both times are
        # whole seconds. A prompt driver renews its report in the second in which it creates the volume, often just
        # before it, so an equal time counts as renewed.
        # A report whose time is unknown (0) is not charged.
        of_node = [report for report in of_node if 0 < reports.renewed[report] < taken.created]
    if not of_node:
        return

    def fits(report: int) -> bool:
        remaining = reports.capacity[report] - used[report]
        return bool(taken.size <= min(reports.largest[report], remaining))

    charged = of_node[0]
    if len(of_node) > 1:
        charged = next(filter(fits, of_node), charged)
    used[charged] = min(used.item(charged) + taken.size, MAX_UNITS)


def _reports(view: View, by_name: Mapping[tuple[str, str], CapacityReport]) -> _Reports:
    reports = [by_name[name] for name in sorted(by_name)]
    capacity = [NOT_STATED if report.capacity is None else report.capacity for report in reports]
    # Without `maximumVolumeSize`, the free capacity is the limit for one volume.
    largest = [(report.capacity or 0) if report.largest_volume is None else report.largest_volume for report in reports]
    renewed = [report.renewed for report in reports]
    return _Reports(
        of_row=_by_row(view, reports),
        capacity=np.array([*capacity, 0], np.int64),
        largest=np.array([*largest, 0], np.int64),
        renewed=[*renewed, 0],
    )


def _by_row(view: View, reports: Iterable[CapacityReport]) -> Rows:
    """Return `_Reports.of_row`: for each row, the numbers of the reports that select it."""
    # Entry i of these arrays says that the report numbers[i] selects the row rows[i].
    numbers, rows = pairs(view, [report.nodes for report in reports])
    # A stable sort puts the reports of each row side by side, and keeps them in name order.
    order = np.argsort(rows, kind="stable")
    numbers = numbers[order]
    rows = rows[order]
    # For the rows [2, 2, 5], the starts are [0, 0, 2] and the places are [0, 1, 0].
    start_of_row = np.searchsorted(rows, rows)
    place_in_row = np.arange(len(rows)) - start_of_row
    of_row = np.full((place_in_row.max(initial=0) + 1, len(view.columns)), NO_REPORT, np.intp)
    of_row[place_in_row, rows] = numbers
    return of_row
