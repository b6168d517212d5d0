"""Checks that a CSI driver has reported enough capacity for the claims that it would provision.

kube-scheduler compares each claim with the reports alone. Berth also subtracts the Pod's other claims, the claims that
are still being provisioned, and the volumes that are newer than the report. A claim is charged to the first report, by
name, that selects its Node and fits it. A row is the index of a Node.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.volumes.facts import CapacityReport, VolumeFacts
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import CSIStorageCapacity
from berth_server.kinds.pod.volumes.sites import cached, pairs
from berth_server.objects.clock import SECOND
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

NEW_VOLUME_SECONDS: Final = 120
"""How long a volume counts at most. Drivers poll their capacity every minute, but write it only if it has changed."""


class Unreported(NamedTuple):
    """Storage that was taken for a Node, and that a report may still show as free."""

    node: str
    size: int
    created: int | None = None
    """The wall time at which the volume was created, or None if it is still being provisioned."""


@dataclass(frozen=True, slots=True)
class _Reports:
    """The reports of one class. The arrays have an extra last entry, for a report that fits nothing."""

    of_row: Rows
    """intp[K, N]: the reports that select each row, padded with -1."""
    capacity: Int64s
    """MAX_UNITS if the driver does not state it."""
    largest: Int64s
    """The largest volume that can be provisioned."""
    renewed: list[int]


class ClassCapacity:
    """The capacity of one class on every row, as one Pod's claims use it up."""

    def __init__(self, view: View, storage_class: str, unreported: Iterable[Unreported]) -> None:
        index = view.index(StorageIndex)
        stamp = index, index.changes[CSIStorageCapacity.kind]
        reports = cached(
            view, ("reports", storage_class), stamp, lambda: _reports(view, index.reports.get(storage_class, {}))
        )
        used = np.zeros(len(reports.capacity), np.int64)
        for taken in unreported:
            if (row := view.columns.row_of_name.get(taken.node)) is not None:
                _charge(reports, used, row, taken)
        self._capacity, self._largest = reports.capacity[reports.of_row], reports.largest[reports.of_row]
        self._used = used[reports.of_row]
        self.scored = np.zeros(len(view.columns), np.int64)
        """The capacity of the report that was charged last on each row, or 0 if it states none."""

    def available(self) -> Int64s:
        """Return the size of the largest claim that fits on each row."""
        largest: Int64s = self._limits().max(axis=0, initial=0)
        return largest

    def take(self, size: int, rows: Mask) -> Mask:
        """Charge a claim on `rows`, and return those of them on which it does not fit."""
        left = rows.copy()
        for limits, used, capacity in zip(self._limits(), self._used, self._capacity, strict=True):
            fits = left & (limits >= size)
            used[fits] += size
            self.scored[fits] = capacity[fits] % MAX_UNITS
            left &= ~fits
        return left

    def _limits(self) -> Int64s:
        # As in kube-scheduler, only `maximumVolumeSize` limits the first claim, even if `capacity` is smaller.
        return np.where(self._used > 0, np.minimum(self._largest, self._capacity - self._used), self._largest)


def no_longer_new(related: Related) -> tuple[int, Related] | None:
    """Return when a new volume stops counting against reports, and the volume from then on."""
    volume = related.value
    if not isinstance(volume, VolumeFacts) or not volume.new_since:
        return None
    return volume.new_since + NEW_VOLUME_SECONDS * SECOND, replace(related, value=replace(volume, new_since=0))


def replica_reports(own: Mapping[str, str], name: str, related: Iterable[Related]) -> Iterator[Related]:
    """Yield copies of a Node's own reports for the new Node `name`. `own` has the labels that name the original."""
    renamed = {
        NodeRequirement(key, NodeOperator.IN, (value,)): NodeRequirement(key, NodeOperator.IN, (name,))
        for key, value in own.items()
    }
    for thing in related:
        if isinstance(report := thing.value, CapacityReport) and report.nodes:
            rules = report.nodes[0].requirements
            if not renamed.keys().isdisjoint(rules):
                nodes = (NodeTerm(tuple(renamed.get(rule, rule) for rule in rules)),)
                yield replace(thing, name=f"{name}/{thing.name}", uid="", value=replace(report, nodes=nodes))


def _charge(reports: _Reports, used: Int64s, row: int, taken: Unreported) -> None:
    """Charge a claim of another Pod. One that fits no report counts against the first."""
    here, size = reports.of_row[:, row].tolist(), taken.size
    if taken.created is not None:
        # Both times are whole seconds. A prompt driver renews its report in the second in which it creates the volume,
        # often just before it, so that counts as renewed.
        here = [at for at in here if 0 < reports.renewed[at] < taken.created]
        if not here:
            return
    fitting = (at for at in here if size <= min(reports.largest[at], reports.capacity[at] - used[at]))
    at = here[0] if len(here) == 1 else next(fitting, here[0])
    used[at] = min(used.item(at) + size, MAX_UNITS)


def _reports(view: View, by_name: Mapping[tuple[str, str], CapacityReport]) -> _Reports:
    every = [by_name[name] for name in sorted(by_name)]
    reports, rows = pairs(view, [report.nodes for report in every])
    order = np.argsort(rows, kind="stable")
    reports, rows = reports[order], rows[order]
    depths = np.arange(len(rows)) - np.searchsorted(rows, rows)
    of_row = np.full((depths.max(initial=0) + 1, len(view.columns)), -1, np.intp)
    of_row[depths, rows] = reports
    capacity = [MAX_UNITS if report.capacity is None else report.capacity for report in every]
    largest = [(report.capacity or 0) if report.largest_volume is None else report.largest_volume for report in every]
    renewed = [report.renewed for report in every]
    return _Reports(of_row, np.array([*capacity, 0], np.int64), np.array([*largest, 0], np.int64), [*renewed, 0])
